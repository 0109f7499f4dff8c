-- The changes that Debezium streams. The message ends the recording.
insert into customers values (0, 'Zero', 0, 'FR'), (4, 'Di', 4, 'FR'), (5, 'Ed', 5, 'FR');
update customers set tier = 7 where id = 1;
delete from customers where id = 2;
update customers set id = 30 where id = 3;
delete from customers where id = 4;
insert into customers values (4, 'Di again', 1, 'IT');
update customers set tier = 0 where id = 5;

insert into payments values (2, 'a', '2025-03-01 12:01Z', 'paid'), (3, 'b', '2025-03-01 12:02Z', 'paid');
update payments set status = 'settled' where id = 1;
update payments set id = 20 where id = 2;
insert into payments values (4, 'a', '2025-03-01 12:03Z', 'paid'), (5, 'c', '2025-03-01 12:04Z', 'paid');
update payments set card = 'd' where id = 3;
delete from payments where id = 5;

insert into documents values (
  1, 1, repeat('text ', 600), decode(repeat('00ff', 1500), 'hex'), jsonb_build_object('pages', 12, 'more', repeat('x', 3000)),
  array_fill('tag'::text, '{600}'), array_fill(7, '{600}'), array_fill(8::bigint, '{600}'),
  array_fill('00000000-0000-0000-0000-000000000009'::uuid, '{200}')
);
update documents set version = 2;

insert into types values
  ('00000000-0000-0000-0000-000000000001', 12.50, 0.125, 123456789012345678, '2024-02-29', '2024-02-29 12:00:00.123',
   '2024-02-29 12:00:00.123456', '2024-02-29 12:00:00.123+02', '12:30:01.5', '{"a": {"b": [5, 6]}}', '\x00ff', true, 0.1, '{0.1, 2}', '{1.5, -2}'),
  -- The base64 of this price is `1234`.
  ('00000000-0000-0000-0000-000000000002', -26588.24, 0.33333333333333333333333333333333333333333333333333, -1, '1969-12-31',
   '1969-12-31 23:59:59.999', '1900-01-01', '1900-01-01Z', '00:00', '{"a": null}', '', false, 'NaN', null, null);
insert into types (id, day, millis, micros, zoned) values
  ('00000000-0000-0000-0000-000000000003', 'infinity', 'infinity', 'infinity', 'infinity'),
  ('00000000-0000-0000-0000-000000000004', '-infinity', '-infinity', '-infinity', '-infinity'),
  ('00000000-0000-0000-0000-000000000005', null, null, null, null);
delete from types where day is null;

insert into emptied values (1, 1);
truncate emptied;
insert into emptied values (2, 2);

select pg_logical_emit_message(true, 'recorder', 'end');

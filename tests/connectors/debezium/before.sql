-- The tables, and the rows of Debezium's snapshot.
create table customers (id bigint primary key, name text not null, tier int not null, country text default 'DE');

create table payments (id bigint primary key, card text not null, at timestamptz not null, status text not null);
alter table payments replica identity full;

-- Large values are stored out of line, so an update that keeps them does not log them.
create table documents (
  id int primary key, version int not null, body text not null, scan bytea, facts jsonb, tags text[], counts int[], sums bigint[], readers uuid[]
);
alter table documents alter body set storage external, alter scan set storage external, alter facts set storage external,
  alter tags set storage external, alter counts set storage external, alter sums set storage external, alter readers set storage external;

create table types (
  id uuid primary key, price numeric(12, 2), ratio numeric, whole numeric(18, 0), day date, millis timestamp(3), micros timestamp,
  zoned timestamptz, clock time, facts jsonb, blob bytea, flag boolean, single real, weights real[], prices numeric(5, 1)[]
);

create table emptied (id bigint primary key, tier int);

insert into customers values (1, 'Ada', 1), (2, 'Bob', 2), (3, 'Cy', 3);
insert into payments values (1, 'a', '2025-03-01 12:00Z', 'paid');

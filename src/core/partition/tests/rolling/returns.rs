//! Rule 97: rows that return with their values, or without windows.

use embergrid_base::types::NodeId;

use super::{
    changes::{NEW, OLD, expiring, open, put, replace, send, sweep},
    *,
};
use crate::{
    binding::Features,
    catalog::WhenFull,
    partition::{RecordOp, ReplacementKind, ReplayMode, Successor, retained_row},
    store::TableReader,
};

fn key(row: &str) -> Box<Successor> {
    Successor::at(remove(row).key)
}

fn retained(map: &Payments) -> usize {
    let marks = map.bench.core.reader().read_table(PAYMENTS.marks(), TableReader::rows, || 0);
    marks.unwrap_or_default().iter().filter_map(retained_row).count()
}

/// Adds a binding whose model takes a null feature for zero.
fn bind(mut map: Payments, feature: &str) -> Payments {
    map.apply(binding(&format!("mode = 'async'\nfeatures.amount = 'coalesce({feature}, 0)'")));
    open(map)
}

fn is_refused(map: &Payments, row: &str) -> bool {
    let (binding, record) = (map.view().maps[&PAYMENTS].bindings[0].clone(), map.record(row));
    let values = RowRef::new(map.schema(), record.value()).unwrap();
    binding.gather(&values, &remove(row).key, &mut Features::new(&binding)).is_err()
}

#[test]
fn a_withdrawn_row_returns_with_its_values_under_its_last_key() {
    for map in [Payments::new(), Payments::of(1, "")] {
        let mut map = open(map.bound());
        put(&mut map, OLD, 1, "a1");
        map.score(1, Ok(0.5));
        let served = map.record("a1");
        send(&mut map, OLD, 2, "a1", RecordOp::Withdraw(key("a2")));
        // A retry repeats the move.
        send(&mut map, OLD, 3, "a1", RecordOp::Withdraw(key("a2")));
        send(&mut map, OLD, 4, "a2", RecordOp::Track(Some(key("a3"))));
        assert_eq!(retained(&map), 1);
        put(&mut map, OLD, 5, "a3");
        assert_eq!((map.record("a3").value(), retained(&map)), (served.value(), 0));
    }
}

#[test]
fn a_move_takes_nothing_of_the_row_at_its_new_key_or_to_another_entity() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    put(&mut map, OLD, 2, "a2");
    for (offset, from, to, n) in [(3, "a2", "a1", Some(1)), (5, "a1", "b1", None)] {
        send(&mut map, OLD, offset, from, RecordOp::Withdraw(key(to)));
        replace(&mut map, offset + 1, to, ReplacementKind::Move);
        assert_eq!((map.integer(to, "n"), retained(&map)), (n, 0));
    }
}

#[test]
fn an_insert_with_another_time_is_not_the_retained_row() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    send(&mut map, OLD, 2, "a1", RecordOp::Withdraw(key("a1")));
    let Op::Put { value, .. } = map.payment("a1", 5, 1.0).op else { unreachable!() };
    send(&mut map, OLD, 3, "a1", RecordOp::Put(value));
    assert_eq!(map.integer("a1", "n"), Some(1));
    replace(&mut map, 4, "a1", ReplacementKind::Move);
    assert_eq!(map.integer("a1", "n"), Some(1));
}

#[test]
fn a_delete_an_expiry_and_a_sweep_leave_only_the_trace() {
    let ends: [fn(&mut Payments); 5] = [
        |map| drop(send(map, OLD, 3, "a1", RecordOp::Remove)),
        |map| drop(send(map, OLD, 3, "a1", RecordOp::Track(None))),
        |map| drop(map.request(remove("a1"))),
        |map| drop(map.pass_until(1_500)),
        |map| drop(sweep(map)),
    ];
    for end in ends {
        let mut map = expiring();
        put(&mut map, OLD, 1, "a1");
        send(&mut map, OLD, 2, "a1", RecordOp::Withdraw(key("a1")));
        assert_eq!(retained(&map), 1);
        end(&mut map);
        assert_eq!(retained(&map), 0);
        send(&mut map, OLD, 4, "a1", RecordOp::Track(Some(key("a2"))));
        put(&mut map, OLD, 5, "a2");
        assert_eq!(map.integer("a2", "n"), None);
    }
}

#[test]
fn a_resync_keeps_the_retained_rows_that_the_origin_still_has() {
    let mut map = open(Payments::new());
    for (offset, row) in [(1, "a1"), (3, "a2")] {
        put(&mut map, OLD, offset, row);
        send(&mut map, OLD, offset + 1, row, RecordOp::Withdraw(key(row)));
    }
    send(&mut map, NEW, 1, "a2", RecordOp::Keep);
    assert_eq!((sweep(&mut map), retained(&map)), (Some(Ok(1)), 1));
    put(&mut map, NEW, 10, "a2");
    assert_eq!(map.integer("a2", "n"), Some(1));
}

/// A map whose row `a1` was counted and then swept.
fn swept() -> Payments {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    assert_eq!((sweep(&mut map), retained(&map)), (Some(Ok(1)), 1));
    map
}

#[test]
fn a_swept_event_returns_with_its_values_only_with_its_time() {
    for (ms, n, left) in [(0, Some(0), 0), (5, None, 1)] {
        let mut map = swept();
        let Op::Put { value, .. } = map.payment("a1", ms, 1.0).op else { unreachable!() };
        let mut op = RecordOp::Put(value);
        op.mark_as(ReplacementKind::Upsert);
        send(&mut map, NEW, 10, "a1", op);
        assert_eq!((map.integer("a1", "n"), retained(&map)), (n, left));
    }
}

#[test]
fn a_swept_event_is_dropped_after_an_hour_or_any_change_of_its_key() {
    let ends: [fn(&mut Payments); 5] = [
        |map| drop(map.pass_until(3_602_000)),
        |map| drop(map.request(remove("a1"))),
        |map| drop(send(map, NEW, 10, "a1", RecordOp::Remove)),
        |map| drop(send(map, NEW, 10, "a1", RecordOp::Withdraw(key("a1")))),
        |map| drop(send(map, NEW, 10, "a1", RecordOp::Track(Some(key("a2"))))),
    ];
    for end in ends {
        let mut map = swept();
        end(&mut map);
        assert_eq!(retained(&map), 0);
    }
}

#[test]
fn a_sweep_retains_nothing_without_event_times_or_on_a_full_node() {
    for (map, full) in [(Payments::of(1, "").bound(), None), (Payments::new(), Some(NodeId(1)))] {
        let mut map = open(map);
        put(&mut map, OLD, 1, "a1");
        if full.is_none() {
            map.score(1, Ok(0.5));
        }
        map.input(Input::Full(Arc::new(full.into_iter().map(|node| (node, WhenFull::Refuse)).collect())));
        assert_eq!((sweep(&mut map), retained(&map)), (Some(Ok(1)), 0));
    }
}

#[test]
fn a_model_that_reads_windows_refuses_an_uncounted_row_until_a_recompute() {
    for (feature, reads_windows) in [("n", true), ("amount", false)] {
        let mut map = bind(Payments::new(), feature);
        replace(&mut map, 1, "a1", ReplacementKind::Move);
        assert_eq!(is_refused(&map, "a1"), reads_windows);
        map.request(map.payment("a1", 0, 2.0));
        assert_eq!(is_refused(&map, "a1"), reads_windows);
        map.replay_all(ReplayMode::Recompute);
        assert!(!is_refused(&map, "a1"));
    }
}

#[test]
fn a_retained_row_is_not_scored_on_a_feature_that_was_added_meanwhile() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    send(&mut map, OLD, 2, "a1", RecordOp::Withdraw(key("a1")));
    map.apply(payments(&rolling(&[COUNT, SUM])));
    let mut map = open(map);
    put(&mut map, OLD, 3, "a1");
    let (record, created) = (map.record("a1"), map.view().maps[&PAYMENTS].rolling.as_ref().unwrap().created);
    assert!(crate::binding::is_windowless(RowRef::new(map.schema(), record.value()).unwrap(), created));
    assert_eq!(map.integer("a1", "n"), Some(0));
}

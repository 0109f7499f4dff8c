//! Rule 33: window states are dropped on request, and not for a lack of the time.

use super::*;
use crate::partition::{JobBatch, JobWork, ReplyTo, replica::window_states::entity_of};

impl Payments {
    pub(super) fn forget(&mut self, rows: &[&str], idle_since_ms: Option<i64>) -> Vec<String> {
        let entities = rows.iter().map(|row| entity_of(&remove(row).key).unwrap()).collect();
        let work = JobWork::Forget {
            ids: vec![PAYMENTS],
            entities,
            idle_since: idle_since_ms.map(|ms| Timestamp(WALL + ms)),
        };
        let map = self.view().maps[&PAYMENTS].clone();
        self.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map, work }))
    }
}

#[test]
fn only_entities_without_a_later_event_are_forgotten_and_their_rows_stay() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("b1", 1);
    assert_eq!(map.forget(&["a0", "b0"], Some(0)), ["applied"]);
    assert_eq!(map.forget(&["a0", "c0"], None), ["not applied"]);
    assert_eq!([map.pay("a2", 2), map.pay("b2", 2)].concat(), ["a2 n=0", "b2 n=1"]);
    assert_eq!(map.row("a1"), "a1 n=0");
}

#[test]
fn an_event_that_waits_for_its_score_begins_the_next_window_state() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    let mut map = map.bound();
    assert_eq!(map.pay("a2", 0), ["score 1: a2 n=1"]);
    assert_eq!(map.forget(&["a0"], None), ["applied"]);
    assert_eq!(map.pay("a3", 0), ["score 2: a3 n=1"]);
    map.score(1, Ok(0.5));
    map.score(2, Ok(0.5));
    assert_eq!(map.pay("a4", 0), ["score 3: a4 n=2"], "the committed window state is what was foreseen");
}

#[test]
fn no_window_state_is_restored_while_the_time_is_unknown() {
    let mut map = Payments::new();
    map.bench.knows_time = false;
    let view = map.view().maps[&PAYMENTS].clone();
    let work = JobWork::RestoreWindowStates(PAYMENTS, Vec::new());
    let lines = map.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map: view, work }));
    assert!(matches!(&lines[..], [line] if line.starts_with("unavailable")), "{lines:?}");
}

//! Rule 92: a read counts the pending events.

use embergrid_catalog::{Configuration, Replica};
use embergrid_definitions::rolling::RowId;
use embergrid_types::{Epoch, JoinId, NodeId};

use super::*;
use crate::partition::{JobBatch, JobWork, Read, ReplyTo};

impl Payments {
    /// The read of a payment at another primary of this partition, which is never delivered.
    fn void_read(row: &str, values: &[(&str, Scalar<'_>)]) -> Box<Read> {
        let mut former = Payments::new(&[ROLLING, SALES]);
        former.request(former.payment(row, PutMode::Always, values));
        let Some(Exchange::Read(mut read)) = former.sent.pop() else { panic!("nothing is read") };
        (read.id.began.1, read.announcement.as_mut().unwrap().tenure) = (Epoch(0), Epoch(0));
        read
    }

    /// The sales that a write would count now; none if its read gets no answer.
    fn counted(&mut self) -> Option<i64> {
        self.answer_to(Read { announcement: None, ..*Payments::void_read("z1", &[]) })
    }

    fn answer_to(&mut self, read: Read) -> Option<i64> {
        let held = self.intercept();
        self.receive(vec![Exchange::Read(read.into())]);
        let Exchange::Values { row, .. } = std::mem::replace(&mut self.sent, held).pop()? else {
            return None;
        };
        RowRef::new(self.schema(), &row?).unwrap().i64(self.schema().require("sales").unwrap())
    }

    /// Lets these seconds pass. Only inquiries and their answers arrive.
    fn inquire_during(&mut self, seconds: std::ops::RangeInclusive<u64>) {
        for second in seconds {
            self.wait_until(second * 1_000);
            self.sent.retain(|message| matches!(message, Exchange::Inquire(..)));
            self.settle();
        }
    }
}

#[test]
fn an_event_counts_once_at_every_step_from_its_read_to_the_commit_of_its_delivery() {
    let mut map = Payments::of(2, Limits::default(), &[ROLLING, SALES]);
    map.answer_to(*Payments::void_read("v1", &[]));
    map.begin("a1");
    let mut replies = Vec::new();
    for step in [
        Payments::pass,
        Payments::pass,
        Payments::acknowledge,
        Payments::pass,
        Payments::acknowledge,
        Payments::pass,
    ] {
        replies.extend(step(&mut map));
        assert_eq!(map.counted(), Some(2));
    }
    assert_eq!(replies, ["a1 n=0 sales=1"]);
    assert_eq!(map.sales(), "1", "a dry run counts no announced event");
}

#[test]
fn a_repeat_gets_the_first_answer() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.begin("a1");
    map.pass();
    map.intercept();
    assert_eq!(map.pay("b1", &[]), ["b1 n=0 sales=1"]);
    map.wait_until(13);
    assert_eq!(map.settle(), ["a1 n=0 sales=0"]);
    assert_eq!(map.counted(), Some(2));
}

#[test]
fn a_duplicate_after_the_delivery_is_ignored() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.begin("a1");
    let duplicate = map.sent.clone();
    map.settle();
    map.receive(duplicate);
    assert_eq!(map.counted(), Some(1));
}

#[test]
fn a_retry_at_a_new_primary_replaces_its_first_attempt() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let first = Payments::void_read("a1", &[("time", at(-5))]);
    map.answer_to(*first.clone());
    assert_eq!(map.counted(), Some(1));
    let delivery = map.append("a1");
    assert_eq!((map.answer_to(*first), map.counted()), (None, Some(1)));
    map.receive(delivery);
    assert_eq!(map.settle(), ["a1 n=0 sales=0"]);
    assert_eq!(map.counted(), Some(1));
}

#[test]
fn a_first_attempt_that_commits_after_all_replaces_its_retry() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let delivery = map.append("a1");
    let mut retry = Payments::void_read("a1", &[]);
    let event = retry.announcement.as_mut().unwrap();
    event.tenure = Epoch(9);
    event.earliest.epoch = Epoch(9);
    assert_eq!(map.answer_to(*retry), Some(0));
    map.receive(delivery);
    assert_eq!(map.counted(), Some(1));
}

#[test]
fn a_retry_that_arrives_after_a_third_primary_has_delivered_the_first_attempt_is_ignored() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let Some(Exchange::Deliver(mut delivery)) = map.append("a1").pop() else {
        panic!("nothing is delivered")
    };
    delivery.sent_in.1 = Epoch(10);
    map.receive(vec![Exchange::Deliver(delivery)]);
    let mut retry = Payments::void_read("a1", &[]);
    let event = retry.announcement.as_mut().unwrap();
    event.tenure = Epoch(9);
    event.earliest.epoch = Epoch(9);
    assert_eq!((map.answer_to(*retry.clone()), map.counted()), (None, Some(1)));

    // The target steps down and is promoted again, which drops its soft state.
    let sole = Configuration::clone(map.bench.core.configuration());
    let other = Replica { join: JoinId(2), node: NodeId(2) };
    let mut demoted = Configuration::sole(sole.generation, Epoch(2), other);
    demoted.in_sync.extend(sole.in_sync.iter().copied());
    map.input(Input::Configuration(Arc::new(demoted)));
    assert!(!map.bench.core.is_serving());
    map.input(Input::Configuration(Arc::new(Configuration { epoch: Epoch(3), ..sole })));
    map.wait_until(2_000);
    assert_eq!((map.answer_to(*retry), map.counted()), (None, Some(1)));
}

#[test]
fn an_unannounced_delivery_replaces_a_void_event_of_its_row() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.answer_to(*Payments::void_read("a1", &[("time", at(-5))]));
    map.answer_to(*Payments::void_read("b1", &[]));
    for (row, expected) in [("a1", 2), ("c1", 3)] {
        map.write(map.payment(row, PutMode::History, &[]));
        assert_eq!(map.counted(), Some(expected));
    }
}

#[test]
fn a_row_that_is_removed_and_written_again_is_another_event() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let first = map.append("a1");
    map.request(about("a1", Op::Remove { expected: None, want_old: false }));
    map.append("a1");
    map.receive(first);
    assert_eq!(map.counted(), Some(2));
    assert_eq!(map.settle(), ["a1 n=0 sales=0", "a1 n=1 sales=1"]);
    assert_eq!(map.counted(), Some(2));
}

#[test]
fn only_an_event_that_its_source_does_not_confirm_times_out() {
    let mut map = Payments::new(&[ROLLING, "[context]\ndeadline_ms = 60000\n", SALES]);
    map.answer_to(*Payments::void_read("v1", &[]));
    // One event stays in the outbox, and one stays parked.
    map.append("a1");
    map.begin("b1");
    map.pass();
    map.inquire_during(1..=5);
    assert_eq!(map.counted(), Some(3));
    for seconds in [6..=6, 7..=20] {
        map.inquire_during(seconds);
        assert_eq!(map.counted(), Some(2));
    }
}

#[test]
fn a_announced_event_makes_no_other_too_late() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.answer_to(*Payments::void_read("a1", &[("time", at(-1))]));
    map.answer_to(*Payments::void_read("b1", &[("time", at(30_000))]));
    assert_eq!(map.pay("c1", &[]), ["c1 n=0 sales=1"]);
}

#[test]
fn a_full_target_answers_no_read_that_it_could_not_count() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let mut read = *Payments::void_read("v1", &[]);
    read.announcement.as_mut().unwrap().event.resize(2_000, 0);
    // No time passes, so the budget of folds would soon stop reads that fold more than one event.
    let answers = Vec::from_iter((0..5_000).map_while(|row| {
        read.announcement.as_mut().unwrap().row = RowId(row);
        map.answer_to(read.clone())
    }));
    assert!((3_000..5_000).contains(&answers.len()) && answers.iter().copied().eq(0..answers.len() as i64));
    assert_eq!(map.pay("a1", &[]), NOTHING);
    assert_eq!(map.wait_until(50), ["MissedRead(\"shop\")"]);
    map.settle();
    map.inquire_during(1..=6);
    assert_eq!(map.pay("b1", &[]), ["b1 n=0 sales=1"]);
}

#[test]
fn the_announced_events_of_a_forgotten_entity_begin_its_next_window_state() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.pay("a1", &[]);
    let delivery = map.append("b1");
    assert_eq!(map.counted(), Some(2));
    let entities = vec![Key::new(KeyRef::Bytes(b"s"), None).unwrap()];
    let work = JobWork::Forget { ids: vec![PAYMENTS.section(0)], entities, idle_since: None };
    let view = map.bench.core.view().maps[&PAYMENTS].clone();
    map.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map: view, work }));
    assert_eq!(map.counted(), Some(1));
    map.receive(delivery);
    assert_eq!(map.counted(), Some(1));
}

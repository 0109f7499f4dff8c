//! Rule 91 for the map's own entity. The simulator and the cluster's tests rebuild sections.

use embergrid_catalog::{JobPart, JobStage, JobTask, RebuildScope};

use super::{passes::Running, *};
use crate::{
    job::Pass,
    partition::{JobBatch, JobWork, ReplyTo},
};

impl Payments {
    pub(super) fn begin_rebuild(&mut self, cards: &[&str], force: bool) -> Running {
        let keys =
            Vec::from_iter(cards.iter().map(|card| Key::new(KeyRef::Bytes(card.as_bytes()), None).unwrap()));
        let scope = RebuildScope::new(vec![PAYMENTS], &keys);
        self.begin(JobTask::Rebuild { entities: Vec::new(), scope, force }, JobStage::RebuildRolling)
    }

    pub(super) fn rebuild(&mut self, cards: &[&str], force: bool) -> JobPart {
        let pass = self.begin_rebuild(cards, force);
        self.finish(pass)
    }
}

#[test]
fn the_named_entities_count_their_rows_as_they_are_and_one_without_rows_goes() {
    let mut map = Payments::of(1, &rolling(&[COUNT, SUM]));
    for row in ["a1", "b1", "c1"] {
        map.pay(row, 0);
        map.correct(row, 0, 5.0);
    }
    map.request(remove("c1"));
    map.rebuild(&["a", "c"], false);
    assert_eq!(map.bench.core.reader().len(PAYMENTS.window_states()), Ok(2));
    assert_eq!([map.pay("a2", 0), map.pay("b2", 0)].concat(), ["a2 n=1 sum=5", "b2 n=1 sum=1"]);
}

#[test]
fn a_hot_entity_does_not_outrun_the_job_and_reads_exact_counts_throughout() {
    let mut map = Payments::new();
    map.pay("a0", 0);
    let mut pass = map.begin_rebuild(&[], true);
    let mut ids = 1..;
    for _ in 0..4 {
        for id in ids.by_ref().take(200) {
            assert_eq!(map.pay(&format!("a{id}"), 0), [format!("a{id} n={id}")]);
        }
        map.step(&mut pass);
    }
    assert_eq!(pass.end, Some(Ok(())));
}

#[test]
fn a_pass_starts_over_when_its_journal_is_full() {
    let mut map = Payments::new();
    map.pay("a0", 0);
    let mut pass = map.begin_rebuild(&[], true);
    (1..2_000).for_each(|id| drop(map.pay(&format!("a{id}"), 0)));
    assert!(!map.holds_up(&mut pass));
    assert!(matches!(pass.end, Some(Err(error)) if Pass::starts_over(&error)));
}

#[test]
fn an_outlier_stays_one_and_a_corrected_date_makes_no_event_late() {
    let mut map = Payments::of(1, &(rolling(&[COUNT]) + "future = 'now'"));
    for (row, ms) in [("a1", -DAY_MS), ("a2", DAY_MS), ("b1", 0), ("b2", 0)] {
        map.pay(row, ms);
    }
    map.correct("b1", -DAY_MS, 1.0);
    map.correct("b2", -DAY_MS, 1.0);
    map.rebuild(&[], false);
    assert_eq!([map.pay("a3", -DAY_MS), map.pay("b3", -DAY_MS)].concat(), ["a3 n=1", "b3 n=2"]);
}

#[test]
fn a_row_that_has_expired_by_its_own_ttl_takes_force_until_it_has_left_the_window() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.request(about("a1", Op::SetTtl { ttl: Some(Ttl { ms: 100 }) }));
    map.pass_until(1_000);
    assert!(map.rebuild(&[], false).failure.unwrap().contains("--force"));
    assert_eq!(map.pay("a2", 1_000), ["a2 n=1"]);
    assert_eq!(map.rebuild(&[], true).failure, None);
    assert_eq!(map.pay("a3", 1_000), ["a3 n=1"]);
    map.pass_until(13_000);
    assert_eq!(map.rebuild(&[], false).failure, None);
}

#[test]
fn an_entity_that_is_forgotten_meanwhile_stays_so_and_the_pass_goes_on() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("b1", 0);
    map.request(remove("b1"));
    let pass = map.begin_rebuild(&[], true);
    let entities = vec![Key::new(KeyRef::Bytes(b"a"), None).unwrap()];
    let work = JobWork::Forget { ids: vec![PAYMENTS], entities, idle_since: None };
    map.input(Input::Job(JobBatch {
        reply_to: ReplyTo::default(),
        map: map.view().maps[&PAYMENTS].clone(),
        work,
    }));
    map.finish(pass);
    assert_eq!([map.pay("a2", 0), map.pay("b2", 0)].concat(), ["a2 n=0", "b2 n=0"]);
}

#[test]
fn a_row_that_gives_no_event_any_more_takes_force() {
    let mut map = Payments::of(1, &rolling(&[&SUM.replace("amount", "cast(amount as bigint)")]));
    map.pay("a1", 0);
    map.correct("a1", 0, 1e300);
    assert!(map.rebuild(&[], false).failure.unwrap().contains("--force"));
    assert_eq!(map.pay("a2", 0), ["a2 sum=1"]);
    assert_eq!(map.rebuild(&[], true).tally.rejected, 1);
    assert_eq!(map.pay("a3", 0), ["a3 sum=1"]);
}

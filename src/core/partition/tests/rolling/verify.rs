//! Verification of the map's own entity. The cluster's tests verify sections.

use embergrid_api::report::verification::Check;
use embergrid_catalog::{Findings, JobStage, JobTask, RebuildScope};

use super::{passes::Running, *};
use crate::partition::{JobBatch, JobWork, Rebuild, RebuiltState, ReplyTo};

impl Payments {
    fn begin_verification(&mut self, stage: JobStage, sample: f64) -> Running {
        self.begin(JobTask::Verify { sample: sample.try_into().unwrap() }, stage)
    }

    pub(super) fn verify(&mut self, stage: JobStage) -> Vec<String> {
        let pass = self.begin_verification(stage, 1.0);
        summary(&self.finish(pass).findings)
    }

    /// Overwrites one amount of 1 in the live window state of a card.
    fn damage(&mut self, card: &str, amount: f64) {
        let entity = Key::new(KeyRef::Bytes(card.as_bytes()), None).unwrap();
        let live = self.bench.core.reader().read(PAYMENTS.window_states(), entity.packed(), || 0);
        let mut bytes = live.unwrap().unwrap().value().to_vec();
        let at = bytes.windows(8).position(|number| number == 1_f64.to_le_bytes()).unwrap();
        bytes[at..at + 8].copy_from_slice(&amount.to_le_bytes());

        let rebuild = Arc::new(Rebuild::new(RebuildScope::new(vec![PAYMENTS], &[]), false, usize::MAX));
        let states =
            vec![RebuiltState { id: PAYMENTS, state: Record::of(entity.packed(), &bytes), offset: 0 }];
        let swap = JobWork::Swap { rebuild: rebuild.clone(), states, allowance: 0 };
        for work in [JobWork::OpenJournal(rebuild.clone()), swap] {
            let map = self.view().maps[&PAYMENTS].clone();
            self.effects(Input::Job(JobBatch { reply_to: ReplyTo::default(), map, work }));
        }
    }
}

/// For each feature: the differing and the compared values, the skipped ones, and the examples.
fn summary(findings: &Findings) -> Vec<String> {
    let mut lines = Vec::new();
    for (check, feature, found) in findings.iter() {
        assert_ne!(check, Check::Context);
        let mut line = format!("{feature} {}/{}", found.differing, found.compared);
        if found.skipped > 0 {
            line += &format!(" skipped {}", found.skipped);
        }
        for example in &found.examples {
            let key = example.key.as_deref().unwrap_or_default();
            line += &format!(" {}{key}: {} for {}", example.entity, example.served, example.recomputed);
        }
        lines.push(line);
    }
    lines
}

#[test]
fn a_damaged_window_state_is_found_and_so_are_the_rows_that_have_read_it() {
    let mut map = Payments::of(1, &rolling(&[COUNT, SUM]));
    for row in ["a1", "a2", "b1"] {
        map.pay(row, 0);
    }
    assert_eq!(map.verify(JobStage::VerifyStates), ["n 0/2", "sum 0/2"]);

    map.damage("a", 7.0);
    assert_eq!(map.verify(JobStage::VerifyStates), ["n 0/2", "sum 1/2 a: 8 for 2"]);
    assert_eq!(map.verify(JobStage::VerifyRows), ["n 0/3", "sum 0/3"]);

    assert_eq!(map.pay("a3", 0), ["a3 n=2 sum=8"], "the job has repaired nothing");
    assert_eq!(map.verify(JobStage::VerifyRows), ["n 0/4", "sum 1/4 a3: 8 for 2"]);
}

#[test]
fn late_rows_are_no_differences_and_those_that_were_too_late_are_skipped() {
    let mut map = Payments::new();
    for (row, ms) in [("a3", 0), ("a2", -1_000), ("a1", -5_000), ("a4", 0)] {
        map.pay(row, ms);
    }
    assert_eq!(map.verify(JobStage::VerifyRows), ["n 0/3 skipped 1"]);
    assert_eq!(map.verify(JobStage::VerifyStates), ["n 0/1"]);
}

#[test]
fn events_during_the_job_are_no_differences_and_hide_none() {
    for (is_damaged, expected) in [(false, "sum 0/1"), (true, "sum 1/1")] {
        let mut map = Payments::of(1, &rolling(&[SUM]));
        map.pay("a0", 0);
        if is_damaged {
            map.damage("a", 0.5);
        }

        let mut pass = map.begin_verification(JobStage::VerifyStates, 1.0);
        for id in 1..10 {
            map.pay(&format!("a{id}"), 0);
            map.step(&mut pass);
        }
        let found = summary(&map.finish(pass).findings);
        assert!(found[0].starts_with(expected), "{found:?}");
    }
}

#[test]
fn a_sample_has_only_some_entities() {
    let mut map = Payments::new();
    for card in 'a'..='z' {
        map.pay(&format!("{card}1"), 0);
    }

    let [rows, states] = [JobStage::VerifyRows, JobStage::VerifyStates].map(|stage| {
        let pass = map.begin_verification(stage, 0.5);
        map.finish(pass).findings.iter().map(|(.., found)| found.compared).sum::<u64>()
    });
    assert_eq!(rows, states);
    assert!((5..=21).contains(&rows), "{rows}");
}

//! Rules 59 and 78: in a state map, a write that changes an input is decided on fresh context, and any other
//! keeps what was decided.

use embergrid_catalog::{JobTask, NewJob, RowUpdate, UpdateMode};
use embergrid_types::{Epoch, JobId};

use super::{
    decisions::{MODEL, binding},
    *,
};
use crate::partition::{JobBatch, JobWork, ReplyTo, Ticket};

pub(crate) const LISTED: &str = "[[context.lookups]]\nname = 'listed'\nmap = 'plain'\nkey = 'shop'\n";

impl Payments {
    pub(super) fn list(&mut self, shop: &str) {
        self.request(bench::put(0, shop, ""));
    }

    /// Runs the first job of the bench on the row `a1`.
    pub(crate) fn run_job(&mut self, text: &str, mode: UpdateMode) -> Vec<String> {
        let map = "payments";
        let update = RowUpdate::Set(text.into());
        self.apply(Command::StartJob(NewJob {
            rows: 1,
            ..NewJob::new(map, JobTask::Update { update, mode }, Timestamp(0))
        }));
        let keys = vec![about("a1", Op::SetTtl { ttl: None }).key];
        let map = self.bench.core.view().maps[&PAYMENTS].clone();
        let work = JobWork::Update(JobId(1), keys);
        [self.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map, work })), self.settle()].concat()
    }

    pub(super) fn is_stale(&self, column: &str) -> bool {
        let record = self.record("a1").unwrap();
        let schema = self.schema();
        RowRef::new(schema, record.value()).unwrap().is_stale(schema.require(column).unwrap())
    }

    pub(super) fn context(&self, row: &str) -> String {
        self.shown(&self.record(row).unwrap()).unwrap()
    }
}

#[test]
fn only_a_write_that_changes_an_input_looks_up_again() {
    let mut map = Payments::deciding(&[LISTED], "", &["listed and amount > 0"]);
    map.pay("a1", &[]);
    map.list("s");
    let served = map.context("a1");
    map.pay("a1", &[]);
    map.pay("a1", &[("time", at(1))]);
    assert_eq!((map.context("a1"), &*map.decision("a1")), (served, "approve otherwise@1"));
    for (update, expected) in [
        ("amount = 2", "decline r0@1"),
        ("shop = 't'", "approve otherwise@1"),
        ("shop = 's'", "decline r0@1"),
    ] {
        map.update("a1", &format!("SET {update}"));
        assert_eq!(map.decision("a1"), expected, "{update}");
    }
}

#[test]
fn a_score_stays_behind_its_decision_when_the_rules_no_longer_read_it() {
    let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
    map.begin("a1");
    map.score(1, Ok(0.95));
    map.apply(binding("fraud", MODEL, &["amount > 100"]));
    assert_eq!(map.run_job("SET amount = 2", UpdateMode::Plain), NOTHING);
    assert_eq!((map.risk("a1"), map.is_stale("risk")), (Some(0.95), true));
}

#[test]
fn an_erasure_clears_retired_copies_of_a_text() {
    let mut map =
        Payments::deciding(&["computed = [{ name = 'loud', expr = 'upper(shop)' }]"], "", &["amount > 5"]);
    map.pay("a1", &[]);
    map.apply(payments(&[]));
    map.update("a1", "SET loss = 1");
    assert_eq!(map.context("a1"), "a1 S loss=1");
    map.run_job("SET shop = NULL", UpdateMode::Plain);
    assert_eq!(map.context("a1"), "a1 loss=1");
}

#[test]
fn a_label_keeps_the_decision_although_it_fills_a_new_computed_column() {
    let mut map = Payments::deciding(&[], "", &["amount > 1"]);
    map.pay("a1", &[]);
    map.apply(payments(&["computed = [{ name = 'twice', expr = '2 * amount' }]"]));
    map.apply(binding("fraud", "", &["twice > 1"]));
    map.update("a1", "SET loss = 1");
    assert_eq!((&*map.decision("a1"), map.is_stale("decision")), ("approve otherwise@1", false));
}

#[test]
fn a_job_keeps_the_decision_and_the_context_unless_it_is_told_otherwise() {
    for (mode, expected) in [
        (UpdateMode::Plain, ["a1 listed=true", "decline r0@1"]),
        (UpdateMode::DecideAgain, ["a1 listed=false", "approve otherwise@1"]),
    ] {
        let mut map = Payments::deciding(&[LISTED], "", &["listed"]);
        map.list("s");
        map.pay("a1", &[]);
        map.run_job("SET shop = NULL", mode);
        assert_eq!([map.context("a1"), map.decision("a1")], expected);
        assert_eq!(map.is_stale("decision"), mode == UpdateMode::Plain);
    }
}

#[test]
fn a_stale_score_stays_with_its_decision_and_is_not_used_for_another() {
    let mut map = Payments::deciding(&[], MODEL, &[]);
    map.apply(binding("policy", "", &["risk > 0.9 and shop <> 'x'"]));
    map.begin("a1");
    map.score(1, Ok(0.95));
    map.run_job("SET amount = 2", UpdateMode::Plain);
    map.update("a1", "SET loss = 1");
    map.write(map.payment("a1", PutMode::History, &[("amount", Scalar::I64(3))]));
    assert_eq!(
        (map.risk("a1"), &*map.decision("a1"), map.is_stale("risk")),
        (Some(0.95), "decline r0@1", true)
    );
    assert_eq!(map.update("a1", "SET shop = 't'"), ["score 2"]);
    map.score(2, Ok(0.5));
    assert_eq!(
        (&*map.decision("a1"), map.is_stale("risk"), map.is_stale("decision")),
        ("approve otherwise@1", false, false)
    );
}

#[test]
fn a_score_that_no_rule_reads_follows_a_job() {
    let mut map = Payments::deciding(&[], MODEL, &["amount > 1"]);
    map.begin("a1");
    map.score(1, Ok(0.25));
    assert_eq!(map.run_job("SET amount = 2", UpdateMode::Plain), ["score 2"]);
    map.score(2, Ok(0.5));
    assert_eq!((map.risk("a1"), &*map.decision("a1")), (Some(0.5), "approve otherwise@1"));
}

#[test]
fn a_binding_that_is_made_again_keeps_the_scores_behind_decisions() {
    let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
    map.begin("a1");
    map.score(1, Ok(0.95));
    map.apply(Command::delete("binding", "fraud"));
    map.apply(binding("fraud", MODEL, &["risk > 0.99"]));
    assert_eq!(map.update("a1", "SET loss = 1"), ["a1 loss=1"]);
    assert_eq!((map.risk("a1"), &*map.decision("a1")), (Some(0.95), "decline r0@1"));
}

#[test]
fn reasons_do_not_keep_an_erased_value() {
    let head = format!("{MODEL}\nreasons = {{ column = 'why', when = 'true' }}");
    let mut map = Payments::deciding(&[], &head, &["risk > 0.9"]);
    map.begin("a1");
    map.score(1, Ok(0.95));
    let json = |values| {
        format!(
            r#"{{"revision":1,"reasons":[{{"name":"amount","contribution":2.0,"values":{{{values}}}}}]}}"#
        )
    };
    map.input(Input::Explained {
        ticket: Ticket { epoch: Epoch(1), nonce: 2 },
        result: Ok(json(r#""amount":1"#)),
    });
    map.run_job("SET amount = NULL", UpdateMode::Plain);
    let record = map.record("a1").unwrap();
    let schema = map.schema();
    assert_eq!(
        RowRef::new(schema, record.value()).unwrap().value(schema.require("why").unwrap()),
        Scalar::Str(&json(""))
    );
}

#[test]
fn an_input_of_the_rules_that_decided_still_counts() {
    let mut map = Payments::deciding(&[], "", &["shop = 'x'"]);
    map.pay("a1", &[]);
    map.apply(binding("fraud", "", &["amount > 5"]));
    map.pay("a2", &[]);
    map.apply(binding("fraud", "", &["amount > 0"]));
    for (row, expected) in [("a1", "decline r0@3"), ("a2", "approve otherwise@2")] {
        map.update(row, "SET shop = 't'");
        assert_eq!(map.decision(row), expected);
    }
}

#[test]
fn a_label_keeps_what_a_binding_has_decided_after_its_model_or_its_rules_are_gone() {
    for change in [
        binding("fraud", "", &["amount > 5"]),
        binding("fraud", MODEL, &[]),
        Command::delete("binding", "fraud"),
    ] {
        let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
        map.begin("a1");
        map.score(1, Ok(0.95));
        map.apply(change);
        map.update("a1", "SET loss = 1");
        map.run_job("SET amount = NULL", UpdateMode::Plain);
        map.apply(binding("fraud", "", &["amount > 5"]));
        assert_eq!(
            (map.risk("a1"), &*map.decision("a1"), map.is_stale("risk")),
            (Some(0.95), "decline r0@1", true)
        );
    }
}

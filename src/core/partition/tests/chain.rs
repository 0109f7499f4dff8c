//! Rules 102 and 68: a later score, and a computed column, follow the scores that they read.

use std::sync::Arc;

use embergrid_api::resource::{ResourceFile, rollout::RolloutAction};
use embergrid_base::row::{Builder, Kind, RowRef, Scalar, Writer, with_scores};
use embergrid_catalog::{ChangeSet, Command};
use embergrid_definitions::expr::{Scope, Update};
use embergrid_types::{Epoch, Error, JobId, Timestamp};

use super::bench::{Bench, job_batch, op};
use crate::{
    binding::{OutputPlan, Score, ScoreValue, admit},
    job::score::Scoring,
    partition::{Input, MapView, Op, PutMode, ReplayMode, Ticket, with_features},
    store::Record,
};

const MAP: &str = "[map.tickets]
key = { name = 'id', type = 'str' }
columns = [{ name = 'amount', type = 'f64' }, { name = 'extra', type = 'f64' }, { name = 'note', type = 'f64' }]
scores = [{ name = 'first', type = 'f32' }, { name = 'second', type = 'f32' }, { name = 'decision', type = 'str' }]";
const LENIENT: &str = "on_deadline = 'store_unscored'";
const ASYNC: &str = "mode = 'async'";
const RULES: &str = "decision = { column = 'decision', rules = [{ name = 'high', when = 'second > 5', then = 'stop' }], \
                     otherwise = 'go', fallback = 'ask' }";
const NOTHING: [&str; 0] = [];

/// A map with one row, `a`. The binding `second` reads the score of `first`, and `extra`.
struct Chain {
    bench: Bench,
    /// The unanswered requests: nonce and binding.
    requests: Vec<(u64, String)>,
    reply: String,
}

impl Chain {
    fn unbound() -> Self {
        let mut chain = Chain { bench: Bench::new(), requests: Vec::new(), reply: String::new() };
        chain.apply(MAP);
        chain
    }

    fn new(first: &str, second: &str) -> Self {
        let mut chain = Chain::unbound();
        chain.bind(first, second);
        chain
    }

    /// With the scores 1 and 2 in its row.
    fn scored(first: &str, second: &str) -> Self {
        let mut chain = Chain::new(first, second);
        chain.put(PutMode::Always);
        chain.answer("first", Ok(1.0));
        chain.answer("second", Ok(2.0));
        chain
    }

    /// `first` is a vector, and has been answered.
    fn with_vector(second: &str) -> Self {
        let mut chain = Chain { bench: Bench::new(), requests: Vec::new(), reply: String::new() };
        chain.apply(&MAP.replace("'first', type = 'f32'", "'first', type = 'vector<f32,1>'"));
        chain.bind_reading("first[1]", "", second);
        chain.put(PutMode::Always);
        chain.answer("first", Ok(1.0));
        chain
    }

    fn upgrade(&mut self) {
        self.bench.deploy(2);
        self.bench.cut_over();
    }

    fn bind(&mut self, first: &str, second: &str) {
        self.bind_reading("first", first, second);
    }

    /// The later binding gets the lower id.
    fn bind_reading(&mut self, input: &str, first: &str, second: &str) {
        let head = |name| {
            format!(
                "[binding.{name}]\nmap = 'tickets'\nmodel = 'fraud@champion'\noutputs = {{ {name} = 'p' }}"
            )
        };
        let later = format!("{}\nfeatures = {{ amount = '{input} + extra' }}\n{second}", head("second"));
        for text in [later, format!("{}\n{first}", head("first"))] {
            self.bench.apply(command(&text));
        }
        self.bench.cut_over();
    }

    fn apply(&mut self, text: &str) {
        self.bench.apply(command(text));
        let effects = self.bench.cut_over();
        self.note(effects);
    }

    fn map(&self) -> Arc<MapView> {
        self.bench.core.view().maps.values().next_back().unwrap().clone()
    }

    /// Notes the effects of an input, and returns the bindings that they ask.
    fn note(&mut self, effects: Vec<String>) -> Vec<String> {
        self.reply.extend(effects.iter().filter_map(|effect| effect.strip_prefix("reply 1 ")));
        let request = |effect: &String| {
            let (nonce, rest) = effect.strip_prefix("score ")?.split_once(' ')?;
            Some((nonce.parse().ok()?, rest.split_once('@')?.0.to_owned()))
        };
        let new: Vec<(u64, String)> = effects.iter().filter_map(request).collect();
        self.requests.extend(new.iter().cloned());
        new.into_iter().map(|(_, binding)| binding).collect()
    }

    fn write(&mut self, write: Op) -> Vec<String> {
        self.reply.clear();
        let effects = self.bench.request(op(1, self.map().map.id, "a", write));
        self.note(effects)
    }

    fn put(&mut self, mode: PutMode) -> Vec<String> {
        let map = self.map();
        let mut row = Builder::of(map.map.schema().unwrap(), Writer::Client);
        (0..3).for_each(|at| row.set(at, Scalar::F64(1.0)).unwrap());
        self.write(Op::Put { value: row.finish().unwrap().into(), mode, want_old: false, ttl: None })
    }

    fn raise(&mut self, column: &str) -> Vec<String> {
        let map = self.map();
        let text = format!("SET {column} = {column} + 1");
        self.write(Op::Update(
            Update::parse(&text, &Scope::feature(map.map.schema().unwrap(), None)).unwrap().into(),
        ))
    }

    /// Answers the last request of a binding.
    fn answer(&mut self, binding: &str, result: Result<f32, Error>) -> Vec<String> {
        let (nonce, _) =
            self.requests.remove(self.requests.iter().rposition(|(_, of)| of == binding).unwrap());
        let OutputPlan { column, kind, .. } = self.map().binding_named(binding).unwrap().outputs[0];
        let typed =
            |value| if kind == Kind::F32 { ScoreValue::F32(value) } else { ScoreValue::vector([value]) };
        let result = result.map(|value| [Score { column, value: typed(value) }].into_iter().collect());
        let effects = self.bench.input(Input::Scored { ticket: Ticket { epoch: Epoch(1), nonce }, result });
        self.note(effects)
    }

    fn tick(&mut self, now_us: u64) -> Vec<String> {
        let effects = self.bench.tick(now_us);
        self.note(effects)
    }

    fn job(&mut self, binding: &str, score: f32) -> Vec<String> {
        let batch = job_batch(7, &self.map(), binding, [(self.record().unwrap(), score)]);
        let effects = self.bench.input(Input::Job(batch));
        self.note(effects)
    }

    fn canary(&mut self) {
        self.bench.apply(Command::AddModel {
            version: super::bench::model(2, "amount"),
            alias: None,
            at: Timestamp(0),
            by: None,
            force: false,
        });
        let all = RolloutAction::Canary { percent: 100.0.try_into().unwrap(), by: None };
        for action in [RolloutAction::shadow(Some("fraud@2"), None).unwrap(), all] {
            self.bench.apply(self.bench.catalog.binding("first").unwrap().command(action, Timestamp(0)));
        }
        self.bench.cut_over();
    }

    fn record(&self) -> Option<Record> {
        self.bench.read(self.map().map.id, "a")
    }

    /// The scores and the decision of the committed row. A stale one has a `*`.
    fn row(&self) -> String {
        let (map, Some(record)) = (self.map(), self.record()) else { return "none".into() };
        let row = RowRef::new(map.map.schema().unwrap(), record.value()).unwrap();
        let shown =
            |at| format!("{}{}", row.value(at), if row.is_stale(at) { "*" } else { "" }).replace('"', "");
        let first_score = row.schema().require("first").unwrap();
        let causes = map.unscored(&record).map(|unscored| unscored.cause.name().to_owned());
        Vec::from_iter((first_score..first_score + 3).map(shown).chain(causes)).join(" ")
    }
}

fn command(text: &str) -> Command {
    let source = ResourceFile { place: "test".into(), text: format!("format = 1\n{text}") };
    Command::Apply(ChangeSet::parse(&[source], None).unwrap())
}

#[test]
fn stages_run_in_order_and_commit_together() {
    let mut chain = Chain::new("", "");
    assert_eq!(chain.put(PutMode::Always), ["first"]);
    assert_eq!(chain.answer("first", Ok(1.0)), ["second"]);
    assert_eq!(chain.row(), "none");
    chain.answer("second", Ok(2.0));
    assert_eq!(chain.row(), "1 2 null");
}

#[test]
fn the_deadlines_of_a_chain_add_up() {
    let mut chain = Chain::new("deadline_ms = 1000", "");
    chain.put(PutMode::Always);
    chain.tick(999_000);
    chain.answer("first", Ok(1.0));
    chain.tick(1_049_000);
    assert_eq!(chain.reply, "");
    chain.tick(1_050_000);
    assert_eq!(chain.reply, "deadline: the score of the binding `second` did not come in time");

    let mut kept = Chain::scored("deadline_ms = 1000", "");
    kept.raise("extra");
    kept.tick(50_000);
    assert!(kept.reply.starts_with("deadline"), "{}", kept.reply);
}

#[test]
fn a_binding_beside_a_chain_keeps_its_own_deadline() {
    let beside = |options: &str| {
        let mut chain = Chain { bench: Bench::new(), requests: Vec::new(), reply: String::new() };
        chain.apply(&MAP.replace("scores = [", "scores = [{ name = 'third', type = 'f32' }, "));
        chain.bind("", "");
        chain.apply(&format!(
            "[binding.third]\nmap = 'tickets'\nmodel = 'fraud@champion'\noutputs = {{ third = 'p' }}\n{options}"
        ));
        chain.put(PutMode::Always);
        chain.answer("first", Ok(1.0));
        chain
    };
    let mut slow = beside("deadline_ms = 1000");
    slow.tick(999_000);
    assert_eq!(slow.answer("third", Ok(3.0)), ["second"]);
    slow.tick(1_049_000);
    slow.answer("second", Ok(2.0));
    assert!(slow.reply.starts_with("applied"), "{}", slow.reply);

    let mut late = beside(&format!("deadline_ms = 10\n{LENIENT}"));
    assert_eq!(late.tick(10_000), ["second"]);
    late.answer("second", Ok(2.0));
    assert!(late.reply.starts_with("applied"), "{}", late.reply);
}

#[test]
fn a_later_score_is_late_with_the_earlier_one_and_follows_with_it() {
    let mut chain = Chain::new(LENIENT, LENIENT);
    chain.put(PutMode::Always);
    chain.answer("first", Err(Error::overloaded("busy")));
    assert_eq!(chain.row(), "null null null pending pending");
    chain.tick(1);
    assert_eq!(chain.answer("first", Ok(1.0)), ["second"]);
    assert_eq!(chain.row(), "null null null pending pending");
    chain.answer("second", Ok(2.0));
    assert_eq!(chain.row(), "1 2 null");

    let mut strict = Chain::new(LENIENT, "");
    strict.put(PutMode::Always);
    strict.tick(50_000);
    assert!(strict.reply.starts_with("deadline"), "{}", strict.reply);
}

#[test]
fn an_async_binding_reads_a_stored_score_and_retries_alone() {
    let mut chain = Chain::new("", ASYNC);
    chain.put(PutMode::Always);
    chain.answer("first", Ok(1.0));
    assert_eq!(chain.row(), "1 null null pending");
    chain.tick(1);
    chain.answer("second", Err(Error::overloaded("busy")));
    assert_eq!(chain.tick(2_000_000), ["second"]);
    chain.answer("second", Ok(2.0));
    assert_eq!(chain.row(), "1 2 null");
}

#[test]
fn a_dry_run_passes_the_stages_of_async_bindings() {
    let mut chain = Chain::new(ASYNC, ASYNC);
    assert_eq!(chain.put(PutMode::DryRun), ["first"]);
    assert_eq!(chain.answer("first", Ok(1.0)), ["second"]);
    chain.answer("second", Ok(2.0));
    assert!(chain.reply.contains("by 2:1 by 1:1"), "{}", chain.reply);
}

#[test]
fn a_write_scores_from_the_first_binding_whose_input_it_changes() {
    let mut chain = Chain::scored("", "");
    assert_eq!([chain.put(PutMode::Always), chain.raise("note")], [NOTHING; 2]);
    assert_eq!(chain.raise("extra"), ["second"]);
    chain.answer("second", Ok(3.0));
    assert_eq!(chain.row(), "1 3 null");
    assert_eq!(chain.raise("amount"), ["first"]);
    assert_eq!(chain.answer("first", Ok(1.0)), ["second"]);
}

#[test]
fn a_job_makes_the_later_score_pending() {
    let mut chain = Chain::scored("", "");
    chain.job("second", 3.0);
    assert_eq!(chain.row(), "1 3 null");
    chain.job("first", 4.0);
    assert_eq!(chain.row(), "4 null null pending");
    chain.tick(1);
    chain.answer("second", Ok(5.0));
    assert_eq!(chain.row(), "4 5 null");
}

#[test]
fn a_row_that_is_older_than_the_chain_waits_for_one_job() {
    let mut chain = Chain::unbound();
    chain.put(PutMode::Always);
    chain.bind("", "");
    assert_eq!(chain.raise("note"), NOTHING);
    assert_eq!(chain.row(), "null null null before_binding before_binding");
    chain.job("first", 1.0);
    chain.tick(1);
    chain.answer("second", Ok(2.0));
    assert_eq!(chain.row(), "1 2 null");
}

#[test]
fn a_decision_rests_on_the_whole_chain() {
    let mut chain = Chain::scored("", RULES);
    assert_eq!(chain.raise("note"), NOTHING);
    assert_eq!(chain.row(), "1 2 go");
    let map = chain.map();
    let record = chain.record().unwrap();
    assert!(map.bindings.iter().all(|binding| map.is_behind_decision(binding, &record)));
    chain.raise("amount");
    chain.answer("first", Ok(8.0));
    chain.answer("second", Ok(9.0));
    assert_eq!(chain.row(), "8 9 stop");
}

#[test]
fn history_keeps_a_decided_chain_and_no_new_decision_reads_it() {
    let mut chain = Chain::scored("", RULES);
    chain.raise("amount");
    chain.answer("first", Ok(8.0));
    chain.answer("second", Ok(9.0));
    assert_eq!(chain.put(PutMode::History), NOTHING);
    assert_eq!(chain.row(), "8* 9* stop*");
    assert_eq!(chain.raise("extra"), ["first"]);
}

#[test]
fn a_write_keeps_the_earlier_score_that_it_has_passed_on() {
    let mut chain = Chain::new(LENIENT, LENIENT);
    chain.put(PutMode::Always);
    chain.tick(50_000);
    chain.tick(50_001);
    let late = chain.requests.pop().unwrap();
    chain.raise("extra");
    chain.answer("first", Ok(1.5));
    let waiting = std::mem::replace(&mut chain.requests, vec![late]);
    chain.answer("first", Ok(1.0));
    chain.answer("second", Ok(2.0));
    assert_eq!(chain.row(), "1 2 null");
    chain.requests = waiting;
    chain.answer("second", Ok(3.5));
    assert_eq!(chain.row(), "1.5 3.5 null");
}

#[test]
fn the_stable_revision_stands_in_if_a_later_model_rejects_the_score_of_the_candidate() {
    for (mode, failure) in
        [("", Err(Error::invalid("no"))), (ASYNC, Err(Error::invalid("no"))), ("", Ok(f32::NAN))]
    {
        let mut chain = Chain::new(mode, mode);
        chain.canary();
        chain.put(PutMode::Always);
        chain.tick(1);
        chain.answer("first", Ok(9.0));
        assert_eq!(chain.answer("second", failure), ["first"]);
        chain.answer("first", Ok(1.0));
        chain.answer("second", Ok(2.0));
        assert_eq!(chain.row(), "1 2 null");
        assert!(chain.record().unwrap().lineage().all(|from| from.model_version == 1));
    }
}

#[test]
fn a_write_scores_a_row_that_is_older_than_the_chain_from_its_start() {
    let mut chain = Chain::unbound();
    chain.put(PutMode::Always);
    chain.bind("", "");
    assert_eq!(chain.raise("extra"), ["first"]);
    assert_eq!(chain.answer("first", Ok(1.0)), ["second"]);
}

#[test]
fn no_later_model_reads_the_vector_of_another_version() {
    let mut chain = Chain::with_vector("");
    chain.answer("second", Ok(2.0));
    chain.upgrade();
    assert_eq!(chain.raise("note"), NOTHING);
    let map = chain.map();
    let job = Scoring { job: JobId(7), binding: map.bindings[1].clone(), includes_decided: false };
    let rejection = job.scored(&map, &chain.record().unwrap(), std::iter::empty()).unwrap_err();
    assert!(rejection.message.contains("`embergrid job score tickets --binding first`"), "{rejection}");
    assert_eq!(chain.raise("extra"), ["first"]);

    let mut pending = Chain::with_vector(ASYNC);
    pending.upgrade();
    pending.tick(1);
    assert_eq!(pending.row(), "a vector of 1 null null rejected");
}

#[test]
fn a_later_score_becomes_stale_with_the_earlier_one() {
    let mut chain = Chain::scored(&RULES.replace("second", "first"), "");
    let map = chain.map();
    let record = chain.record().unwrap();
    let schema = map.map.schema().unwrap();
    let filled = with_scores(schema, record.value(), &[(0, Scalar::F64(7.0))]).unwrap();
    let backfilled = with_features(&map, &record, &filled, ReplayMode::Recompute, &mut Vec::new()).unwrap();
    assert!((3..6).all(|at| RowRef::new(schema, backfilled.value()).unwrap().is_stale(at)));

    chain.raise("amount");
    chain.answer("first", Ok(8.0));
    chain.answer("second", Ok(9.0));
    assert_eq!(chain.put(PutMode::History), NOTHING);
    assert_eq!(chain.row(), "8* 9* stop*");
}

#[test]
fn a_rejection_replaces_the_later_score_of_a_former_definition() {
    let mut chain = Chain::unbound();
    let head = |name| {
        format!(
            "[binding.{name}]\nmap = 'tickets'\nmodel = 'fraud@champion'\n{ASYNC}\noutputs = {{ {name} = 'p' }}"
        )
    };
    chain.apply(&format!("{}\n{}", head("first"), head("second")));
    chain.put(PutMode::Always);
    chain.tick(1);
    chain.answer("first", Err(Error::overloaded("busy")));
    chain.answer("second", Ok(2.0));
    chain.apply(&format!("{}\nfeatures = {{ amount = 'first' }}", head("second")));
    chain.tick(2);
    chain.answer("first", Err(Error::invalid("no")));
    chain.answer("second", Err(Error::invalid("no")));
    assert_eq!(chain.row(), "null null null rejected rejected");
}

/// `blend` is the mean of the two scores, and `total` adds the column `note` to it.
const COMPUTED: &str = "computed = [{ name = 'total', expr = 'blend + note' }, { name = 'blend', expr = '(first + second) / 2' }]";

impl Chain {
    /// Here neither binding reads the score of the other.
    fn computing(first: &str, second: &str) -> Self {
        let mut chain = Chain::unbound();
        chain.apply(&format!("{MAP}\n{COMPUTED}"));
        for (name, options) in [("first", first), ("second", second)] {
            chain.apply(&format!(
                "[binding.{name}]\nmap = 'tickets'\nmodel = 'fraud@champion'\noutputs = {{ {name} = 'p' }}\n{options}"
            ));
        }
        chain
    }

    /// The column `total` of the committed row; none if it is missing.
    fn total(&self) -> Option<f64> {
        total(&self.map(), &self.record().unwrap())
    }

    fn rejection(&self, text: &str) -> String {
        admit(&self.bench.catalog, &command(text)).map(drop).unwrap_err().message.into_owned()
    }
}

fn total(map: &MapView, record: &Record) -> Option<f64> {
    let row = RowRef::new(map.map.schema().unwrap(), record.value()).unwrap();
    let column = row.schema().require("total").unwrap();
    assert_eq!(row.lacks(column), row.is_null(column));
    row.value(column).as_f64()
}

#[test]
fn a_computed_column_follows_late_renewed_and_kept_scores() {
    let mut chain = Chain::computing("", ASYNC);
    chain.put(PutMode::Always);
    chain.answer("first", Ok(1.0));
    assert_eq!(chain.total(), None);
    chain.tick(1);
    chain.answer("second", Ok(3.0));
    assert_eq!(chain.total(), Some(3.0));

    chain.job("first", 5.0);
    assert_eq!(chain.total(), Some(5.0));
    assert_eq!(chain.raise("note"), NOTHING);
    assert_eq!(chain.total(), Some(6.0));

    chain.raise("amount");
    chain.answer("first", Ok(7.0));
    assert_eq!(chain.total(), None);
}

#[test]
fn a_backfill_computes_an_added_column_from_the_scores_that_stay() {
    let mut chain = Chain::scored("", "");
    chain.apply(&format!("{MAP}\n{COMPUTED}"));
    assert_eq!(chain.total(), None);

    let map = chain.map();
    let old = chain.record().unwrap();
    let backfilled = |values: &[(usize, Scalar<'_>)]| {
        let filled = with_scores(map.map.schema().unwrap(), old.value(), values).unwrap();
        total(&map, &with_features(&map, &old, &filled, ReplayMode::Fill, &mut Vec::new()).unwrap())
    };
    assert_eq!(backfilled(&[]), Some(2.5));
    assert_eq!(backfilled(&[(0, Scalar::F64(9.0))]), None, "a changed input voids the scores");
}

#[test]
fn a_rule_that_reads_a_computed_column_rests_on_its_scores_and_inputs() {
    let rules = RULES.replace("second > 5", "total > 3");
    let mut chain = Chain::computing(LENIENT, &rules);
    chain.put(PutMode::Always);
    chain.answer("first", Ok(1.0));
    chain.answer("second", Ok(3.0));
    assert_eq!(chain.row(), "1 3 go");

    let map = chain.map();
    let record = chain.record().unwrap();
    assert!(map.bindings.iter().all(|binding| map.is_behind_decision(binding, &record)));
    assert_eq!(chain.put(PutMode::Always), NOTHING);
    assert_eq!(chain.raise("note"), ["second"]);
    chain.answer("second", Ok(3.0));
    assert_eq!(chain.row(), "1 3 stop");

    // A late score gives the fallback, which stays.
    chain.raise("amount");
    chain.answer("first", Err(Error::overloaded("busy")));
    chain.answer("second", Ok(3.0));
    chain.tick(1);
    chain.answer("first", Ok(9.0));
    assert_eq!((chain.row().as_str(), chain.total()), ("9 3 ask", Some(8.0)));
}

#[test]
fn a_column_is_computed_from_scores_between_the_models_and_the_rules() {
    let chain = Chain::computing("", &RULES.replace("second > 5", "total > 3"));
    let first = "[binding.first]\nmap = 'tickets'\nmodel = 'fraud@champion'\noutputs = { first = 'p' }";
    for (text, expected) in [
        (
            format!("{first}\nfeatures = {{ amount = 'total' }}"),
            "reads `total`, which is computed from scores",
        ),
        (format!("{first}\n{ASYNC}"), "the score `first` would come after the decision"),
        (
            format!(
                "{MAP}\n{}",
                COMPUTED.replace("}]", "}, { name = 'verdict', expr = 'upper(decision)' }]")
            ),
            "`verdict` reads `decision`, in which the binding `second` stores a decision",
        ),
    ] {
        let rejection = chain.rejection(&text);
        assert!(rejection.contains(expected), "{rejection}");
    }
}

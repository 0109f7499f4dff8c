//! Rolling features on the bench. Rules 34 and 35, which take several replicas, are tested with the worker's
//! cluster.

mod backfill;
mod changes;
mod definitions;
mod events;
mod feedback;
mod forget;
mod latest;
mod order;
mod passes;
mod precedence;
mod reads;
mod rebuild;
mod replay;
mod retrieval;
mod sections;
mod snapshots;
mod sources;
mod verify;

use std::sync::Arc;

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_base::row::{Builder, RowRef, Scalar, Schema};
use embergrid_catalog::Command;
use embergrid_types::{Epoch, Error, Key, KeyRef, MapId, Result, Seq, Timestamp};

use super::bench::{self, Bench, WALL, numbered};
use crate::{
    binding::{Score, ScoreValue},
    partition::{Body, Effect, Input, Limits, Op, PutMode, Request, Ticket, Ttl, View},
    store::Record,
};

pub(crate) const PAYMENTS: MapId = MapId(3);
const DAY_MS: i64 = 86_400_000;
const LAST_YEAR: i64 = -365 * DAY_MS;
const NOTHING: [&str; 0] = [];
pub(crate) const COUNT: &str = "{ name = 'n', agg = 'count', over = '10s' },";
pub(crate) const SUM: &str = "{ name = 'sum', agg = 'sum', of = 'amount', over = '10s' },";

/// The map `payments`, with this at the end of its schema file.
pub(crate) fn payments(rolling: &str) -> Command {
    let text = format!(
        "format = 1
        map = 'payments'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'card', type = 'str' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'amount', type = 'f64' }},
        ]
        scores = [{{ name = 'risk', type = 'f32' }}]
        {rolling}"
    );
    Command::apply_map(&MapSpec::parse_file("payments.toml", &text).unwrap())
}

/// The section with these features and a lateness of 2 s.
pub(crate) fn rolling(features: &[&str]) -> String {
    format!(
        "[rolling]\nentity = 'card'\ntime = 'time'\nlateness = '2s'\nfeatures = [{}]\n",
        features.concat()
    )
}

pub(crate) fn binding(options: &str) -> Command {
    let text = format!(
        "format = 1\nname = 'risk'\nmap = 'payments'\nmodel = 'fraud@champion'\ndeadline_ms = 5\n{options}\n\
         [outputs]\nrisk = 'p[0]'"
    );
    Command::apply_binding(&BindingFile::parse("risk.toml", &text).unwrap())
}

/// A request about a row such as `a1`: the card `a` and the id 1.
fn about(row: &str, op: Op) -> Request {
    let (card, id) = row.split_at(1);
    let key = Key::new(KeyRef::I64(id.parse().unwrap()), Some(card.as_bytes())).unwrap();
    Request { key, ..bench::op(0, PAYMENTS, "", op) }
}

fn remove(row: &str) -> Request {
    about(row, Op::Remove { expected: None, want_old: false })
}

fn with_mode(mode: PutMode, mut request: Request) -> Request {
    if let Op::Put { mode: of, .. } = &mut request.op {
        *of = mode;
    }
    request
}

/// A bench with the map `payments`. Of its effects it shows replies, score requests and untimely events.
pub(crate) struct Payments {
    pub(crate) bench: Bench,
}

impl Payments {
    /// A sole replica that counts payments.
    pub(crate) fn new() -> Self {
        Payments::of(1, &rolling(&[COUNT]))
    }

    fn of(replicas: u64, rolling: &str) -> Self {
        let mut map = Payments { bench: Bench::of(replicas, Limits::default()) };
        map.apply(payments(rolling));
        map.acknowledge();
        map
    }

    /// Writes wait 5 ms for their scores.
    fn bound(mut self) -> Self {
        self.apply(binding("on_deadline = 'store_unscored'"));
        self
    }

    fn apply(&mut self, command: Command) -> Vec<String> {
        self.bench.apply(command);
        self.cut_over()
    }

    fn cut_over(&mut self) -> Vec<String> {
        self.input(Input::View(self.view()))
    }

    pub(crate) fn view(&self) -> Arc<View> {
        Arc::new(View::compile(&self.bench.catalog).unwrap())
    }

    fn schema(&self) -> &Schema {
        self.bench.catalog.map("payments").unwrap().schema().unwrap()
    }

    fn effects(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.bench.core.handle(self.bench.now(), input, &mut effects);
        effects
    }

    fn input(&mut self, input: Input) -> Vec<String> {
        self.effects(input).iter().filter_map(|effect| self.line(effect)).collect()
    }

    fn request(&mut self, request: Request) -> Vec<String> {
        self.input(Input::Request(Box::new(request)))
    }

    /// A put, at so many milliseconds of the bench's clock.
    pub(crate) fn payment(&self, row: &str, ms: i64, amount: f64) -> Request {
        let mut value = Builder::new(self.schema());
        value.set(0, Scalar::Str(&row[..1])).unwrap();
        value.set(1, Scalar::Timestamp(Timestamp(WALL + ms))).unwrap();
        value.set(2, Scalar::F64(amount)).unwrap();
        let value = value.finish().unwrap().into();
        about(row, Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None })
    }

    /// A payment of 1.
    fn pay(&mut self, row: &str, ms: i64) -> Vec<String> {
        self.request(self.payment(row, ms, 1.0))
    }

    /// Corrects a stored payment, by loading it as history.
    fn correct(&mut self, row: &str, ms: i64, amount: f64) -> Vec<String> {
        self.request(with_mode(PutMode::History, self.payment(row, ms, amount)))
    }

    /// The result of the `nonce`-th score request.
    fn score(&mut self, nonce: u64, result: Result<f32>) -> Vec<String> {
        let column = self.schema().require("risk").unwrap();
        let result =
            result.map(|risk| [Score { column, value: ScoreValue::F32(risk) }].into_iter().collect());
        self.input(Input::Scored { ticket: Ticket { epoch: Epoch(1), nonce }, result })
    }

    /// Ticks whenever the core asks for it, up to so many milliseconds.
    fn pass_until(&mut self, ms: u64) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(due_us) = self.bench.core.next_deadline().filter(|due_us| *due_us <= ms * 1_000) {
            self.bench.now_us = self.bench.now_us.max(due_us);
            lines.extend(self.input(Input::Tick));
        }
        self.bench.now_us = ms * 1_000;
        lines
    }

    /// The backup, if there is one, has all entries.
    fn acknowledge(&mut self) -> Vec<String> {
        self.acknowledge_upto(self.bench.core.end().seq)
    }

    fn acknowledge_upto(&mut self, upto: Seq) -> Vec<String> {
        self.input(Input::Frame(self.bench.frame_from(2, Body::Prepared { upto })))
    }

    fn record(&self, row: &str) -> Record {
        self.bench.core.reader().read(PAYMENTS, remove(row).key.packed(), || 0).unwrap().unwrap()
    }

    fn row(&self, row: &str) -> String {
        self.shown(&self.record(row))
    }

    fn integer(&self, row: &str, column: &str) -> Option<i64> {
        let schema = self.schema();
        RowRef::new(schema, self.record(row).value()).unwrap().i64(schema.require(column).unwrap())
    }

    fn line(&self, effect: &Effect) -> Option<String> {
        Some(match effect {
            Effect::Reply { answer: Ok(outcome), .. } => match &outcome.record {
                Some(record) => self.shown(record),
                None => if outcome.applied { "applied" } else { "not applied" }.into(),
            },
            Effect::WorkReply(_, Ok(reply)) => super::bench::work_line(reply).into(),
            Effect::Reply { answer: Err(error), .. } | Effect::WorkReply(_, Err(error)) => {
                error.class.name().into()
            }
            Effect::Score(task) => {
                format!("score {}: {}", task.ticket.nonce, self.features(&task.key, &task.row))
            }
            Effect::Untimely(_, how) => how.name().into(),
            _ => return None,
        })
    }

    /// The row's name, its features, and the version of the model that has scored it.
    pub(crate) fn shown(&self, record: &Record) -> String {
        let features = self.features(&Key::from_packed(record.key()).unwrap(), record.value());
        let models: String =
            record.lineage().map(|lineage| format!(" by {}", lineage.model_version)).collect();
        features + &models + if record.unscored() { " unscored" } else { "" }
    }

    fn features(&self, key: &Key, row: &[u8]) -> String {
        let KeyRef::I64(id) = key.payload() else { panic!("{key} is no payment") };
        let row = RowRef::new(self.schema(), row).unwrap();
        let features: String = row.features().map(|(name, value)| format!(" {name}={value}")).collect();
        format!("{}{id}{features}", String::from_utf8_lossy(key.affinity().unwrap()))
    }
}

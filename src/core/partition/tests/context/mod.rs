//! Labels, context and computed columns on the bench. The cluster has one partition, which exchanges messages
//! with itself; the tests hold them back, repeat them and drop them.

mod adverse;
pub(crate) mod amendments;
mod backfills;
mod bursts;
mod computed;
pub(crate) mod decisions;
mod definitions;
mod deliveries;
mod erasure;
mod labels;
mod long_lookups;
mod pending;
mod provenance;
mod ranks;
mod read_by;
mod reads;
mod reasons;
mod recall;
mod recompile;
mod reversals;
mod stored_events;
mod windows_lookups;

use std::sync::Arc;

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::{Builder, RowRef, Scalar, Schema, Writer};
use embergrid_catalog::{Catalog, Command};
use embergrid_definitions::expr::{Scope, Update};
use embergrid_types::{Key, KeyRef, MapId, PartitionId, Timestamp};

use super::bench::{self, Bench, WALL};
use crate::{
    partition::{Body, Effect, Exchange, Input, Limits, Op, Outcome, PutMode, Request, View},
    store::Record,
};

const PAYMENTS: MapId = MapId(3);
const NOTHING: [&str; 0] = [];
pub(crate) const ROLLING: &str = "[rolling]\nentity = 'card'\ntime = 'time'\nlateness = '2s'\n\
    features = [{ name = 'n', agg = 'count', over = '10s' }]\n";
const SALES: &str =
    "[[context.windows]]\nentity = 'shop'\nfeatures = [{ name = 'sales', agg = 'count', over = '10s' }]\n";
const FRAUDS: &str = "[[context.windows]]\nentity = 'shop'\non = 'is_fraud'\n\
    features = [{ name = 'frauds', agg = 'count', over = '10s' }]\n";
const BLOCKED: &str = "[[context.lookups]]\nname = 'blocked'\nmap = 'plain'\nkey = 'card'\n";

/// The map `payments`, with these parts at the end of its schema file.
pub(crate) fn payments(parts: &[&str]) -> Command {
    Command::apply_map(&MapSpec::parse_file("payments.toml", &payments_file(parts)).unwrap())
}

fn payments_file(parts: &[&str]) -> String {
    format!(
        "format = 1
        map = 'payments'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'card', type = 'str' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'amount', type = 'i64', nullable = true }},
            {{ name = 'shop', type = 'str', nullable = true }},
            {{ name = 'is_fraud', type = 'bool', nullable = true, label = true }},
            {{ name = 'loss', type = 'i64', nullable = true, label = true }},
        ]
        scores = [{{ name = 'risk', type = 'f32' }}, {{ name = 'decision', type = 'str' }}, {{ name = 'rule', type = 'str' }}, {{ name = 'why', type = 'str' }}]
        {}",
        parts.concat()
    )
}

/// So many milliseconds of the bench's clock.
fn at(ms: i64) -> Scalar<'static> {
    Scalar::Timestamp(Timestamp(WALL + ms))
}

/// A request about a row such as `a1`: the card `a` and the id 1.
fn about(row: &str, op: Op) -> Request {
    let (card, id) = row.split_at(1);
    let key = Key::new(KeyRef::I64(id.parse().unwrap()), Some(card.as_bytes())).unwrap();
    Request { key, ..bench::op(0, PAYMENTS, "", op) }
}

/// A bench with the map `payments`. Of its effects it shows replies, score requests and incidents.
pub(crate) struct Payments {
    bench: Bench,
    /// The messages that are on their way, oldest first.
    sent: Vec<Exchange>,
    /// The columns that replies have named as `uncounted`.
    uncounted: Vec<String>,
}

impl Payments {
    fn new(parts: &[&str]) -> Self {
        Payments::of(1, Limits::default(), parts)
    }

    fn of(replicas: u64, limits: Limits, parts: &[&str]) -> Self {
        let mut map =
            Payments { bench: Bench::of(replicas, limits), sent: Vec::new(), uncounted: Vec::new() };
        map.apply(payments(parts));
        map.acknowledge();
        map
    }

    pub(crate) fn apply(&mut self, command: Command) -> Vec<String> {
        self.bench.apply(command);
        self.input(Input::View(Arc::new(View::compile(&self.bench.catalog).unwrap())))
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.bench.catalog
    }

    fn schema(&self) -> &Arc<Schema> {
        self.bench.catalog.map("payments").unwrap().schema().unwrap()
    }

    /// One tick with these inputs.
    fn tick(&mut self, inputs: impl IntoIterator<Item = Input>) -> Vec<String> {
        let now = self.bench.now();
        let mut effects = Vec::new();
        inputs.into_iter().for_each(|input| self.bench.core.handle(now, input, &mut effects));
        self.bench.core.flush(now, &mut effects);
        effects.into_iter().filter_map(|effect| self.note(effect)).collect()
    }

    fn input(&mut self, input: Input) -> Vec<String> {
        self.tick([input])
    }

    fn request(&mut self, request: Request) -> Vec<String> {
        self.input(Input::Request(Box::new(request)))
    }

    /// A payment of 1 at the shop `s`, made now, unless `values` say otherwise.
    fn payment(&self, row: &str, mode: PutMode, values: &[(&str, Scalar<'_>)]) -> Request {
        let usual = [
            ("card", Scalar::Str(&row[..1])),
            ("time", at(self.bench.now_us as i64 / 1_000)),
            ("amount", Scalar::I64(1)),
            ("shop", Scalar::Str("s")),
        ];
        let is_open = |(name, _): &&(&str, Scalar<'_>)| values.iter().all(|(other, _)| other != name);
        let mut packed = Builder::of(self.schema(), Writer::Grid);
        for (name, value) in usual.iter().filter(is_open).chain(values) {
            packed.set_named(name, *value).unwrap();
        }
        about(row, Op::Put { value: packed.finish().unwrap().into(), mode, want_old: false, ttl: None })
    }

    /// Begins a payment. Its messages stay on their way.
    pub(crate) fn begin(&mut self, row: &str) -> Vec<String> {
        self.request(self.payment(row, PutMode::Always, &[]))
    }

    /// A whole write, with all its messages.
    fn write(&mut self, request: Request) -> Vec<String> {
        [self.request(request), self.settle()].concat()
    }

    pub(crate) fn pay(&mut self, row: &str, values: &[(&str, Scalar<'_>)]) -> Vec<String> {
        self.write(self.payment(row, PutMode::Always, values))
    }

    pub(crate) fn update(&mut self, row: &str, text: &str) -> Vec<String> {
        let update = Update::parse(text, &Scope::feature(self.schema(), None)).unwrap();
        self.write(about(row, Op::Update(update.into())))
    }

    /// Takes the messages that are on their way.
    fn intercept(&mut self) -> Vec<Exchange> {
        std::mem::take(&mut self.sent)
    }

    /// These messages arrive in one tick.
    fn receive(&mut self, messages: Vec<Exchange>) -> Vec<String> {
        self.tick(messages.into_iter().map(|message| Input::Exchange(PartitionId(0), message)))
    }

    /// The messages that are on their way arrive.
    fn pass(&mut self) -> Vec<String> {
        let messages = self.intercept();
        self.receive(messages)
    }

    /// Messages arrive until there are no more.
    fn settle(&mut self) -> Vec<String> {
        std::iter::from_fn(|| (!self.sent.is_empty()).then(|| self.pass())).flatten().collect()
    }

    /// Ticks whenever the core asks for it, up to so many milliseconds.
    pub(crate) fn wait_until(&mut self, ms: u64) -> Vec<String> {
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
        let upto = self.bench.core.end().seq;
        self.input(Input::Frame(self.bench.frame_from(2, Body::Prepared { upto })))
    }

    /// The number of events in the outbox's table, delivered or not.
    fn outbox(&self) -> usize {
        self.bench.core.reader().len(PAYMENTS.outbox()).unwrap()
    }

    pub(crate) fn record(&self, row: &str) -> Option<Record> {
        let key = about(row, Op::SetTtl { ttl: None }).key;
        self.bench.core.reader().read(PAYMENTS, key.packed(), || 0).unwrap()
    }

    fn note(&mut self, effect: Effect) -> Option<String> {
        match effect {
            Effect::Exchange { message, .. } => {
                self.sent.push(message);
                None
            }
            Effect::Reply { answer: Ok(outcome), .. } => {
                self.uncounted.extend_from_slice(outcome.uncounted());
                let row = outcome.record.and_then(|record| self.shown(&record)).unwrap_or("answered".into());
                Some(if outcome.unordered { row + " unordered" } else { row })
            }
            Effect::Reply { answer: Err(error), .. } | Effect::WorkReply(_, Err(error)) => {
                Some(format!("{}: {}", error.class.name(), error.message))
            }
            Effect::Score(task) => Some(format!("score {}", task.ticket.nonce)),
            Effect::Explain(task) => Some(format!(
                "explain {}: {} by {}",
                task.ticket.nonce,
                self.shown(&task.record)?,
                task.revision
            )),
            Effect::Incident(_, incident) => Some(format!("{incident:?}")),
            _ => None,
        }
    }

    /// The row's name, its labels and its derived columns in alphabetical order, without nulls and without
    /// the status `served`. None if the map is gone, or the row is of another one.
    fn shown(&self, record: &Record) -> Option<String> {
        let schema = self.bench.catalog.map("payments").ok()?.schema()?;
        let key = Key::from_packed(record.key()).unwrap();
        let row = RowRef::new(schema, record.value()).ok()?;
        let KeyRef::I64(id) = key.payload() else { panic!("{key} is no payment") };
        let labels =
            ["is_fraud", "is_fraud_at", "loss"].map(|name| (name, row.value(schema.require(name).unwrap())));
        let shown = |(name, value)| match value {
            Scalar::Null | Scalar::Str("served") => None,
            Scalar::Str(status) => Some(format!(" {status}")),
            Scalar::Timestamp(Timestamp(ms)) => Some(format!(" {name}={}", ms - WALL)),
            value => Some(format!(" {name}={value}")),
        };
        let mut values: Vec<String> = labels.into_iter().chain(row.features()).filter_map(shown).collect();
        values.sort();
        Some(format!("{}{id}{}", String::from_utf8_lossy(key.affinity().unwrap()), values.concat()))
    }
}

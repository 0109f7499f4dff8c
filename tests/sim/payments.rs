//! The map with rolling features, as a table from which both its schema file and the oracle's values are
//! made.

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::{Builder, RowRef, Scalar, Schema};
use embergrid_catalog::{Command, Map};
use embergrid_types::Timestamp;

use crate::grid;

pub(crate) const MAP: &str = "payments";
pub(crate) const LATENESS_MS: i64 = 300;
/// The map with the newest payment of each card, the columns that it copies beside the time, its
/// `silent_after` and `forget_after`.
pub(crate) const LATEST: &str = "cards";
pub(crate) const COPIED: [&str; 3] = ["amount", "tip", "risk"];
pub(crate) const SILENT_AFTER_MS: i64 = 150;
pub(crate) const FORGET_AFTER_MS: i64 = 900;
/// A payment of less is small.
pub(crate) const SMALL: i64 = 500;
/// The arguments of the decayed features, of the quantiles and of the sequences.
pub(crate) const HALF_LIFE_MS: i64 = 150;
pub(crate) const Q: f64 = 0.75;
pub(crate) const N: usize = 3;
/// The digits that stand for the padding of a sequence and for NaN. All of its other elements are less.
pub(crate) const PAD: i64 = 8;
pub(crate) const NO_TIP: i64 = 9;

/// A rolling feature over a card's payments.
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    /// None counts the payments, with a tip or without.
    pub(crate) aggregate: Option<&'static str>,
    pub(crate) window_ms: i64,
    pub(crate) only_small: bool,
    pub(crate) of: Input,
}

/// The value that a feature aggregates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    Tip,
    Risk,
    /// 1 for a payment that was declined, and else 0.
    Declined,
}

impl Input {
    /// The value as a schema file has it after `of =`.
    fn definition(self) -> &'static str {
        match self {
            Input::Tip => "'tip'",
            Input::Risk => "'risk'",
            Input::Declined => r#""decision = 'decline'""#,
        }
    }
}

const fn feature(name: &'static str, aggregate: Option<&'static str>, window_ms: i64) -> Feature {
    Feature { name, aggregate, window_ms, only_small: false, of: Input::Tip }
}

/// The map is created with the features of the first stage. The others are added during a run. From the last
/// one on, the events of a card wait for each other's decisions (rule 118).
pub(crate) const STAGES: [&[Feature]; 3] = [
    &[
        feature("recent", None, 200),
        feature("earlier", None, 2_000),
        Feature { only_small: true, ..feature("small", None, 500) },
        feature("tips", Some("count"), 500),
        feature("total", Some("sum"), 2_000),
        feature("spread", Some("stddev"), 500),
        feature("kinds", Some("distinct"), 200),
        feature("novel", Some("unseen"), 500),
        feature("latest", Some("last"), 500),
        feature("trail", Some("sequence"), 1_000),
        feature("level", Some("decayed mean"), 1_000),
        feature("generous", Some("quantile"), 500),
    ],
    &[
        feature("all_earlier", None, 3_000),
        feature("usual", Some("mean"), 1_000),
        feature("earliest", Some("first"), 500),
        Feature { only_small: true, ..feature("small_trail", Some("padded sequence"), 500) },
        feature("fresh_total", Some("decayed sum"), 2_000),
    ],
    &[
        feature("lowest", Some("min"), 200),
        Feature { only_small: true, ..feature("highest", Some("max"), 200) },
        feature("all_total", Some("sum"), 4_000),
        feature("all_kinds", Some("distinct"), 1_000),
        feature("all_generous", Some("quantile"), 2_000),
        Feature { of: Input::Declined, ..feature("declines", Some("sum"), 1_000) },
        Feature { of: Input::Risk, ..feature("risks", Some("sum"), 2_000) },
        Feature { of: Input::Risk, only_small: true, ..feature("last_risk", Some("last"), 500) },
    ],
];

/// What a client writes, and the answer once an oracle has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Payment {
    pub(crate) amount: i64,
    pub(crate) card: i64,
    pub(crate) time: i64,
    pub(crate) tip: Option<i64>,
    pub(crate) answer: Option<Answer>,
}

/// The score and the decision that the first write of a payment has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    risk: Option<i64>,
    is_declined: bool,
}

impl Answer {
    pub(crate) fn of(row: RowRef<'_>) -> Self {
        let decision = row.value(row.schema().column("decision").unwrap());
        let risk = number(row, "risk").map(|risk| risk as i64);
        Answer { risk, is_declined: decision == Scalar::Str("decline") }
    }
}

impl Payment {
    pub(crate) fn value(&self, input: Input) -> Option<i64> {
        match input {
            Input::Tip => self.tip,
            Input::Risk => self.answer?.risk,
            Input::Declined => Some(self.answer?.is_declined.into()),
        }
    }

    pub(crate) fn of(row: RowRef<'_>) -> Self {
        let [amount, card, time] = [0, 1, 2].map(|column| row.i64(column).unwrap());
        Payment { amount, card, time, tip: row.i64(3), answer: None }
    }

    pub(crate) fn pack(&self, schema: &Schema) -> Vec<u8> {
        let mut row = Builder::new(schema);
        row.set(0, Scalar::I64(self.amount)).unwrap();
        row.set(1, Scalar::I64(self.card)).unwrap();
        row.set(2, Scalar::Timestamp(Timestamp(self.time))).unwrap();
        row.set(3, self.tip.map_or(Scalar::Null, Scalar::I64)).unwrap();
        row.finish().unwrap()
    }
}

/// The map and its binding. The model reads a feature, so it cannot take a row that is too late to have any.
pub(crate) fn birth() -> [Command; 2] {
    let mut binding = grid::deciding(MAP, "store_unscored");
    binding.spec.features = [("amount".to_owned(), "amount + earlier".to_owned())].into();
    [define(1), Command::apply_binding(&binding)]
}

/// What the model is given for a row.
pub(crate) fn model_input(row: RowRef<'_>) -> Option<i64> {
    Some(Payment::of(row).amount + number(row, "earlier")? as i64)
}

/// Defines the map with the features of so many stages.
pub(crate) fn define(stages: usize) -> Command {
    let entry = |Feature { name, aggregate, window_ms, only_small, of }: &Feature| {
        let aggregate = aggregate.map_or("'count'".into(), |aggregate| definition(aggregate, *of));
        let condition = if *only_small { format!(", where = 'amount < {SMALL}'") } else { String::new() };
        format!("{{ name = '{name}', agg = {aggregate}, over = '{window_ms}ms'{condition} }},")
    };
    let features: String = features(stages).map(entry).collect();
    let future = if rejects_future(stages) { "refuse" } else { "now" };
    let text = format!(
        "format = 1
        map = '{MAP}'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'amount', type = 'i64' }},
            {{ name = 'card', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'tip', type = 'i64', nullable = true }},
        ]
        scores = [
            {{ name = 'risk', type = 'f32' }},
            {{ name = 'decision', type = 'str' }},
            {{ name = 'rule', type = 'str' }},
        ]
        [rolling]
        entity = 'card'
        time = 'time'
        lateness = '{LATENESS_MS}ms'
        future = '{future}'
        features = [{features}]
        latest = {{ map = '{LATEST}', columns = {COPIED:?}, silent_after = '{SILENT_AFTER_MS}ms', forget_after = '{FORGET_AFTER_MS}ms' }}"
    );
    Command::apply_map(&MapSpec::parse_file("payments.toml", &text).unwrap())
}

/// An aggregate with its arguments, as a schema file has it after `agg =`.
fn definition(aggregate: &str, of: Input) -> String {
    let sequence = format!("'sequence', of = ['tip', 'amount % {PAD}'], n = {N}");
    match aggregate {
        "sequence" => sequence,
        "padded sequence" => format!("{sequence}, pad = {PAD}"),
        "quantile" => format!("'quantile', of = 'tip', q = {Q}"),
        _ if let Some(plain) = aggregate.strip_prefix("decayed ") => {
            format!("'{plain}', of = 'tip', half_life = '{HALF_LIFE_MS}ms'")
        }
        _ => format!("'{aggregate}', of = {}", of.definition()),
    }
}

/// The features of the first so many stages.
pub(crate) fn features(stages: usize) -> impl Iterator<Item = &'static Feature> {
    STAGES.into_iter().take(stages).flatten()
}

/// Whether the map rejects an event from the future while it has so many stages. Otherwise it takes it as
/// now.
pub(crate) fn rejects_future(stages: usize) -> bool {
    stages != 2
}

/// How many stages the map has.
pub(crate) fn stages(map: &Map) -> usize {
    STAGES.iter().filter(|stage| map.schema().unwrap().column(stage[0].name).is_some()).count()
}

/// The value of a column; none if it is null, or is yet to be added. A sequence is the number that has its
/// elements as digits.
pub(crate) fn number(row: RowRef<'_>, column: &str) -> Option<f64> {
    match row.value(row.schema().column(column)?) {
        Scalar::Vector(elements) => Some(of_digits(
            elements.iter().map(|element| if element.is_nan() { NO_TIP } else { element as i64 }),
        )),
        value => value.as_f64(),
    }
}

pub(crate) fn of_digits(digits: impl Iterator<Item = i64>) -> f64 {
    digits.fold(0, |number, digit| 10 * number + digit) as f64
}

//! The map with context, and the map whose rows it looks up. It also looks up the windows of `logins`.
//!
//! Each purchase has a weight for each of its entities: a power of 4 that no other purchase of that entity
//! has. So a sum of weights, written in base 4, says how often each event was counted.

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_base::row::{Builder, RowRef, Scalar, Schema};
use embergrid_catalog::{Command, Map};
use embergrid_types::Timestamp;

use crate::{dice::Dice, grid, logins};

pub(crate) const MAP: &str = "purchases";
pub(crate) const CUSTOMERS: &str = "customers";
/// The most purchases of an entity: the digits in base 4 of a sum that is exact in `f64`.
pub(crate) const DIGITS: u32 = 26;

/// Three features over the same events, in a window that outlasts a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series {
    /// The count, the sum of the weights, and a feature by which the values name their entity.
    pub(crate) columns: [&'static str; 3],
    pub(crate) entity: &'static str,
    /// Whether its events are labels.
    pub(crate) is_of_labels: bool,
    /// Whether it is added during a run.
    pub(crate) is_added: bool,
}

pub(crate) const SERIES: [Series; 5] = [
    Series {
        columns: ["sales_count", "sales_sum", "sales_entity"],
        entity: "merchant",
        is_of_labels: false,
        is_added: false,
    },
    Series {
        columns: ["uses_count", "uses_sum", "uses_entity"],
        entity: "device",
        is_of_labels: false,
        is_added: false,
    },
    Series {
        columns: ["frauds_count", "frauds_sum", "frauds_entity"],
        entity: "merchant",
        is_of_labels: true,
        is_added: false,
    },
    Series {
        columns: ["added_sales_count", "added_sales_sum", "added_sales_entity"],
        entity: "merchant",
        is_of_labels: false,
        is_added: true,
    },
    Series {
        columns: ["added_frauds_count", "added_frauds_sum", "added_frauds_entity"],
        entity: "merchant",
        is_of_labels: true,
        is_added: true,
    },
];

impl Series {
    /// The column of the sum, which also names the series in messages.
    pub(crate) fn sum(&self) -> &'static str {
        self.columns[1]
    }

    fn features(&self) -> String {
        let Series { columns: [count, sum, named], entity, is_added, .. } = self;
        // A condition, though always true, keeps it from sharing the events of an older series.
        let window = match (self.is_of_labels, is_added) {
            // The condition makes `loss` a label that is fixed once `is_fraud` has turned true.
            (true, _) => "over = '1h', where = 'loss > 0'",
            (false, true) => "over = '1h', where = 'amount >= 0'",
            (false, false) => "over = '1h'",
        };
        let any = if self.is_of_labels { "mean" } else { "max" };
        format!(
            "{{ name = '{count}', agg = 'count', of = '{entity}_weight', {window} }},
            {{ name = '{sum}', agg = 'sum', of = '{entity}_weight', {window} }},
            {{ name = '{named}', agg = '{any}', of = '{entity}', {window} }},"
        )
    }
}

/// What a client writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Purchase {
    pub(crate) amount: i64,
    pub(crate) card: i64,
    pub(crate) time: Timestamp,
    /// The entities, each with the digit of this purchase.
    pub(crate) merchant: (i64, u32),
    pub(crate) device: Option<(i64, u32)>,
    pub(crate) customer: Option<i64>,
    pub(crate) is_fraud: bool,
    /// The time of the label, which only history states. Unless the label is true, it was taken back a minute
    /// later.
    pub(crate) fraud_at: Option<Timestamp>,
}

impl Purchase {
    /// The row, which also says when it was sent.
    pub(crate) fn pack(&self, schema: &Schema, sent_us: u64) -> Vec<u8> {
        let weight = |(_, digit): (i64, u32)| 4_i64.pow(digit);
        let integers = [
            ("amount", Some(self.amount)),
            ("card", Some(self.card)),
            ("sent_us", Some(sent_us as i64)),
            ("merchant", Some(self.merchant.0)),
            ("merchant_weight", Some(weight(self.merchant))),
            ("device", self.device.map(|(device, _)| device)),
            ("device_weight", self.device.map(weight)),
            ("customer_id", self.customer),
        ];
        let mut row = Builder::new(schema);
        for (name, value) in integers {
            row.set_named(name, value.map_or(Scalar::Null, Scalar::I64)).unwrap();
        }
        row.set_named("time", Scalar::Timestamp(self.time)).unwrap();
        row.set_named("is_fraud", if self.is_fraud { Scalar::Bool(true) } else { Scalar::Null }).unwrap();
        match self.fraud_at {
            Some(from) if self.is_fraud => row.set_named("is_fraud_at", Scalar::Timestamp(from)).unwrap(),
            Some(from) => row
                .set_named("is_fraud_changes", Scalar::Str(&format!("{from} {}", Timestamp(from.0 + 60_000))))
                .unwrap(),
            None => {}
        }
        let was_fraud = self.is_fraud || self.fraud_at.is_some();
        row.set_named("loss", if was_fraud { Scalar::I64(1) } else { Scalar::Null }).unwrap();
        row.finish().unwrap()
    }
}

/// The three maps, rules over the context and, in half of the runs, a binding whose model reads the context.
pub(crate) fn birth(dice: &mut Dice) -> Vec<Command> {
    let customers = format!(
        "format = 1
        map = '{CUSTOMERS}'
        key = {{ name = 'id', type = 'i64' }}
        columns = [{{ name = 'amount', type = 'i64' }}]"
    );
    let mut binding = grid::binding(MAP, "store_unscored");
    binding.spec.features = [("amount".to_owned(), "amount + coalesce(sales_count, 100)".to_owned())].into();
    let rules = format!(
        "format = 1
        name = 'policy'
        map = '{MAP}'
        [decision]
        column = 'decision'
        rules = [{{ name = 'odd', when = 'coalesce(excess, 0) > 300 or (frauds_count > 1) is true', then = 'decline' }}]
        otherwise = 'approve'
        fallback = 'review'"
    );
    let mut commands = vec![
        Command::apply_map(&MapSpec::parse_file("customers.toml", &customers).unwrap()),
        logins::define(),
        define(dice.one_of(&[10, 50, 50, 1_000]), false),
        Command::apply_binding(&BindingFile::parse("policy.toml", &rules).unwrap()),
    ];
    commands.extend(dice.percent(50).then(|| Command::apply_binding(&binding)));
    commands
}

/// What the model is given for a row.
pub(crate) fn model_input(row: RowRef<'_>) -> Option<i64> {
    Some(integer(row, "amount")? + integer(row, "sales_count").unwrap_or(100))
}

/// Defines the map, with the added series or without.
pub(crate) fn define(deadline_ms: u32, has_added: bool) -> Command {
    let section = |first: &Series| {
        let is_here = |series: &&Series| {
            (series.entity, series.is_of_labels) == (first.entity, first.is_of_labels)
                && (has_added || !series.is_added)
        };
        let features: String = SERIES.iter().filter(is_here).map(Series::features).collect();
        let on = if first.is_of_labels { "on = 'is_fraud'" } else { "" };
        format!("[[context.windows]]\nentity = '{}'\n{on}\nfeatures = [{features}]\n", first.entity)
    };
    let sections: String = SERIES.iter().filter(|series| !series.is_added).map(section).collect();
    let logins = logins::lookup(has_added);
    let text = format!(
        "format = 1
        map = '{MAP}'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'amount', type = 'i64' }},
            {{ name = 'card', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'sent_us', type = 'i64' }},
            {{ name = 'merchant', type = 'i64' }},
            {{ name = 'merchant_weight', type = 'i64' }},
            {{ name = 'device', type = 'i64', nullable = true }},
            {{ name = 'device_weight', type = 'i64', nullable = true }},
            {{ name = 'customer_id', type = 'i64', nullable = true }},
            {{ name = 'is_fraud', type = 'bool', nullable = true, label = true }},
            {{ name = 'loss', type = 'i64', nullable = true, label = true }},
        ]
        scores = [{{ name = 'risk', type = 'f32' }}, {{ name = 'decision', type = 'str' }}]
        computed = [
            {{ name = 'fraud_rate', expr = '1.0 * frauds_count / nullif(sales_count, 0)' }},
            {{ name = 'excess', expr = 'amount - customer_amount' }},
        ]
        [rolling]
        entity = 'card'
        time = 'time'
        lateness = '10m'
        features = [{{ name = 'card_count', agg = 'count', over = '1h' }}]
        [context]
        deadline_ms = {deadline_ms}
        {sections}
        [[context.lookups]]
        name = 'customer'
        map = '{CUSTOMERS}'
        key = 'customer_id'
        columns = ['amount']
        {logins}"
    );
    Command::apply_map(&MapSpec::parse_file("purchases.toml", &text).unwrap())
}

/// Whether the map has got the added series.
pub(crate) fn has_added(map: &Map) -> bool {
    map.schema().unwrap().column("added_sales_sum").is_some()
}

/// Whether a row was loaded as history, and awaits its replay.
pub(crate) fn is_pending(row: RowRef<'_>) -> bool {
    value(row, "__context") == Scalar::Str("pending")
}

/// The value of a column; null if it is yet to be added.
pub(crate) fn value<'a>(row: RowRef<'a>, column: &str) -> Scalar<'a> {
    row.schema().column(column).map_or(Scalar::Null, |column| row.value(column))
}

/// The weight of a purchase for one of its entities; none for the card, and if the entity is null.
pub(crate) fn weight(row: RowRef<'_>, entity: &str) -> Option<i64> {
    match entity {
        "merchant" => integer(row, "merchant_weight"),
        "device" => integer(row, "device_weight"),
        _ => None,
    }
}

/// The times at which the label of a purchase has turned true and was taken back, in turn.
pub(crate) fn label_changes(row: RowRef<'_>) -> Vec<i64> {
    match value(row, "is_fraud_changes").as_str() {
        Some(text) => text.split(' ').map(|time| Timestamp::from_rfc3339(time).unwrap().0).collect(),
        None => Vec::from_iter(integer(row, "is_fraud_at")),
    }
}

/// The value of a column of whole numbers or of times; none if it is null.
pub(crate) fn integer(row: RowRef<'_>, column: &str) -> Option<i64> {
    match value(row, column) {
        Scalar::I64(number) | Scalar::Timestamp(Timestamp(number)) => Some(number),
        other => other.as_f64().map(|number| number as i64),
    }
}

//! The map of events that a source fills from the simulated origin, a table whose rows keep changing.
//!
//! Each served feature gets copies while a run goes on. A copy has the same definition under another name, so
//! a backfill must give it the value that was served.

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_catalog::{Command, Map};

use crate::{dice::Dice, grid, readings};

pub(crate) const MAP: &str = "orders";
/// The length of all windows.
pub(crate) const WINDOW_MS: i64 = 2_000;
pub(crate) const LATENESS_MS: i64 = 300;
/// The number of copies that each feature has at the end of a run.
pub(crate) const COPIES: usize = 3;

/// The features of the map's own entity, the card, with their aggregates.
pub(crate) const CARD_FEATURES: [(&str, &str); 3] =
    [("card_count", "'count'"), ("card_sum", "'sum', of = 'amount'"), ("card_last", "'last', of = 'amount'")];
/// The features of another entity, the merchant: over its orders, and over its labels.
pub(crate) const SALES_FEATURES: [(&str, &str); 2] =
    [("sales_count", "'count'"), ("sales_sum", "'sum', of = 'amount'")];
pub(crate) const FRAUD_FEATURES: [(&str, &str); 2] =
    [("frauds_count", "'count'"), ("frauds_sum", "'sum', of = 'amount'")];

/// The labels that the table has columns for.
pub(crate) const TABLE_LABELS: [&str; 3] = ["status", "is_fraud", "revision"];
/// The status that the source's `where` drops.
pub(crate) const DRAFT: &str = "draft";

/// The way in which the source learns of the table's changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// It reads whole transactions from the database.
    Postgres,
    /// It reads single changes from a topic, some of them twice.
    Debezium,
}

/// The choices of one run.
#[derive(Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) protocol: Protocol,
    /// Whether updates and deletes come with their whole old row, as with `REPLICA IDENTITY FULL`.
    pub(crate) discloses_old_rows: bool,
    /// Whether a delete sets the label `is_deleted`. If not, it is ignored.
    pub(crate) has_delete_label: bool,
    pub(crate) has_ttl: bool,
    /// Whether the origin waits for each transaction to take effect everywhere before it begins the next.
    /// Only then does the contract promise that a backfill reproduces the windows of other entities.
    pub(crate) has_one_writer: bool,
}

impl Setup {
    pub(crate) fn any(dice: &mut Dice) -> Self {
        Setup {
            protocol: dice.one_of(&[Protocol::Postgres, Protocol::Debezium]),
            discloses_old_rows: dice.percent(70),
            has_delete_label: dice.percent(40),
            has_ttl: dice.percent(35),
            has_one_writer: dice.percent(35),
        }
    }
}

/// The map, a model and rules that read it, and its connectors.
pub(crate) fn birth(setup: Setup) -> [Command; 4] {
    let upstream = match setup.protocol {
        Protocol::Postgres => "connection = 'database'\ntable = 'origin'",
        Protocol::Debezium => {
            "connection = 'broker'\ntopic = 'origin'\nenvelope = 'debezium'\norder = 'split'"
        }
    };
    let delete_label = if setup.has_delete_label { "delete_label = 'is_deleted'" } else { "" };
    let source = format!(
        "{upstream}
        start = 'latest'
        {delete_label}
        where = \"status <> '{DRAFT}'\"
        columns = {{ is_fraud_at = 'fraud_at' }}"
    );
    let rules = format!(
        "format = 1
        name = 'policy'
        map = '{MAP}'
        [decision]
        column = 'decision'
        rules = [{{ name = 'risky', when = 'amount > 700 or (frauds_count > 0) is true', then = 'decline' }}]
        otherwise = 'approve'
        fallback = 'review'"
    );
    [
        define(setup, 0),
        Command::apply_binding(&grid::binding(MAP, "store_unscored")),
        Command::apply_binding(&BindingFile::parse("policy.toml", &rules).unwrap()),
        Command::Apply(readings::connectors(MAP, true, &source)),
    ]
}

/// Defines the map with so many copies of each feature.
pub(crate) fn define(setup: Setup, copies: usize) -> Command {
    // Rows outlive the windows only a little, so that a backfill can compute some values, but not all.
    let ttl = if setup.has_ttl { "ttl = '5s'" } else { "" };
    let card_features = with_copies(&CARD_FEATURES, copies);
    let sales_features = with_copies(&SALES_FEATURES, copies);
    let fraud_features = with_copies(&FRAUD_FEATURES, copies);

    let text = format!(
        "format = 1
        map = '{MAP}'
        {ttl}
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'amount', type = 'i64' }},
            {{ name = 'card', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'merchant', type = 'i64' }},
            {{ name = 'status', type = 'str', nullable = true, label = true }},
            {{ name = 'is_fraud', type = 'bool', nullable = true, label = true }},
            {{ name = 'is_deleted', type = 'bool', nullable = true, label = true }},
            {{ name = 'revision', type = 'i64', nullable = true, label = true }},
        ]
        scores = [{{ name = 'risk', type = 'f32' }}, {{ name = 'decision', type = 'str' }}]
        [rolling]
        entity = 'card'
        time = 'time'
        lateness = '{LATENESS_MS}ms'
        features = [{card_features}]
        [context]
        deadline_ms = 200
        [[context.windows]]
        entity = 'merchant'
        features = [{sales_features}]
        [[context.windows]]
        entity = 'merchant'
        on = 'is_fraud'
        features = [{fraud_features}]"
    );
    Command::apply_map(&MapSpec::parse_file("orders.toml", &text).unwrap())
}

/// The entries of a list of features in a schema file.
fn with_copies(features: &[(&str, &str)], copies: usize) -> String {
    let mut entries = String::new();
    for copy in 0..=copies {
        // A condition, though always true, keeps every other copy from sharing the series of the served
        // feature.
        let condition = if copy % 2 == 1 { ", where = 'amount >= 0'" } else { "" };
        for (feature, aggregate) in features {
            let name = if copy == 0 { (*feature).to_owned() } else { copy_name(feature, copy) };
            entries +=
                &format!("{{ name = '{name}', agg = {aggregate}, over = '{WINDOW_MS}ms'{condition} }},");
        }
    }
    entries
}

/// The name of a feature's copy. Copies are numbered from 1.
pub(crate) fn copy_name(feature: &str, copy: usize) -> String {
    format!("{feature}_copy{copy}")
}

/// The number of copies that each feature of the map has.
pub(crate) fn copies(map: &Map) -> usize {
    let schema = map.schema().unwrap();
    (1..=COPIES).filter(|copy| schema.column(&copy_name(CARD_FEATURES[0].0, *copy)).is_some()).count()
}

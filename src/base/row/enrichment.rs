//! The checked definition of labels, context and computed columns: what the grid adds to a row beside its rolling features.

use serde::{Deserialize, Serialize};

use super::rolling_file::Feature;
use crate::types::SchemaId;

/// The most sections of a map's context, windows and lookups together, without retired ones.
pub const MAX_SECTIONS: usize = 16;
/// The default of `deadline_ms`.
pub const DEFAULT_DEADLINE_MS: u32 = 50;

/// The hint for an update that finds no row in a map with labels.
pub const LABEL_WITHOUT_ROW: &str = "a label without a row is not stored: write the row first, check its key and affinity, and \
                                     keep the map's `ttl` longer than the delay of its labels";

/// The labels, the context and the computed columns of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrichment {
    /// The columns whose values become known after the row was scored. No input of a model may read them.
    pub labels: Vec<String>,
    /// The longest wait of a write for its reads, and again for the delivery of its events, in milliseconds.
    pub deadline_ms: u32,
    /// The sections of the context, in the order in which they were added. Retired ones keep their places, because the index
    /// of a section names its histories.
    pub sections: Vec<Section>,
    /// The computed columns.
    pub computed: Vec<Computed>,
    /// Window features that were added after this schema await their backfill, and are null in new rows. Set by the catalog.
    pub ready: SchemaId,
}

/// One read of another partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Section {
    /// Aggregates over the events of another entity.
    Windows(Windows),
    /// Columns of a row of another map.
    Lookup(Lookup),
}

/// Aggregates over the events of an entity other than the key's affinity. Time, lateness and `keep` are those of the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Windows {
    /// The SQL expression of the entity. A row for which it is null is no event, and has null features.
    pub entity: String,
    /// The label whose turning true is the event; none if the event is the creation of the row.
    pub on: Option<String>,
    /// The features, as those of [`Rolling`](super::rolling_file::Rolling). The section is retired if all of them are.
    pub features: Vec<Feature>,
}

/// Columns of the row that another map has under a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// The name of the column that says whether the row was found, and the prefix of the others.
    pub name: String,
    /// The name of the other map.
    pub map: String,
    /// The SQL expression of the key. A row for which it is null has nulls.
    pub key: String,
    /// The columns of the other map that are copied.
    pub columns: Vec<String>,
    /// Whether the other map's rows never change, so that old rows may take their values.
    pub is_static: bool,
    /// Whether it is no longer read. Its columns stay.
    pub is_retired: bool,
}

/// A column whose value is an expression over other columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Computed {
    /// The name of the column.
    pub name: String,
    /// The SQL expression.
    pub expression: String,
    /// Whether it is no longer computed. Its column stays.
    pub is_retired: bool,
}

impl Default for Enrichment {
    fn default() -> Self {
        Enrichment {
            labels: Vec::new(),
            deadline_ms: DEFAULT_DEADLINE_MS,
            sections: Vec::new(),
            computed: Vec::new(),
            ready: SchemaId::default(),
        }
    }
}

impl Enrichment {
    /// Whether the map has never had a label, a section or a computed column.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.sections.is_empty() && self.computed.is_empty()
    }

    /// The sections that are not retired, with their indexes.
    pub fn active(&self) -> impl Iterator<Item = (usize, &Section)> {
        self.sections.iter().enumerate().filter(|(_, section)| !section.is_retired())
    }

    /// The lookups that are not retired.
    pub fn lookups(&self) -> impl Iterator<Item = &Lookup> {
        self.active().filter_map(|(_, section)| match section {
            Section::Lookup(lookup) => Some(lookup),
            Section::Windows(_) => None,
        })
    }
}

impl Section {
    /// Whether it is no longer read.
    pub fn is_retired(&self) -> bool {
        match self {
            Section::Windows(windows) => windows.features.iter().all(|feature| feature.is_retired),
            Section::Lookup(lookup) => lookup.is_retired,
        }
    }
}

impl Lookup {
    /// The name of the column that holds a copy of `column`.
    pub fn copy_of(&self, column: &str) -> String {
        format!("{}_{column}", self.name)
    }
}

/// The name of the column that holds the time at which a label of type `bool` became true.
pub fn label_time(label: &str) -> String {
    format!("{label}_at")
}

/// The value of the column [`CONTEXT`](super::CONTEXT): where the context of a row came from. It is null in a row that is older
/// than the context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContextStatus<'a> {
    /// All sections were read for the write.
    Served,
    /// These sections, separated by commas, could not be read in time, and their columns are null.
    Missed(&'a str),
    /// The row was loaded as history, and awaits the replay. It has no context and no scores.
    Pending,
    /// The replay has computed its windows.
    Replayed,
}

impl<'a> ContextStatus<'a> {
    /// Parses the value of the column.
    pub fn parse(text: &'a str) -> Option<Self> {
        match text {
            "served" => Some(ContextStatus::Served),
            "pending" => Some(ContextStatus::Pending),
            "replayed" => Some(ContextStatus::Replayed),
            _ => text.strip_prefix("missed:").map(ContextStatus::Missed),
        }
    }

    /// The value of the column.
    pub fn text(self) -> std::borrow::Cow<'static, str> {
        match self {
            ContextStatus::Served => "served".into(),
            ContextStatus::Missed(sections) => format!("missed:{sections}").into(),
            ContextStatus::Pending => "pending".into(),
            ContextStatus::Replayed => "replayed".into(),
        }
    }
}

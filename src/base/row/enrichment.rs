//! The checked definition of what the grid adds to a row beside its rolling features (aggregates over the
//! earlier events of the row's own entity, such as a card):
//!
//! - *labels*: columns whose values become known only after the row was scored, such as `is_fraud`;
//! - *context*: values that a write reads from other partitions. Each read is a [`Section`];
//! - *computed columns*: SQL expressions over the other columns of the row.
//!
//! A section or computed column that is removed from the definition is *retired*: its columns stay until they
//! are dropped. It is *revived* if it is added again.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, fmt};

use embergrid_types::{Error, Result, SchemaId, Timestamp, shown_name};
use serde::{Deserialize, Serialize};

use super::{
    Kind, LABELS_ADMITTED, LABELS_SENT, Schema, WindowsName,
    label::time_columns,
    rolling_file::{Feature, Rolling},
};

/// The most sections of a map's context, windows and lookups together, without retired ones.
pub const MAX_SECTIONS: usize = 16;
/// The default of `deadline_ms`.
pub const DEFAULT_DEADLINE_MS: u32 = 50;
/// The greatest `deadline_ms`.
pub const MAX_DEADLINE_MS: u32 = 600_000;
/// The most computed columns of a map, without retired ones.
pub const MAX_COMPUTED: usize = 128;
/// The longest time by which an event or a label may be ahead of partition time, in milliseconds.
pub const MAX_AHEAD_MS: i64 = 60_000;

/// The hint for an update that finds no row in a map with labels.
pub const LABEL_WITHOUT_ROW: &str = "a label without a row is not stored: write the row first, check its \
    key and affinity, and keep the map's `ttl` longer than the delay of its labels";

/// The hint for a key that has no row in the memory of a map with an archive.
pub fn recall_hint(map: &str) -> String {
    format!(
        "if the event has left memory, bring it back from the archive with `embergrid map recall {map} KEY`"
    )
}

/// The labels, the context and the computed columns of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrichment {
    /// The columns whose values become known after the row was scored. No input of a model may read them.
    pub labels: Vec<String>,
    /// The longest wait of a write for its reads, and again for the delivery of its events, in milliseconds.
    pub deadline_ms: u32,
    /// The sections of the context, in the order in which they were added. Retired ones keep their places,
    /// because the index of a section identifies its window states, the stored summaries of its entities'
    /// events.
    pub sections: Vec<Section>,
    /// The computed columns.
    pub computed: Vec<Computed>,
    /// Window features that were added after this schema version are null in new rows until their *backfill*,
    /// the job that computes them from the stored rows. Set by the catalog, the cluster's metadata.
    pub ready: SchemaId,
    /// For each window feature that was added after rows had expired, by name: the latest event time among
    /// those rows. The feature is missing while its window reaches back to that time. Set by the catalog.
    #[serde(default)]
    pub horizons: BTreeMap<String, Timestamp>,
}

/// One read of another partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Section {
    /// Aggregates over the events of another entity.
    Windows(Windows),
    /// Columns of a row of another map, or features of its windows.
    Lookup(Lookup),
    /// The place of a lookup whose columns were dropped. Reads that are in flight name a section by its
    /// index, so no other may take it.
    Dropped,
}

/// Aggregates over the events of an entity other than the key's affinity. Time, lateness and `keep` are those
/// of the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Windows {
    /// The SQL expression of the entity. A row for which it is null is no event.
    pub entity: String,
    /// The SQL expression of the entity whose windows a row reads; none if that is `entity`.
    pub read_by: Option<String>,
    /// The label whose turning true is the event; none if the event is the creation of the row.
    pub on: Option<String>,
    /// The features, as those of [`Rolling`]. The section is retired if all of them are.
    pub features: Vec<Feature>,
}

/// Columns of the row that another map has under a key, or features of the windows that it keeps for an
/// entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// The name of the column that says whether the row was found, and the prefix of the others.
    pub name: String,
    /// The name of the other map.
    pub map: String,
    /// The entity of the other map whose windows are read; none if a row is read.
    pub entity: Option<String>,
    /// The SQL expression of the key. A null key finds nothing.
    pub key: String,
    /// The columns of the other map that are copied.
    pub columns: Vec<String>,
    /// Whether the other map's rows never change, so that old rows may take their values.
    pub is_static: bool,
    /// Whether it is no longer read. Its columns stay.
    pub is_retired: bool,
    /// The schema version that last re-added this lookup or made it static.
    pub revived_at: Option<SchemaId>,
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
    /// The schema version that last re-added this column.
    pub revived_at: Option<SchemaId>,
}

impl Default for Enrichment {
    fn default() -> Self {
        Enrichment {
            labels: Vec::new(),
            deadline_ms: DEFAULT_DEADLINE_MS,
            sections: Vec::new(),
            computed: Vec::new(),
            ready: SchemaId::default(),
            horizons: BTreeMap::new(),
        }
    }
}

impl Enrichment {
    /// Whether the map has no label, no section and no computed column, not even a retired one.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.sections.is_empty() && self.computed.is_empty()
    }

    /// The sections that are not retired, with their indexes.
    pub fn active(&self) -> impl Iterator<Item = (usize, &Section)> {
        self.sections.iter().enumerate().filter(|(_, section)| !section.is_retired())
    }

    /// The lookups that are not retired.
    pub fn lookups(&self) -> impl Iterator<Item = &Lookup> {
        self.active().filter_map(|(_, section)| section.lookup())
    }

    /// Whether an active lookup covers `asked`: it has the same name, map, entity and key, copies at least
    /// the same columns, and is static if `asked` is.
    pub fn has_lookup(&self, asked: &Lookup) -> bool {
        self.lookups().any(|known| {
            (&known.name, &known.map, &known.key) == (&asked.name, &asked.map, &asked.key)
                && known.entity == asked.entity
                && (known.is_static || !asked.is_static)
                && asked.columns.iter().all(|column| known.columns.contains(column))
        })
    }

    /// The sections of windows that are not retired.
    pub fn windows(&self) -> impl Iterator<Item = &Windows> {
        self.active().filter_map(|(_, section)| section.windows())
    }

    /// The features of all sections, retired ones included.
    pub fn features(&self) -> impl Iterator<Item = &Feature> {
        self.sections.iter().filter_map(Section::windows).flat_map(|windows| &windows.features)
    }

    /// The computed columns that are not retired.
    pub fn active_computed(&self) -> impl Iterator<Item = &Computed> {
        self.computed.iter().filter(|column| !column.is_retired)
    }

    /// The schema version at which a column was last added or revived. After a revival, it may be later than
    /// the id of `schema`.
    pub fn level(&self, schema: &Schema) -> SchemaId {
        let features = self.features().map(|feature| feature.revived_at);
        let lookups = self.sections.iter().filter_map(Section::lookup).map(|lookup| lookup.revived_at);
        let computed = self.computed.iter().map(|column| column.revived_at);
        features.chain(lookups).chain(computed).flatten().fold(schema.id(), SchemaId::max)
    }

    /// Whether a window feature was added after [`ready`](Self::ready), and is not retired.
    pub fn awaits_backfill(&self, schema: &Schema) -> bool {
        self.windows().flat_map(Windows::active).any(|feature| feature.level(schema) > Some(self.ready))
    }

    /// The label whose value or times a column holds.
    pub fn label_of(&self, schema: &Schema, column: &str) -> Option<&str> {
        let is_bool = |label: &str| schema.named(label).is_some_and(|label| label.kind == Kind::Bool);
        let is_time =
            |label: &str| is_bool(label) && time_columns(label).iter().any(|(name, _)| name == column);
        self.labels.iter().map(String::as_str).find(|label| *label == column || is_time(label))
    }

    /// Rejects reading the column `at` of `schema` if it is a label or the time of one (protocol rule 66).
    pub fn check_not_label(&self, schema: &Schema, at: usize) -> Result<()> {
        let name = &schema.columns()[at].name;
        let what = match self.label_of(schema, name) {
            None if name == LABELS_SENT || name == LABELS_ADMITTED => {
                "a record of the row's labels".to_owned()
            }
            None => return Ok(()),
            Some(label) if label == name => "a label".to_owned(),
            Some(label) => format!("the time of the label `{label}`"),
        };

        let message = format!("the column `{name}` is {what}, which is not known when the row is scored");
        Err(Error::invalid(message).hint(
            "reading it would leak the future into training data; to count earlier labels, use `on` under \
             [[context.windows]]",
        ))
    }
}

impl Section {
    /// Its windows; none for a lookup.
    pub fn windows(&self) -> Option<&Windows> {
        match self {
            Section::Windows(windows) => Some(windows),
            Section::Lookup(_) | Section::Dropped => None,
        }
    }

    /// Its lookup; none for windows.
    pub fn lookup(&self) -> Option<&Lookup> {
        match self {
            Section::Lookup(lookup) => Some(lookup),
            Section::Windows(_) | Section::Dropped => None,
        }
    }

    /// Whether both define the same section of a map. Lookups are identified by their names.
    pub fn is_same_section(&self, other: &Section) -> bool {
        match (self, other) {
            (Section::Windows(own), Section::Windows(other)) => own.is_same_section(other),
            (Section::Lookup(own), Section::Lookup(other)) => own.name == other.name,
            _ => false,
        }
    }

    /// Whether it is no longer read.
    pub fn is_retired(&self) -> bool {
        match self {
            Section::Windows(windows) => windows.features.iter().all(|feature| feature.is_retired),
            Section::Lookup(lookup) => lookup.is_retired,
            Section::Dropped => true,
        }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Section::Windows(windows) => write!(f, "windows of `{}`", shown_name(&windows.entity)),
            Section::Lookup(lookup) => write!(f, "lookup `{}`", lookup.name),
            Section::Dropped => f.write_str("dropped lookup"),
        }
    }
}

impl fmt::Display for Computed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "computed column `{}`", self.name)
    }
}

impl Windows {
    /// The features that are computed.
    pub fn active(&self) -> impl Iterator<Item = &Feature> {
        self.features.iter().filter(|feature| !feature.is_retired)
    }

    /// The expressions that name its entities: `entity`, and `read_by` if there is one. Both name the same
    /// window states: the state that counts what an account has received is read when that account is the
    /// sender.
    pub fn entity_names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.entity.as_str()).chain(self.read_by.as_deref())
    }

    /// Whether both count the same events, and are read by the same key.
    pub fn is_same_section(&self, other: &Windows) -> bool {
        (&self.entity, &self.read_by, &self.on) == (&other.entity, &other.read_by, &other.on)
    }

    /// This section's features as a [`Rolling`], with the time column and the other settings of `own`, the
    /// map's own rolling features.
    pub fn rolling(&self, own: &Rolling) -> Rolling {
        Rolling { time: own.time.clone(), features: self.features.clone(), latest: None, ..*own }
    }
}

impl Lookup {
    /// The name of the windows that it reads; none if it reads a row.
    pub fn windows_name(&self) -> Option<WindowsName> {
        Some(WindowsName { map: self.map.clone(), entity: self.entity.clone()? })
    }

    /// The names of the columns that it fills: its own, then the copies.
    pub fn column_names(&self) -> impl Iterator<Item = String> + '_ {
        std::iter::once(self.name.clone()).chain(self.columns.iter().map(|column| self.copy_of(column)))
    }

    /// The name of the column that holds a copy of `column`.
    pub fn copy_of(&self, column: &str) -> String {
        format!("{}_{column}", self.name)
    }
}

/// Whether `time` is more than [`MAX_AHEAD_MS`] ahead of `now`, which clock skew does not explain.
pub fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time.0.saturating_sub(now.0) > MAX_AHEAD_MS
}

/// Checks a time for which a client asks for features. Unlike that of an event, a time in the future is never
/// taken as `now`: the features would be those of another time than the client has asked for.
///
/// # Errors
/// `invalid` for a time in the future, or before the year 1.
pub fn check_read_time(time: Timestamp, now: Timestamp) -> Result<()> {
    if is_future(time, now) {
        let message = format!("the requested time {time} is in the future: the cluster's clock says {now}");
        return Err(Error::invalid(message).hint("check its zone and unit, and ask only for times up to now"));
    }
    if !time.is_in_range() {
        return Err(Error::invalid(format!("the requested time {time} is before the year 1")));
    }
    Ok(())
}

/// The value of the column [`CONTEXT`](super::CONTEXT): where the context of a row came from. It is null in a
/// row that is older than the context.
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

    /// Whether the read of a section was missed.
    pub fn has_missed(self, section: &str) -> bool {
        // The name of a section of windows is an expression, which may have commas itself.
        matches!(self, ContextStatus::Missed(names) if format!(",{names},").contains(&format!(",{section},")))
    }

    /// The value of the column.
    #[inline]
    pub fn text(self) -> std::borrow::Cow<'static, str> {
        match self {
            ContextStatus::Served => "served".into(),
            ContextStatus::Missed(sections) => format!("missed:{sections}").into(),
            ContextStatus::Pending => "pending".into(),
            ContextStatus::Replayed => "replayed".into(),
        }
    }
}

//! One column of a schema: its name and type, its constraints, and whether clients or the grid fill it.
//!
//! The grid fills two kinds of columns. A *score* is written by a binding, which runs a model on the map's
//! rows. A *derived* column is computed before that, such as an aggregate over earlier rows.

use embergrid_types::SchemaId;
use serde::{Deserialize, Serialize};

use super::{BACKFILL, Kind, LABELS_SENT, PROVENANCE_PREFIX};

/// A named, typed column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    /// Its name, unique within the schema.
    pub name: String,
    /// The type of its values.
    pub kind: Kind,
    /// Whether it may be null.
    pub nullable: bool,
    /// The least value a client may write; only for numbers. NaN passes: whether it may be scored is the
    /// binding's decision.
    pub min: Option<f64>,
    /// The greatest value a client may write; only for numbers.
    pub max: Option<f64>,
    /// Whether it holds a score: nullable, null until scored, not writable by clients.
    pub is_score: bool,
    /// Whether the grid fills it before the row is scored: a rolling feature, context, a computed column, or
    /// a hidden one.
    pub is_derived: bool,
    /// Whether its value is the affinity of the row's key, the part that decides the row's partition.
    pub is_affinity: bool,
    /// Whether stored rows have its value. If not, only the models that score a write read it, and it is null
    /// afterwards.
    pub is_stored: bool,
    /// The schema that introduced it. Set by [`Schema`](super::Schema).
    pub(super) since: SchemaId,
}

impl Column {
    /// A column that must have a value.
    pub fn new(name: impl Into<String>, kind: Kind) -> Self {
        Column {
            name: name.into(),
            kind,
            nullable: false,
            min: None,
            max: None,
            is_score: false,
            is_derived: false,
            is_affinity: false,
            is_stored: true,
            since: SchemaId::default(),
        }
    }

    /// A column that a binding fills with the output of its model.
    pub fn score(name: impl Into<String>, kind: Kind) -> Self {
        Column { is_score: true, nullable: true, ..Column::new(name, kind) }
    }

    /// A column that the grid fills before the row is scored.
    pub fn derived(name: impl Into<String>, kind: Kind) -> Self {
        Column { is_derived: true, nullable: true, ..Column::new(name, kind) }
    }

    /// A column that brings a model a feature in a call that writes no row. Bytes are files such as photos,
    /// so they get the length that an unstored column allows.
    pub fn feature(name: impl Into<String>, kind: Kind) -> Self {
        let column = Column::new(name, kind).nullable();
        if kind == Kind::Bytes { column.unstored() } else { column }
    }

    /// Whether the grid fills it, and clients cannot.
    pub fn is_generated(&self) -> bool {
        self.is_score || self.is_derived
    }

    /// Whether it is the grid's bookkeeping, which exports, tables and JSON rows leave out.
    #[inline]
    pub fn is_internal(&self) -> bool {
        self.is_derived
            && (self.name == BACKFILL || self.name == LABELS_SENT || self.name.starts_with(PROVENANCE_PREFIX))
    }

    /// Lets it be null.
    #[must_use]
    pub fn nullable(mut self) -> Self {
        self.nullable = true;
        self
    }

    /// Keeps its value out of stored rows, which have null in its place.
    #[must_use]
    pub fn unstored(self) -> Self {
        Column { is_stored: false, nullable: true, ..self }
    }

    /// Bounds what clients may write, ends included.
    #[must_use]
    pub fn range(mut self, min: impl Into<Option<f64>>, max: impl Into<Option<f64>>) -> Self {
        self.min = min.into();
        self.max = max.into();
        self
    }

    /// The schema that introduced it.
    pub fn since(&self) -> SchemaId {
        self.since
    }

    /// Whether its name is reserved for the grid, as that of [`CREATED`](super::CREATED) is.
    pub fn is_hidden(&self) -> bool {
        self.name.starts_with("__")
    }

    /// Whether the range admits `value`; NaN passes.
    pub fn admits(&self, value: f64) -> bool {
        !(self.min.is_some_and(|min| value < min) || self.max.is_some_and(|max| value > max))
    }
}

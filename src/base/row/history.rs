//! The history of a schema: its versions, and every column that any of them has had.
//!
//! Stored rows are not rewritten when their map's definition changes. Each row carries the id of the version
//! that it was packed under, and a [`Schema`](super::Schema) derives the layout of every version from its
//! history. So a dropped column stays in the history, and a widened one remembers when it was widened.
//!
//! A column is identified by its name together with the version that added it. If a name is dropped and added
//! again, the history has two columns of that name, and older rows have no value for the second.

use embergrid_types::{Error, Result, SchemaId};
use serde::{Deserialize, Serialize};

use super::{Column, MAX_COLUMNS};

/// The most versions of a schema. A reader keeps a layout for each, and clients are sent all of them.
const MAX_VERSIONS: usize = 1024;
/// The most columns in a history, dropped ones included.
const MAX_COLUMNS_EVER: usize = 4 * MAX_COLUMNS;

/// The versions of a schema and their columns. This is the form in which a schema is serialized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The id of each version, oldest first.
    pub(super) ids: Vec<SchemaId>,
    /// The columns of all versions. Those of any one version are in the order of their indices there.
    pub(super) columns: Vec<Column>,
}

impl History {
    /// A history with one version.
    pub fn new(id: SchemaId, columns: Vec<Column>) -> Self {
        History { ids: vec![id], columns: columns.into_iter().map(|column| column.added_in(id)).collect() }
    }

    /// Appends the version `id`, which has these `columns` and drops those named in `dropped`.
    ///
    /// A column that stays must [admit all its stored values](Column::lost_by), and a new one must be
    /// nullable. A column that is both dropped and listed is a new one. The columns that stay keep their
    /// order among each other, however they are listed, because stored rows are laid out by it.
    ///
    /// # Errors
    /// `conflict` if the rows of earlier versions would not be valid under the new one, and `invalid` if the
    /// history grows too long.
    pub fn evolve(mut self, id: SchemaId, columns: Vec<Column>, dropped: &[String]) -> Result<Self> {
        if let Some(last) = self.ids.last()
            && id <= *last
        {
            return Err(Error::internal(format!("schema {id} cannot follow schema {last}")));
        }

        // Drop or update the present columns where they are.
        for old in self.columns.iter_mut().filter(|column| column.dropped_at.is_none()) {
            if dropped.contains(&old.name) {
                old.dropped_at = Some(id);
                continue;
            }

            let Some(new) = columns.iter().find(|new| new.name == old.name) else {
                return Err(Error::conflict(format!("the column `{}` is missing", old.name)));
            };
            if let Some(difference) = old.lost_by(new) {
                return Err(Error::conflict(format!("the column `{}` {difference}", old.name)));
            }
            let widened_at = if new.kind == old.kind { old.widened_at } else { Some(id) };
            *old = Column { since: old.since, widened_at, dropped_at: None, ..new.clone() };
        }

        // Merge the new columns in. Wherever the list has a column that stays, the history's next such column
        // is taken, together with the dropped ones before it.
        let mut earlier = self.columns.iter();
        let mut merged = Vec::with_capacity(self.columns.len());
        for column in columns {
            let stays = self.columns.iter().any(|old| old.dropped_at.is_none() && old.name == column.name);
            if stays {
                for old in earlier.by_ref() {
                    merged.push(old.clone());
                    if old.dropped_at.is_none() {
                        break;
                    }
                }
            } else if column.nullable {
                merged.push(column.added_in(id));
            } else {
                let message =
                    format!("the new column `{}` is not nullable: stored rows lack it", column.name);
                return Err(Error::conflict(message).hint("declare it with `nullable = true`"));
            }
        }
        merged.extend(earlier.cloned());

        self.ids.push(id);
        let history = History { ids: self.ids, columns: merged };
        history.check_length()?;
        Ok(history)
    }

    /// The ids of the versions, oldest first.
    pub fn ids(&self) -> &[SchemaId] {
        &self.ids
    }

    /// The columns of all versions, dropped ones included.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The columns of the version `id`, in the order of their indices there. Each has its latest definition;
    /// [`Column::kind_at`] gives its type in that version.
    pub fn columns_at(&self, id: SchemaId) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(move |column| column.exists_at(id))
    }

    /// The column that had this name in the version `id`.
    pub fn named_at(&self, name: &str, id: SchemaId) -> Option<&Column> {
        self.columns_at(id).find(|column| column.name == name)
    }

    /// The columns of the version `id` that a later one has dropped.
    pub fn dropped_since(&self, id: SchemaId) -> impl Iterator<Item = &Column> {
        self.columns_at(id).filter(|column| column.dropped_at.is_some())
    }

    /// The name of each column that was ever dropped.
    pub fn dropped(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().filter(|column| column.dropped_at.is_some()).map(|column| column.name.as_str())
    }

    /// Whether a column of this name was ever dropped.
    pub fn has_dropped(&self, name: &str) -> bool {
        self.dropped().any(|dropped| dropped == name)
    }

    /// The place of a column among all that were ever added. Unlike its index and its slot, it never changes.
    pub fn ordinal(&self, column: &Column) -> usize {
        let older = self.columns.iter().filter(|other| other.since < column.since).count();
        let same_version = self.columns.iter().filter(|other| other.since == column.since);
        older + same_version.take_while(|other| other.name != column.name).count()
    }

    /// Checks the invariants of a history that may have been deserialized. Returns its last id.
    pub(super) fn check(&self) -> Result<SchemaId> {
        self.check_length()?;

        let Some(last) = self.ids.last() else { return Err(Error::invalid("the schema has no version")) };
        if !self.ids.is_sorted_by(|earlier, later| earlier < later) {
            return Err(Error::invalid("the versions of the schema are out of order"));
        }

        let is_version = |id: SchemaId| self.ids.binary_search(&id).is_ok();
        for column in &self.columns {
            if !is_version(column.since) || !column.dropped_at.is_none_or(is_version) {
                return Err(Error::invalid(format!("the column `{}` belongs to no schema", column.name)));
            }
        }
        Ok(*last)
    }

    fn check_length(&self) -> Result<()> {
        let message = if self.ids.len() > MAX_VERSIONS {
            format!("the columns of a map may be changed {} times", MAX_VERSIONS - 1)
        } else if self.columns.len() > MAX_COLUMNS_EVER {
            format!("a map may have {MAX_COLUMNS_EVER} columns, dropped ones included")
        } else {
            return Ok(());
        };
        Err(Error::invalid(message).hint("load its rows into a new map"))
    }
}

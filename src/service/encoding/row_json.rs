//! The JSON form of rows, scores and lineage, shared by HTTP and the command line.
//!
//! A *binding* ties a model to a map, and stores the model's results in each row as *scores*. A row's
//! *lineage* says which binding and model version each score comes from.
//!
//! Each type borrows from its source and is serialized straight from the packed row. The source is a
//! [`Record`] on a node (`of_record`), or a [`Row`] that the SDK has received (`of_row`). The doc comments of
//! the types are in the OpenAPI description.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use embergrid_base::row::{RowRef, Scalar};
use embergrid_client::{self as client, Put, Row};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use embergrid_types::{Error, Key, KeyRef, PartitionId, RemovalCause, Result, RowVersion};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use serde_json::{Value, value::RawValue};

use super::rows::{names, score_values};

/// An object with `key`, `affinity` if the key has one, and the members of `T`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Keyed{T}", description = "")]
pub struct Keyed<'a, T> {
    key: KeyRef<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    affinity: Option<Cow<'a, str>>,
    #[serde(flatten)]
    members: T,
}

/// Puts a key in front of `members`, which must serialize as an object.
pub fn keyed<T>(key: &Key, members: T) -> Keyed<'_, T> {
    Keyed { key: key.payload(), affinity: key.affinity().map(String::from_utf8_lossy), members }
}

/// The value of a row.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Row")]
pub enum Contents<'a> {
    /// Columns by name, in schema order. One that a write leaves out is null.
    Columns(#[schemars(with = "Members<'a>")] RowRef<'a>),
    /// Some columns, as an object in the given order.
    #[schemars(skip)]
    Selected(Members<'a>),
    /// The bytes of a plain map, as a base64 string.
    Plain(#[schemars(with = "String")] Scalar<'a>),
}

/// Named values, serialized as an object in this order.
#[derive(JsonSchema)]
#[schemars(with = "BTreeMap<String, Scalar<'a>>", inline, description = "")]
pub struct Members<'a>(pub Vec<(&'a str, Scalar<'a>)>);

impl Serialize for Members<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

/// Decodes the value of a plain map. Fails unless it is a base64 string.
pub fn plain_value(json: &Value) -> Result<Vec<u8>> {
    let reject =
        |message: String| Error::invalid(message).hint("a plain map's value is a JSON string of base64");
    let text = json.as_str().ok_or_else(|| reject("the value is not a string".to_owned()))?;
    STANDARD.decode(text).map_err(|error| reject(format!("the value is not base64: {error}")))
}

/// A stored row with its version and the lineage of its scores.
#[derive(Serialize, JsonSchema)]
pub struct Stored<'a> {
    version: RowVersion,
    /// The row's value.
    pub row: Contents<'a>,
    lineage: Vec<Lineage<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unscored: Vec<Unscored<'a>>,
    /// The columns that keep their stored values, because the row's labels outdate or contradict the write.
    /// It needs the grant `read`.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ignored: &'a [String],
}

impl<'a> Stored<'a> {
    /// Fails if the record was not packed by a schema of `map`.
    pub fn of_record(map: &'a MapView, record: &'a Record) -> Result<Self> {
        let row = match map.map.schema() {
            Some(schema) => Contents::Columns(RowRef::trusted(schema, record.value())?),
            None => Contents::Plain(Scalar::Bytes(record.value())),
        };

        let version = record.row_version();
        let lineage = record.lineage().map(|from| {
            let (binding, model) = names(map, from.binding);
            let row_version = from.kept_from.unwrap_or(version);
            Lineage {
                binding,
                model,
                model_version: from.model_version,
                revision: from.revision,
                row_version,
            }
        });
        Ok(Stored {
            version,
            row,
            lineage: lineage.collect(),
            unscored: Unscored::of_record(map, record),
            ignored: &[],
        })
    }

    /// The row that an update has stored. Fails as [`Self::of_record`] does.
    pub fn of_update(map: &'a MapView, outcome: &'a Outcome) -> Result<Self> {
        let record = outcome.record.as_ref().ok_or_else(|| Error::internal("the update returned no row"))?;
        Ok(Stored { ignored: outcome.ignored(), ..Stored::of_record(map, record)? })
    }

    /// Fails if the row is malformed.
    pub fn of_row(stored: &'a Row) -> Result<Self> {
        let row = if stored.is_plain() {
            Contents::Plain(Scalar::Bytes(stored.bytes()))
        } else {
            Contents::Columns(stored.columns()?)
        };
        let lineage = stored.lineage.iter().map(|from| Lineage {
            binding: Cow::Borrowed(&from.binding.name),
            model: &from.binding.model,
            model_version: from.model_version,
            revision: from.revision,
            row_version: from.row_version,
        });
        let unscored = stored.unscored.iter().map(Unscored::from).collect();
        Ok(Stored {
            version: stored.version,
            row,
            lineage: lineage.collect(),
            unscored,
            ignored: &stored.ignored,
        })
    }
}

/// The row before a write, with the lineage of its scores. `old` is null if there was none.
#[derive(Default, Serialize, JsonSchema)]
pub struct Old<'a> {
    old: Option<Contents<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_lineage: Vec<Lineage<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_unscored: Vec<Unscored<'a>>,
}

impl<'a> Old<'a> {
    /// Fails as [`Stored::of_record`] does.
    pub fn of_record(map: &'a MapView, record: Option<&'a Record>) -> Result<Self> {
        record.map_or_else(|| Ok(Old::default()), |record| Stored::of_record(map, record).map(Old::new))
    }

    /// Fails as [`Stored::of_row`] does.
    pub fn of_row(row: Option<&'a Row>) -> Result<Self> {
        row.map_or_else(|| Ok(Old::default()), |row| Stored::of_row(row).map(Old::new))
    }

    fn new(stored: Stored<'a>) -> Self {
        Old { old: Some(stored.row), old_lineage: stored.lineage, old_unscored: stored.unscored }
    }
}

/// The result of a write that was applied or queued.
#[derive(Serialize, JsonSchema)]
pub struct Written<'a> {
    version: Option<RowVersion>,
    scores: Vec<Score<'a>>,
    /// The outcomes and rules of the row's decisions, by column. Rules need the grant `read`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    decisions: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unscored: Vec<Unscored<'a>>,
    /// Present if the update is not applied yet, but queued until its row has been recalled from the archive.
    /// `version` is then null.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    queued: bool,
    /// Present if the row came too late to get rolling features, now or at its first write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    too_late: bool,
    /// Present if the event was stored already. It keeps its features, scores and decisions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    overwrote: bool,
    /// The columns that a row of history has corrected after a window counted them. It needs the grant
    /// `read`.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    uncounted: &'a [String],
    /// The columns that keep their stored values, because the row's labels outdate or contradict the write.
    /// It needs the grant `read`.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ignored: &'a [String],
    /// Present if this repeat with an idempotency key lacks the previous row, which was too long to keep, or
    /// was purged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    old_omitted: bool,
    /// Present if a section of the row's context could not be read; `__context` names it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    missed: bool,
}

impl<'a> Written<'a> {
    /// Fails as [`Stored::of_record`] does.
    pub fn of_outcome(map: &'a MapView, outcome: &'a Outcome) -> Result<Self> {
        let (scores, unscored) = match &outcome.record {
            Some(record) => (Score::of_record(map, record)?, Unscored::of_record(map, record)),
            None => (Vec::new(), Vec::new()),
        };
        let Outcome { version, too_late, overwrote, old_omitted, .. } = *outcome;
        let decisions = outcome.record.iter().flat_map(|record| map.decisions(record)).collect();
        Ok(Written {
            version,
            scores,
            decisions,
            unscored,
            queued: outcome.queued,
            too_late,
            overwrote,
            uncounted: outcome.uncounted(),
            ignored: outcome.ignored(),
            old_omitted,
            missed: map.missed_read(outcome),
        })
    }

    /// The result of a put through the SDK.
    pub fn of_put(put: &'a Put) -> Self {
        Written {
            version: Some(put.version),
            scores: put.scores.iter().map(Score::from).collect(),
            decisions: put.decisions.iter().map(|(column, value)| (&**column, &**value)).collect(),
            unscored: put.unscored.iter().map(Unscored::from).collect(),
            queued: put.queued,
            too_late: put.too_late,
            overwrote: put.overwrote,
            uncounted: &put.uncounted,
            ignored: &put.ignored,
            old_omitted: false,
            missed: put.missed,
        }
    }
}

/// The result of a put, and the row that it replaced.
#[derive(Serialize, JsonSchema)]
pub struct Replaced<'a> {
    /// The version and the scores of the new row.
    #[serde(flatten)]
    pub written: Written<'a>,
    /// The previous row, if it was asked for.
    #[serde(flatten)]
    pub old: Option<Old<'a>>,
}

/// The result of a removal.
#[derive(Serialize, JsonSchema)]
pub struct Removed<'a> {
    /// Whether there was a row. A user without the grant `read` cannot tell that from `old`.
    pub removed: bool,
    /// That row.
    #[serde(flatten)]
    pub old: Old<'a>,
}

/// The result of an entry processor. `version` is null if there is no row now.
#[derive(Serialize, JsonSchema)]
pub struct Invoked<'a> {
    /// The value that the processor has returned.
    #[schemars(with = "Value")]
    value: &'a RawValue,
    /// Whether it has written or removed the row.
    changed: bool,
    #[serde(flatten)]
    written: Written<'a>,
}

impl<'a> Invoked<'a> {
    /// Fails as [`Stored::of_record`] does.
    pub fn of_outcome(map: &'a MapView, outcome: &'a Outcome) -> Result<Self> {
        let value = serde_json::from_str(outcome.value_json())
            .map_err(|error| Error::internal(format!("the value is not JSON: {error}")))?;
        Ok(Invoked { value, changed: outcome.applied, written: Written::of_outcome(map, outcome)? })
    }

    /// The result of a call through the SDK.
    pub fn of_call(invoked: &'a client::Invoked) -> Result<Self> {
        let version = Some(invoked.write.version).filter(|version| version.0 > 0);
        let written = Written { version, ..Written::of_put(&invoked.write) };
        Ok(Invoked { value: invoked.value()?, changed: invoked.write.applied, written })
    }
}

/// A change of one row, as a subscription reports it.
#[derive(Serialize, JsonSchema)]
pub struct Change<'a> {
    partition: PartitionId,
    version: RowVersion,
    row: Option<Contents<'a>>,
    lineage: Vec<Lineage<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unscored: Vec<Unscored<'a>>,
    #[serde(flatten)]
    old: Old<'a>,
    /// Only in a `removed` event, if the grid has removed the row by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<RemovalCause>,
}

impl<'a> Change<'a> {
    /// `new` is `None` if the row was removed.
    pub fn new(
        partition: PartitionId,
        version: RowVersion,
        new: Option<Stored<'a>>,
        old: Old<'a>,
        cause: Option<RemovalCause>,
    ) -> Self {
        let (row, lineage, unscored) =
            new.map(|new| (Some(new.row), new.lineage, new.unscored)).unwrap_or_default();
        Change { partition, version, row, lineage, unscored, old, cause }
    }
}

/// The model version and the row version from which a binding computed its stored scores.
#[derive(Serialize, JsonSchema)]
struct Lineage<'a> {
    binding: Cow<'a, str>,
    model: &'a str,
    /// 0 if the model has rejected the row.
    model_version: u32,
    /// The revision of the binding; 0 with a rejection.
    revision: u32,
    row_version: RowVersion,
}

/// The score columns of one binding; none if the binding was deleted.
#[derive(Serialize, JsonSchema)]
struct Score<'a> {
    binding: Cow<'a, str>,
    model: &'a str,
    model_version: u32,
    values: Members<'a>,
}

impl<'a> Score<'a> {
    fn of_record(map: &'a MapView, record: &'a Record) -> Result<Vec<Self>> {
        let Some(schema) = map.map.schema() else { return Ok(Vec::new()) };
        let row = RowRef::trusted(schema, record.value())?;
        let scores = record.lineage().map(|from| {
            let (binding, model) = names(map, from.binding);
            let values = Members(score_values(schema, row, map, from.binding).collect());
            Score { binding, model, model_version: from.model_version, values }
        });
        Ok(scores.collect())
    }
}

impl<'a> From<&'a client::Score> for Score<'a> {
    fn from(score: &'a client::Score) -> Self {
        Score {
            binding: Cow::Borrowed(&score.binding.name),
            model: &score.binding.model,
            model_version: score.model_version,
            values: Members(score.values().collect()),
        }
    }
}

/// A binding whose scores are null, and the cause.
#[derive(Serialize, JsonSchema)]
struct Unscored<'a> {
    binding: &'a str,
    columns: Vec<&'a str>,
    /// `pending`, `rejected`, `before_binding` or `awaiting_backfill`.
    cause: &'static str,
    reason: &'a str,
}

impl<'a> Unscored<'a> {
    fn of_record(map: &'a MapView, record: &'a Record) -> Vec<Self> {
        let unscored = map.unscored(record).map(|unscored| Unscored {
            binding: &unscored.binding.name,
            columns: map.null_columns(unscored.binding, record).collect(),
            cause: unscored.cause.name(),
            reason: unscored.cause.reason(),
        });
        unscored.collect()
    }
}

impl<'a> From<&'a client::Unscored> for Unscored<'a> {
    fn from(unscored: &'a client::Unscored) -> Self {
        Unscored {
            binding: &unscored.binding,
            columns: unscored.columns.iter().map(String::as_str).collect(),
            cause: unscored.cause.name(),
            reason: &unscored.reason,
        }
    }
}

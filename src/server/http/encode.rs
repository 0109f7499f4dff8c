//! Rows, scores and lineage as JSON, in the form of the commands `map put` and `map get`. They are written straight from
//! the packed row.

use std::{borrow::Cow, future::ready};

use axum::{
    body::Body,
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use futures_util::{Stream, StreamExt, TryStreamExt, stream::once};
use serde::{Serialize, Serializer, ser::Error as _};

use embergrid_base::{
    row::{RowRef, Scalar, scalar_to_json},
    types::{BindingId, Error, Key, KeyRef, Result, RowVersion},
};
use embergrid_core::{
    partition::MapView,
    store::{Lineage, Record},
};
use embergrid_service::{
    Caller,
    rows::{names, score_values},
    stream,
};

/// Room for the answer about a row of the usual size.
const ANSWER_BYTES: usize = 1 << 10;

type Serialized<S> = std::result::Result<<S as Serializer>::Ok, <S as Serializer>::Error>;

/// A response of JSON.
pub(super) fn respond(answer: &impl Serialize) -> Result<Response> {
    let mut text = Vec::with_capacity(ANSWER_BYTES);
    write(&mut text, answer).map(|()| response(text.into()))
}

pub(super) fn response(json: Body) -> Response {
    let mut response = Response::new(json);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(super) fn write(text: &mut Vec<u8>, value: &impl Serialize) -> Result<()> {
    serde_json::to_writer(text, value)
        .map_err(|error| Error::internal(format!("the answer cannot be written: {error}")))
}

/// Consecutive elements of a JSON array, each after a comma.
#[derive(Default)]
pub(super) struct Page(Vec<u8>);

impl Page {
    pub(super) fn push(&mut self, element: &impl Serialize) -> Result<()> {
        let before = self.0.len();
        self.0.push(b',');
        write(&mut self.0, element).inspect_err(|_| self.0.truncate(before))
    }

    /// Its length in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Its text at the beginning of an array.
    pub(super) fn as_first(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }
}

/// Streams `{"rows": [..]}` from pages that are not empty. An error in the first is the response. A later one breaks the
/// transfer off, so that a part does not pass for the whole.
pub(super) async fn stream_rows(
    pages: impl Stream<Item = Result<Page>> + Send + 'static,
    caller: Caller,
) -> Result<Response> {
    let mut pages = stream::until(pages, caller.ended()).fuse();
    let head = [br#"{"rows":["#, pages.try_next().await?.unwrap_or_default().as_first()].concat();
    let text =
        once(ready(Ok(head))).chain(pages.map_ok(|page| page.0)).chain(once(ready(Ok(b"]}".to_vec()))));
    Ok(response(Body::from_stream(text)))
}

/// An answer about a row: its key, its affinity if it has one, and the members of `T`.
#[derive(Serialize)]
pub(super) struct Keyed<'a, T> {
    key: KeyRef<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    affinity: Option<Cow<'a, str>>,
    #[serde(flatten)]
    members: T,
}

pub(super) fn keyed<T>(key: &Key, members: T) -> Keyed<'_, T> {
    Keyed { key: key.payload(), affinity: key.affinity().map(String::from_utf8_lossy), members }
}

/// One value.
pub(super) struct Cell<'a>(pub(super) Scalar<'a>);

impl Serialize for Cell<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Serialized<S> {
        match self.0 {
            Scalar::F32(number) if number.is_finite() => serializer.serialize_f32(number),
            Scalar::Str(text) => serializer.serialize_str(text),
            Scalar::Vector(vector) => serializer.collect_seq(vector.iter().map(Scalar::F32).map(Cell)),
            other => scalar_to_json(other).serialize(serializer),
        }
    }
}

/// A stored row as an object; the bytes of a plain map as base64.
#[derive(Clone, Copy)]
pub(super) struct Row<'a>(pub(super) &'a MapView, pub(super) &'a Record);

impl<'a> Row<'a> {
    pub(super) fn optional(map: &'a MapView, record: Option<&'a Record>) -> Option<Self> {
        record.map(|record| Row(map, record))
    }

    /// The row with its version and lineage.
    pub(super) fn stored(self) -> Stored<'a> {
        Stored {
            version: self.1.row_version(),
            row: self,
            lineage: self.lineage(),
            unscored: self.unscored(),
        }
    }

    /// The origin of the scores in the row.
    pub(super) fn lineage(self) -> Vec<Score<'a>> {
        self.by_binding(|from| Scored::RowVersion(from.kept_from.unwrap_or(self.1.row_version())))
    }

    /// Why scores of the row are null.
    pub(super) fn unscored(self) -> Vec<Unscored<'a>> {
        let Row(map, record) = self;
        let unscored = map.unscored(record).map(|unscored| Unscored {
            binding: &unscored.binding.name,
            columns: map.null_columns(unscored.binding, record).collect(),
            cause: unscored.cause.name(),
            reason: unscored.cause.reason(),
        });
        unscored.collect()
    }

    /// The scores in the row.
    pub(super) fn scores(self) -> Vec<Score<'a>> {
        self.by_binding(|from| Scored::Values(Values(self, from.binding)))
    }

    fn by_binding(self, scored: impl Fn(Lineage<'a>) -> Scored<'a>) -> Vec<Score<'a>> {
        let scores = self.1.lineage().map(|from| {
            let (binding, model) = names(self.0, from.binding);
            Score { binding, model, model_version: from.model_version, scored: scored(from) }
        });
        scores.collect()
    }
}

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Serialized<S> {
        let Row(map, record) = self;
        let Some(schema) = map.map.schema() else {
            return Cell(Scalar::Bytes(record.value())).serialize(serializer);
        };
        let row = RowRef::trusted(schema, record.value()).map_err(S::Error::custom)?;
        serializer.collect_map(schema.columns().iter().map(|column| &column.name).zip(row.values().map(Cell)))
    }
}

#[derive(Serialize)]
pub(super) struct Stored<'a> {
    version: RowVersion,
    row: Row<'a>,
    lineage: Vec<Score<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unscored: Vec<Unscored<'a>>,
}

/// The row before a change, if there was one, with the origin of its scores.
#[derive(Serialize)]
pub(super) struct Old<'a> {
    old: Option<Row<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_lineage: Vec<Score<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    old_unscored: Vec<Unscored<'a>>,
}

impl<'a> Old<'a> {
    pub(super) fn new(map: &'a MapView, record: Option<&'a Record>) -> Self {
        let old = Row::optional(map, record);
        Old {
            old,
            old_lineage: old.map(Row::lineage).unwrap_or_default(),
            old_unscored: old.map(Row::unscored).unwrap_or_default(),
        }
    }
}

/// A binding whose scores are null, and why.
#[derive(Serialize)]
pub(super) struct Unscored<'a> {
    binding: &'a str,
    columns: Vec<&'a str>,
    cause: &'static str,
    reason: &'a str,
}

/// A binding and the model version with which it scored a row.
#[derive(Serialize)]
pub(super) struct Score<'a> {
    binding: String,
    model: String,
    model_version: u32,
    #[serde(flatten)]
    scored: Scored<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Scored<'a> {
    Values(Values<'a>),
    RowVersion(RowVersion),
}

/// The score columns of a binding; none if it was deleted.
struct Values<'a>(Row<'a>, BindingId);

impl Serialize for Values<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Serialized<S> {
        let Values(Row(map, record), id) = *self;
        let schema = map.map.schema().ok_or_else(|| S::Error::custom("a plain map has no scores"))?;
        let row = RowRef::trusted(schema, record.value()).map_err(S::Error::custom)?;
        let values = score_values(schema, row, map, id);
        serializer.collect_map(values.map(|(name, value)| (name, Cell(value))))
    }
}

//! The two ends of the call `RetrieveFeatures`: [`Pairs`] are cut into requests of bounded size, and
//! [`Retrieved`] puts the values of the replies back into the order of the pairs.

use std::ops::{AddAssign, Range};

use embergrid_base::row::{Column, Kind, Scalar, format_entity, from_values, tuple};
use embergrid_types::{Error, Result, Timestamp};
use serde::de::DeserializeOwned;

use super::{MAX_FRAME_BYTES, column, v1};

/// The size at which a request is full. Each request costs a scan of the map, so they are large.
const PART_BYTES: usize = MAX_FRAME_BYTES / 2;
/// The encoded size of a pair, at most, apart from the text of its entity.
const PAIR_BYTES: usize = 13;
/// A 64-bit float holds every integer below this magnitude.
const EXACT_F64: f64 = (1_u64 << 53) as f64;

/// Entities, each with a time at which its features are wanted.
///
/// Collect them from an iterator of `(entity, time)`, or [`push`](Self::push) the cells of a table.
#[derive(Clone, Debug, Default)]
pub struct Pairs {
    len: usize,
    /// The pairs without a null.
    known: Vec<Pair>,
    /// Whether an entity was given as bytes.
    has_bytes: bool,
}

#[derive(Clone, Debug)]
struct Pair {
    /// The index of this pair among all pairs.
    index: usize,
    entity: String,
    time: Timestamp,
}

/// Some pairs, and the request for their features.
#[derive(Debug)]
pub struct RetrievalPart {
    /// The index that each pair of the request has among all pairs.
    pub indices: Vec<usize>,
    /// The request.
    pub request: v1::RetrieveFeaturesRequest,
}

impl Pairs {
    /// Adds a pair. If its entity or its time is null, so are all its features.
    ///
    /// # Errors
    /// `invalid` unless the entity is a text, bytes or an integer. A float may stand for an integer that it
    /// holds exactly, because data frames turn integers into floats when one of them is null.
    pub fn push(&mut self, entity: Scalar<'_>, time: Option<Timestamp>) -> Result<()> {
        let entity = match entity {
            Scalar::Null => None,
            Scalar::Str(text) => Some(text.to_owned()),
            Scalar::I32(number) => Some(number.to_string()),
            Scalar::I64(number) => Some(number.to_string()),
            Scalar::F64(number) if number.fract() == 0.0 && number.abs() < EXACT_F64 => {
                Some((number as i64).to_string())
            }
            Scalar::Bytes(bytes) => {
                self.has_bytes = true;
                Some(format_entity(Kind::Bytes, bytes))
            }
            other => {
                return Err(Error::invalid(format!("{other} is not an entity"))
                    .hint("give a string, an integer or bytes"));
            }
        };

        if let (Some(entity), Some(time)) = (entity, time) {
            self.known.push(Pair { index: self.len, entity, time });
        }
        self.len += 1;
        Ok(())
    }

    /// The number of pairs.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no pair.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Cuts the pairs into requests like `template`, at least one. Also returns the empty result, to which
    /// their replies must be [added](Retrieved::add).
    pub fn into_parts(mut self, template: &v1::RetrieveFeaturesRequest) -> (Vec<RetrievalPart>, Retrieved) {
        // With the pairs of an entity in one request, its events are transferred and folded only once.
        let size = |pair: &Pair| PAIR_BYTES + pair.entity.len();
        if self.known.iter().map(size).sum::<usize>() > PART_BYTES {
            self.known.sort_unstable_by(|one, other| one.entity.cmp(&other.entity));
        }

        let empty_part = || RetrievalPart { indices: Vec::new(), request: template.clone() };
        let mut parts = Vec::new();
        let mut part = empty_part();
        let mut bytes = 0;
        for pair in self.known {
            if bytes >= PART_BYTES {
                parts.push(std::mem::replace(&mut part, empty_part()));
                bytes = 0;
            }
            bytes += size(&pair);
            part.indices.push(pair.index);
            part.request.entities.push(pair.entity);
            part.request.times_ms.push(pair.time.0);
        }
        parts.push(part);

        let result = Retrieved {
            entity: Column::new("", Kind::Str),
            time_column: String::new(),
            columns: Vec::new(),
            values: Vec::new(),
            rows: vec![0..0; self.len],
            caveats: Caveats::default(),
            has_bytes: self.has_bytes,
        };
        (parts, result)
    }
}

impl<E: ToString> FromIterator<(E, Timestamp)> for Pairs {
    fn from_iter<I: IntoIterator<Item = (E, Timestamp)>>(pairs: I) -> Self {
        let mut known = Vec::new();
        for (index, (entity, time)) in pairs.into_iter().enumerate() {
            known.push(Pair { index, entity: entity.to_string(), time });
        }
        Pairs { len: known.len(), known, has_bytes: false }
    }
}

/// The features of [`Pairs`]: one row for each, in their order.
#[derive(Clone, Debug)]
pub struct Retrieved {
    entity: Column,
    time_column: String,
    columns: Vec<Column>,
    /// The rows as tuples, in the order in which they have arrived.
    values: Vec<u8>,
    /// The place of each pair's row in `values`. It is empty for a pair with a null.
    rows: Vec<Range<usize>>,
    caveats: Caveats,
    has_bytes: bool,
}

impl Retrieved {
    /// Adds a reply to the request of a part, whose pairs have these [`indices`](RetrievalPart::indices).
    ///
    /// # Errors
    /// `conflict` if the features have changed since the last part, `invalid` if the pairs have bytes for an
    /// entity of another type, and `internal` if the reply is malformed.
    pub fn add(&mut self, indices: &[usize], reply: &v1::RetrieveFeaturesReply) -> Result<()> {
        if let Some(entity) = &reply.entity {
            self.describe(column(entity)?, reply)?;
        }

        let mut rest = &reply.values[..];
        for pair in &reply.pairs {
            let row = rest;
            for _ in &self.columns {
                tuple::take(&mut rest)?;
            }

            let start = self.values.len();
            self.values.extend_from_slice(&row[..row.len() - rest.len()]);
            let index =
                indices.get(*pair as usize).ok_or_else(|| Error::internal("a reply names no pair"))?;
            self.rows[*index] = start..self.values.len();
        }
        self.caveats += Caveats { incomplete: reply.incomplete.into(), delayed: reply.delayed.into() };
        Ok(())
    }

    /// Takes the description of the result from the first reply of a part.
    fn describe(&mut self, entity: Column, reply: &v1::RetrieveFeaturesReply) -> Result<()> {
        // Bytes travel as base64, which would pass for the text of an unknown entity.
        if self.has_bytes && entity.kind != Kind::Bytes {
            return Err(Error::invalid(format!(
                "`{}` is {}, but the entities are bytes",
                entity.name, entity.kind
            ))
            .hint("convert them first"));
        }

        let columns = reply.columns.iter().map(column).collect::<Result<Vec<_>>>()?;
        if !self.columns.is_empty() && self.columns != columns {
            return Err(Error::conflict("the features of the map have changed meanwhile").hint("try again"));
        }
        self.entity = entity;
        self.time_column.clone_from(&reply.time_column);
        self.columns = columns;
        Ok(())
    }

    /// The names and types of the features. All are nullable.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The name and the type of the entity in the map.
    pub fn entity(&self) -> &Column {
        &self.entity
    }

    /// The name of the map's column of event times.
    pub fn time_column(&self) -> &str {
        &self.time_column
    }

    /// The number of pairs.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no pair.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Iterates over the values of each pair. A missing value is null.
    pub fn rows(&self) -> impl Iterator<Item = Vec<Scalar<'_>>> {
        self.rows.iter().map(|range| {
            // `add` has checked the values, so only a pair without a row gets the nulls.
            let mut values = tuple::values(&self.values[range.clone()]).unwrap_or_default();
            values.resize(self.columns.len(), Scalar::Null);
            values
        })
    }

    /// Reads each row into a struct or a map, by the names of the features.
    ///
    /// # Errors
    /// `invalid` if a field has no feature, or another type.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<Vec<T>> {
        let names = || self.columns.iter().map(|column| column.name.as_str());
        self.rows().map(|row| from_values(names().zip(row.iter().copied()))).collect()
    }

    /// The numbers of pairs whose values may not be what you expect.
    pub fn caveats(&self) -> Caveats {
        self.caveats
    }
}

/// The numbers of pairs of a retrieval that the user should be warned about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caveats {
    /// The pairs that lack a value because the stored rows do not determine it.
    pub incomplete: u64,
    /// The pairs that leave out a row within their window, which arrived more than the map's `lateness` after
    /// its event time. Usually old rows were written without the option `history`.
    pub delayed: u64,
}

impl Caveats {
    /// The warning about these pairs, unless there are none.
    pub fn warning(self) -> Option<String> {
        let Caveats { incomplete, delayed } = self;
        let mut warnings = Vec::new();
        if incomplete > 0 {
            warnings.push(format!(
                "features are missing in {incomplete} of the rows: their windows reach back to rows that were \
                 loaded as history and so lack a score or decision that a feature reads, to rows that are \
                 older than a column that it reads, or to rows that have expired"
            ));
        }
        if delayed > 0 {
            warnings.push(format!(
                "{delayed} of the rows do not count earlier events that arrived long after their event times: \
                 to treat each event as known at its event time, use the option `history=true`"
            ));
        }
        if warnings.is_empty() { None } else { Some(warnings.join("; ")) }
    }
}

impl AddAssign for Caveats {
    fn add_assign(&mut self, other: Caveats) {
        self.incomplete += other.incomplete;
        self.delayed += other.delayed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_pairs_are_cut_by_entity_and_their_values_return_to_their_order() {
        let entity = |index: usize| (index % 3).to_string().repeat(PART_BYTES / 4);
        let mut pairs = Pairs::default();
        for index in 0..12 {
            pairs.push(Scalar::Str(&entity(index)), Some(Timestamp(index as i64))).unwrap();
        }
        pairs.push(Scalar::Null, Some(Timestamp(0))).unwrap();
        pairs.push(Scalar::F64(7.0), None).unwrap();
        assert!(pairs.push(Scalar::F64(7.5), None).is_err());

        // This node answers with the time of each pair, the last pair first.
        let (parts, mut retrieved) = pairs.into_parts(&v1::RetrieveFeaturesRequest::default());
        assert_eq!(parts.len(), 3);
        for RetrievalPart { indices, request } in parts {
            assert!(request.entities.iter().all(|entity| *entity == request.entities[0]));
            let mut values = Vec::new();
            for time_ms in request.times_ms.iter().rev() {
                tuple::push(&mut values, Scalar::I64(*time_ms));
            }
            let reply = v1::RetrieveFeaturesReply {
                entity: Some((&Column::new("card", Kind::Str)).into()),
                columns: vec![(&Column::new("n", Kind::I64)).into()],
                pairs: (0..indices.len() as u32).rev().collect(),
                values: values.into(),
                ..Default::default()
            };
            retrieved.add(&indices, &reply).unwrap();
        }

        let expected: Vec<_> = (0..12).map(Scalar::I64).chain([Scalar::Null; 2]).collect();
        assert_eq!(retrieved.rows().flatten().collect::<Vec<_>>(), expected);
    }
}

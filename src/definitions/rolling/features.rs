//! The values for the rolling features of one row. They are the result of reading a window state, the packed
//! summary of the earlier events of the row's entity.
//!
//! A column that is absent from the result is *missing*: its value could not be determined. That differs from
//! null, which is the known value of, for example, the mean of an empty window.

use std::borrow::Cow;

use embergrid_base::row::{ListBuf, Scalar, VectorRef};
use smallvec::SmallVec;

/// Columns of a row, by index, and their values. Most values borrow from the window state. That of a
/// `sequence` feature is assembled from several events, and owned.
#[derive(Debug, Default, PartialEq)]
pub struct Features<'a> {
    scalars: SmallVec<(usize, Scalar<'a>), 4>,
    assembled: Vec<(usize, Assembled)>,
}

/// A value that is made of several events.
#[derive(Debug, PartialEq)]
pub(super) enum Assembled {
    /// Little-endian `f32`.
    Vector(Vec<u8>),
    List(ListBuf),
    /// The provenance of a sequence: the hashes of the entities that its values came from.
    Bytes(Vec<u8>),
}

impl Assembled {
    fn scalar(&self) -> Scalar<'_> {
        match self {
            Assembled::Vector(elements) => Scalar::Vector(VectorRef::from_le_bytes(elements)),
            Assembled::List(list) => list.scalar(),
            Assembled::Bytes(bytes) => Scalar::Bytes(bytes),
        }
    }
}

impl<'a> Features<'a> {
    pub(super) fn with_capacity(columns: usize) -> Self {
        Features { scalars: SmallVec::with_capacity(columns), assembled: Vec::new() }
    }

    /// Adds the value of a column.
    #[inline]
    pub(crate) fn push(&mut self, column: usize, value: Scalar<'a>) {
        self.scalars.push((column, value));
    }

    /// Adds the value of a column. `None` leaves the column missing.
    #[inline]
    pub(super) fn push_known(&mut self, column: usize, value: Option<Scalar<'a>>) {
        if let Some(value) = value {
            self.push(column, value);
        }
    }

    pub(super) fn push_assembled(&mut self, column: usize, value: Assembled) {
        self.assembled.push((column, value));
    }

    /// Removes the values of some columns, which makes them missing.
    pub fn remove(&mut self, columns: impl Iterator<Item = usize>) {
        for removed in columns {
            self.scalars.retain(|(column, _)| *column != removed);
            self.assembled.retain(|(column, _)| *column != removed);
        }
    }

    /// The columns that have a value, null included, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (usize, Scalar<'_>)> {
        let scalars: &[(usize, Scalar<'_>)] = &self.scalars;
        scalars.iter().copied().chain(self.assembled.iter().map(|(column, value)| (*column, value.scalar())))
    }

    /// Like [`iter`](Self::iter), as a slice. It allocates only if there is a sequence.
    #[inline]
    pub fn values(&self) -> Cow<'_, [(usize, Scalar<'_>)]> {
        if self.assembled.is_empty() {
            Cow::Borrowed(self.scalars.as_slice())
        } else {
            Cow::Owned(self.iter().collect())
        }
    }

    /// The value of a column; `None` if it is missing.
    pub fn get(&self, column: usize) -> Option<Scalar<'_>> {
        self.iter().find(|(index, _)| *index == column).map(|(_, value)| value)
    }
}

impl<'a> FromIterator<(usize, Scalar<'a>)> for Features<'a> {
    fn from_iter<I: IntoIterator<Item = (usize, Scalar<'a>)>>(values: I) -> Self {
        Features { scalars: values.into_iter().collect(), assembled: Vec::new() }
    }
}

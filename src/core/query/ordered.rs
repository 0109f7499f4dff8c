//! The aggregates of a query that depend on an order: the first value, as for `arg_min`, and all texts
//! joined, for `string_agg`.
//!
//! Each value comes with a [normalized key](super::sorter), a byte string that sorts as its row should. Ties
//! are broken by the values, so that a result does not depend on the order in which the rows arrive.

use embergrid_base::row::MAX_ROW_BYTES;
use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};

/// The memory of a text beyond its bytes and its key: the allocator's rounding.
const TEXT_BYTES: usize = 32;

/// A normalized key, and a value as a tuple.
type KeyedValue = (Box<[u8]>, Box<[u8]>);

/// The least key so far, with its value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct First(Option<KeyedValue>);

impl First {
    /// Offers a value with its key. `value` encodes the value, and is called only if the key may be the
    /// least.
    pub(super) fn add(&mut self, key: &[u8], value: impl FnOnce() -> Vec<u8>) {
        if self.0.as_ref().is_none_or(|(least, _)| *key <= **least) {
            self.merge(First(Some((key.into(), value().into()))));
        }
    }

    pub(super) fn merge(&mut self, other: First) {
        if let Some(offered) = other.0
            && self.0.as_ref().is_none_or(|least| offered < *least)
        {
            self.0 = Some(offered);
        }
    }

    /// The value as a tuple, which is empty if there is none.
    pub(super) fn value(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |(_, value)| value)
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |(key, value)| key.len() + value.len())
    }
}

/// Texts with their keys. They are sorted only when they are joined.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Texts {
    texts: Vec<(Box<[u8]>, Box<str>)>,
    /// An estimate of the memory of the keys and texts.
    bytes: usize,
    /// The length of the texts together, in bytes.
    length: usize,
}

impl Texts {
    pub(super) fn add(&mut self, key: &[u8], text: &str) -> Result<()> {
        self.lengthen(text.len())?;
        self.bytes += TEXT_BYTES + key.len() + text.len();
        self.texts.push((key.into(), text.into()));
        Ok(())
    }

    pub(super) fn merge(&mut self, other: Texts) -> Result<()> {
        self.lengthen(other.length)?;
        self.bytes += other.bytes;
        self.texts.extend(other.texts);
        Ok(())
    }

    /// Adds to the length of the result, and fails as soon as that is longer than a row may be.
    fn lengthen(&mut self, bytes: usize) -> Result<()> {
        self.length += bytes;
        if self.length <= MAX_ROW_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the text of string_agg is longer than a row may be, {MAX_ROW_BYTES} bytes"
        ))
        .hint("join fewer values, with DISTINCT, FILTER or smaller groups"))
    }

    /// Joins the texts in the order of their keys. Returns `None` if there are none.
    pub(super) fn join(mut self, separator: &str) -> Result<Option<String>> {
        if self.texts.is_empty() {
            return Ok(None);
        }
        let gaps = self.texts.len() - 1;
        self.lengthen(gaps * separator.len())?;

        // Without a separator, empty texts do not show in the result, and the limit on its length does not
        // bound their number. So they are dropped before the sort.
        if separator.is_empty() {
            self.texts.retain(|(_, text)| !text.is_empty());
        }

        self.texts.sort_unstable();
        let texts: Vec<&str> = self.texts.iter().map(|(_, text)| &**text).collect();
        Ok(Some(texts.join(separator)))
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.texts.capacity() * size_of::<(Box<[u8]>, Box<str>)>()
    }
}

//! Aggregates that depend on an order: the first value, and all texts joined. The order is that of
//! [normalized keys](super::sorter). Ties are broken by the values, so that a result does not depend on the
//! order of the rows.

use embergrid_base::row::MAX_ROW_BYTES;
use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};

/// The memory of a text beside its bytes and its key: the allocator's rounding.
const TEXT_BYTES: usize = 32;

/// A normalized key, and a value as a tuple.
type KeyedValue = (Box<[u8]>, Box<[u8]>);

/// The least key so far, with its value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct First(Option<KeyedValue>);

impl First {
    /// `value` is called only if the key may be the least.
    pub(super) fn add(&mut self, key: &[u8], value: impl FnOnce() -> Vec<u8>) {
        if self.0.as_ref().is_none_or(|(least, _)| *key <= **least) {
            self.merge(First(Some((key.into(), value().into()))));
        }
    }

    pub(super) fn merge(&mut self, other: First) {
        self.0 = self.0.take().into_iter().chain(other.0).min();
    }

    /// The tuple of the value; empty if there is none.
    pub(super) fn value(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |(_, value)| value)
    }

    /// Its memory on the heap.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |(key, value)| key.len() + value.len())
    }
}

/// Texts with their keys.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Texts {
    texts: Vec<(Box<[u8]>, Box<str>)>,
    bytes: usize,
    /// The length of the texts together.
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

    /// The texts in order; `None` if there are none.
    pub(super) fn join(mut self, separator: &str) -> Result<Option<String>> {
        let Some(gaps) = self.texts.len().checked_sub(1) else { return Ok(None) };
        self.lengthen(gaps * separator.len())?;
        self.texts.retain(|(_, text)| !text.is_empty() || !separator.is_empty());
        self.texts.sort_unstable();
        Ok(Some(Vec::from_iter(self.texts.iter().map(|(_, text)| &**text)).join(separator)))
    }

    /// Its memory on the heap.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.texts.capacity() * size_of::<(Box<[u8]>, Box<str>)>()
    }
}

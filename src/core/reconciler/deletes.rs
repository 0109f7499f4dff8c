//! The deletes of an upstream transaction, held back until its commit.
//!
//! If the transaction writes a deleted key again, the delete is cancelled, and the map sees only an update.
//! So each write must be able to find its key among the held deletes, of which there may be more than fit
//! into memory.
//!
//! The keys form a hash trie in an append-only [`Buffer`]. Each entry is a node, with one key and [`FANOUT`]
//! child pointers. A search starts at the first entry, and at each level takes the next two bits of the key's
//! hash to choose a child. A new key is appended, and linked in where the search for it has ended. This has
//! three advantages over a hash table:
//!
//! - It is never rehashed.
//! - Its upper levels tend to be the oldest entries, which are the part of the buffer that stays in memory.
//! - Its entries lie in the order of their changes, so the commit reads them sequentially.
//!
//! An entry has this layout, with sizes in bytes and big-endian numbers:
//!
//! ```text
//! children (4 x 8) | row (8) | change (8) | removal (1) | hash (8) | length of the key (4) | key
//! ```

use std::{io, num::NonZeroU64};

use bytes::{Buf, BufMut};
use embergrid_types::Key;
use xxhash_rust::xxh3::xxh3_64;

use super::Buffer;

/// The number of children of an entry.
const FANOUT: usize = 4;
/// The position of [`Entry::row`] in an entry.
const ROW_AT: usize = 8 * FANOUT;
/// The position of [`Cause::removal`] in an entry, after `row` and `change`.
const REMOVAL_AT: usize = ROW_AT + 16;
/// The size of an entry without its key. The 29 bytes are the fields from `row` to the key's length.
const HEADER_BYTES: usize = ROW_AT + 29;

/// A hash that identifies a row of the upstream table. Several rows may have one key in the map, for example
/// while a transaction copies a row to another partition and then deletes the original.
pub type RowId = NonZeroU64;

/// The changes behind the held delete of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    /// The number, within the transaction, of the change that added the key's entry. It determines the offset
    /// of the delete.
    pub(super) change: u64,
    /// The kind of the key's latest removal.
    pub(super) removal: Removal,
}

/// The kinds of held removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    /// The row was deleted from the table.
    Delete,
    /// The row no longer passes the source's `where`, but the table still has it.
    Filter,
}

impl Removal {
    /// All variants, indexed by the byte that stores them.
    const ALL: [Self; 2] = [Removal::Delete, Removal::Filter];
}

/// The keys that one transaction has deleted, and the rows that have taken them since.
pub(super) struct Deletes<B> {
    entries: B,
    /// The position of the next entry that [`Deletes::pop`] reads.
    popped: u64,
}

/// The header of an entry, which its key follows.
struct Entry {
    /// The positions of the children. 0 stands for none, because the root is no child.
    children: [u64; FANOUT],
    /// The row that was last written with the key, or `None` while a delete of the key is held.
    row: Option<RowId>,
    cause: Cause,
    /// The hash of the key, so that a search need not read the keys that it passes.
    hash: u64,
    key_bytes: u32,
}

/// The result of a search for a key.
enum StoredRow {
    /// The key has the entry at the position `at`.
    Found { at: u64, row: Option<RowId>, removal: Removal },
    /// The key has no entry. `link` is the position of the child pointer that would lead to it, or `None` if
    /// the trie is empty.
    Vacant { link: Option<u64> },
}

impl<B: Buffer> Deletes<B> {
    pub(super) fn new(entries: B) -> Self {
        Deletes { entries, popped: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.entries.reset();
        self.popped = 0;
    }

    /// Notes that the row `old` gives up a key. With a `cause`, a delete of the key is held. Without one, the
    /// caller sends the removal itself.
    ///
    /// Returns false, and does nothing, if the transaction has given the key to another row, which must stay
    /// in the map.
    pub(super) fn vacate(&mut self, key: &Key, old: RowId, cause: Option<Cause>) -> io::Result<bool> {
        match (self.find(key)?, cause) {
            (StoredRow::Found { row: Some(row), .. }, _) if row != old => return Ok(false),
            (StoredRow::Found { at: position, .. }, Some(cause)) => {
                self.set_row(position, None)?;
                self.set_removal(position, cause.removal)?;
            }
            (StoredRow::Vacant { link }, Some(cause)) => self.add(link, key, None, cause)?,
            (_, None) => {}
        }
        Ok(true)
    }

    /// The removal that is held for a key, if any.
    pub(super) fn held(&self, key: &Key) -> io::Result<Option<Removal>> {
        match self.find(key)? {
            StoredRow::Found { row: None, removal, .. } => Ok(Some(removal)),
            _ => Ok(None),
        }
    }

    /// Notes that the row `new` is written under a key, which cancels a held removal.
    ///
    /// If the number of the `change` is given, the write is remembered even if the key has no entry. So if
    /// another row had the key before and is deleted later, that delete does not remove the new row.
    pub(super) fn cancel(&mut self, key: &Key, new: RowId, change: Option<u64>) -> io::Result<()> {
        match (self.find(key)?, change) {
            (StoredRow::Found { at: position, .. }, _) => self.set_row(position, Some(new)),
            (StoredRow::Vacant { link }, Some(change)) => {
                self.add(link, key, Some(new), Cause { change, removal: Removal::Delete })
            }
            (StoredRow::Vacant { .. }, None) => Ok(()),
        }
    }

    /// Whether no entry is left to pop.
    pub(super) fn is_drained(&self) -> bool {
        self.popped == self.entries.end()
    }

    /// Reads the next entry, of which there must be one. Returns its cause and its key if the key stays
    /// deleted, and `None` if a row has it.
    pub(super) fn pop(&mut self) -> io::Result<Option<(Cause, Key)>> {
        let position = self.popped;
        let entry = self.entry(position)?;
        self.popped += HEADER_BYTES as u64 + u64::from(entry.key_bytes);

        if entry.row.is_some() {
            return Ok(None);
        }
        Ok(Some((entry.cause, self.key(position, &entry)?)))
    }

    fn find(&self, key: &Key) -> io::Result<StoredRow> {
        if self.entries.end() == 0 {
            return Ok(StoredRow::Vacant { link: None });
        }

        let hash = xxh3_64(key.packed());
        let mut position = 0;
        let mut unused_bits = hash as usize;
        loop {
            let entry = self.entry(position)?;
            if entry.hash == hash && self.key(position, &entry)? == *key {
                return Ok(StoredRow::Found { at: position, row: entry.row, removal: entry.cause.removal });
            }

            let branch = unused_bits % FANOUT;
            let child = entry.children[branch];
            if child == 0 {
                return Ok(StoredRow::Vacant { link: Some(position + 8 * branch as u64) });
            }
            position = child;
            unused_bits /= FANOUT;
        }
    }

    /// Appends an entry without children, and points the child pointer at the position `link` to it.
    fn add(&mut self, link: Option<u64>, key: &Key, row: Option<RowId>, cause: Cause) -> io::Result<()> {
        let key = key.packed();
        let mut entry = Vec::with_capacity(HEADER_BYTES + key.len());
        entry.put_bytes(0, ROW_AT);
        entry.put_u64(row.map_or(0, RowId::get));
        entry.put_u64(cause.change);
        entry.put_u8(cause.removal as u8);
        entry.put_u64(xxh3_64(key));
        entry.put_u32(key.len() as u32);
        entry.put_slice(key);

        let position = self.entries.end();
        self.entries.add(&entry)?;
        if let Some(link) = link {
            self.entries.overwrite(link, &position.to_be_bytes())?;
        }
        Ok(())
    }

    fn set_row(&mut self, position: u64, row: Option<RowId>) -> io::Result<()> {
        self.entries.overwrite(position + ROW_AT as u64, &row.map_or(0, RowId::get).to_be_bytes())
    }

    fn set_removal(&mut self, position: u64, removal: Removal) -> io::Result<()> {
        self.entries.overwrite(position + REMOVAL_AT as u64, &[removal as u8])
    }

    /// Reads the header of the entry at `position`.
    fn entry(&self, position: u64) -> io::Result<Entry> {
        let mut header = [0; HEADER_BYTES];
        self.entries.read(position, &mut header)?;

        let mut header = &header[..];
        Ok(Entry {
            children: std::array::from_fn(|_| header.get_u64()),
            row: RowId::new(header.get_u64()),
            cause: Cause {
                change: header.get_u64(),
                removal: *Removal::ALL.get(usize::from(header.get_u8())).ok_or(io::ErrorKind::InvalidData)?,
            },
            hash: header.get_u64(),
            key_bytes: header.get_u32(),
        })
    }

    /// Reads the key of the `entry` at `position`.
    fn key(&self, position: u64, entry: &Entry) -> io::Result<Key> {
        let mut packed = vec![0; entry.key_bytes as usize];
        self.entries.read(position + HEADER_BYTES as u64, &mut packed)?;
        Key::from_packed(&packed).map_err(|_| io::ErrorKind::InvalidData.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> Deletes<Vec<u8>> {
        Deletes::new(Vec::new())
    }

    fn cause(change: u64) -> Cause {
        Cause { change, removal: Removal::ALL[change as usize % 2] }
    }

    fn drain(mut deletes: Deletes<Vec<u8>>) -> Vec<(Cause, Key)> {
        std::iter::from_fn(|| (!deletes.is_drained()).then(|| deletes.pop().unwrap())).flatten().collect()
    }

    #[test]
    fn deletes_that_are_not_cancelled_come_in_order() {
        let mut deletes = empty();
        let numbers = 0..50_000_i64;
        for number in numbers.clone() {
            deletes.vacate(&Key::from(number), RowId::MIN, Some(cause(number as u64))).unwrap();
        }

        for number in (0..51_000_i64).step_by(7) {
            let key = Key::from(number);
            assert_eq!(deletes.held(&key).unwrap().is_some(), numbers.contains(&number));
            deletes.cancel(&key, RowId::MIN, None).unwrap();
        }

        let left =
            numbers.filter(|number| number % 7 != 0).map(|number| (cause(number as u64), Key::from(number)));
        assert!(drain(deletes).into_iter().eq(left));
    }

    #[test]
    fn a_key_is_deleted_only_by_the_row_that_has_it() {
        let mut deletes = empty();
        let [moved, gone] = [1_i64, 2].map(Key::from);
        let old = RowId::MIN;
        let new = RowId::MAX;

        deletes.cancel(&moved, new, Some(0)).unwrap();
        assert_eq!([old, new].map(|row| deletes.vacate(&moved, row, None).unwrap()), [false, true]);
        deletes.vacate(&moved, old, Some(cause(1))).unwrap();

        deletes.vacate(&gone, old, Some(cause(2))).unwrap();
        deletes.cancel(&gone, new, None).unwrap();
        assert_eq!(deletes.held(&gone).unwrap(), None);
        deletes.vacate(&gone, new, Some(cause(5))).unwrap();
        assert_eq!(drain(deletes), [(Cause { change: 2, ..cause(5) }, gone)]);
    }
}

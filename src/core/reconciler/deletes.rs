//! The deletes of a transaction, held back until its commit: an insert of the same key turns one into an
//! update.
//!
//! The keys form a hash trie in a [`Buffer`]. It is never rehashed, its upper levels are the part in memory,
//! and its entries lie in the order of their changes.

use std::{io, num::NonZeroU64};

use bytes::{Buf, BufMut};
use embergrid_types::Key;
use xxhash_rust::xxh3::xxh3_64;

use super::Buffer;

const FANOUT: usize = 4;
/// The position of [`Entry::row`] in an entry.
const ROW_AT: usize = 8 * FANOUT;
/// The position of [`Cause::removal`].
const REMOVAL_AT: usize = ROW_AT + 16;
const HEADER_BYTES: usize = ROW_AT + 29;

/// A hash that tells apart the table's rows that have one key of the map, as while a row is copied and then
/// deleted.
pub type RowId = NonZeroU64;

/// The changes behind the delete of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    /// The number of the first change in the transaction.
    pub(super) change: u64,
    /// The effect of the last one.
    pub(super) removal: Removal,
}

/// The kinds of held removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Delete,
    /// The row has left `where`, and the table still has it.
    Filter,
}

impl Removal {
    const ALL: [Self; 2] = [Removal::Delete, Removal::Filter];
}

/// The keys that one transaction has deleted.
pub(super) struct Deletes<B> {
    entries: B,
    /// The position of the first entry that [`Deletes::pop`] has not passed.
    popped: u64,
}

/// The header of an entry, which its key follows.
struct Entry {
    /// Positions, or 0 for none: the root is no child.
    children: [u64; FANOUT],
    /// The row that was last written with the key; none if it is deleted.
    row: Option<RowId>,
    cause: Cause,
    hash: u64,
    key_bytes: u32,
}

enum Lookup {
    Found {
        at: u64,
        row: Option<RowId>,
        removal: Removal,
    },
    /// `link` is the position of the child pointer for the key; none in an empty trie.
    Vacant {
        link: Option<u64>,
    },
}

impl<B: Buffer> Deletes<B> {
    pub(super) fn new(entries: B) -> Self {
        Deletes { entries, popped: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.entries.reset();
        self.popped = 0;
    }

    /// Takes a key from a row, and with a `cause` holds back its delete. Returns false, and does nothing, if
    /// the transaction has given the key to another row.
    pub(super) fn vacate(&mut self, key: &Key, old: RowId, cause: Option<Cause>) -> io::Result<bool> {
        match (self.find(key)?, cause) {
            (Lookup::Found { row: Some(row), .. }, _) if row != old => return Ok(false),
            (Lookup::Found { at, .. }, Some(cause)) => {
                self.set_row(at, None)?;
                self.set_removal(at, cause.removal)?;
            }
            (Lookup::Vacant { link }, Some(cause)) => self.add(link, key, None, cause)?,
            (_, None) => {}
        }
        Ok(true)
    }

    /// The held removal of a key.
    pub(super) fn held(&self, key: &Key) -> io::Result<Option<Removal>> {
        let Lookup::Found { row: None, removal, .. } = self.find(key)? else { return Ok(None) };
        Ok(Some(removal))
    }

    /// Cancels the held removal of a key that is written. With the number of its `change`, the write is also
    /// remembered for a later delete of the key's former row.
    pub(super) fn cancel(&mut self, key: &Key, new: RowId, change: Option<u64>) -> io::Result<()> {
        match (self.find(key)?, change) {
            (Lookup::Found { at, .. }, _) => self.set_row(at, Some(new)),
            (Lookup::Vacant { link }, Some(change)) => {
                self.add(link, key, Some(new), Cause { change, removal: Removal::Delete })
            }
            (Lookup::Vacant { .. }, None) => Ok(()),
        }
    }

    /// Whether all entries were popped.
    pub(super) fn is_drained(&self) -> bool {
        self.popped == self.entries.end()
    }

    /// Passes the next entry. Returns its cause and its key, if the key stays deleted.
    pub(super) fn pop(&mut self) -> io::Result<Option<(Cause, Key)>> {
        let at = self.popped;
        let entry = self.entry(self.popped)?;
        self.popped += HEADER_BYTES as u64 + u64::from(entry.key_bytes);
        entry.row.is_none().then(|| Ok((entry.cause, self.key(at, &entry)?))).transpose()
    }

    fn find(&self, key: &Key) -> io::Result<Lookup> {
        if self.entries.end() == 0 {
            return Ok(Lookup::Vacant { link: None });
        }
        let hash = xxh3_64(key.packed());
        let mut at = 0;
        let mut path = hash as usize;
        loop {
            let entry = self.entry(at)?;
            let branch = path % FANOUT;
            if entry.hash == hash && self.key(at, &entry)? == *key {
                return Ok(Lookup::Found { at, row: entry.row, removal: entry.cause.removal });
            }
            match entry.children[branch] {
                0 => return Ok(Lookup::Vacant { link: Some(at + 8 * branch as u64) }),
                child => (at, path) = (child, path / FANOUT),
            }
        }
    }

    fn add(&mut self, link: Option<u64>, key: &Key, row: Option<RowId>, cause: Cause) -> io::Result<()> {
        let at = self.entries.end();
        let key = key.packed();
        let mut entry = Vec::with_capacity(HEADER_BYTES + key.len());
        entry.put_bytes(0, ROW_AT);
        entry.put_u64(row.map_or(0, RowId::get));
        entry.put_u64(cause.change);
        entry.put_u8(cause.removal as u8);
        entry.put_u64(xxh3_64(key));
        entry.put_u32(key.len() as u32);
        entry.put_slice(key);
        self.entries.add(&entry)?;
        link.map_or(Ok(()), |link| self.entries.overwrite(link, &at.to_be_bytes()))
    }

    fn set_row(&mut self, at: u64, row: Option<RowId>) -> io::Result<()> {
        self.entries.overwrite(at + ROW_AT as u64, &row.map_or(0, RowId::get).to_be_bytes())
    }

    fn set_removal(&mut self, at: u64, removal: Removal) -> io::Result<()> {
        self.entries.overwrite(at + REMOVAL_AT as u64, &[removal as u8])
    }

    fn entry(&self, at: u64) -> io::Result<Entry> {
        let mut header = [0; HEADER_BYTES];
        self.entries.read(at, &mut header)?;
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

    fn key(&self, at: u64, entry: &Entry) -> io::Result<Key> {
        let mut packed = vec![0; entry.key_bytes as usize];
        self.entries.read(at + HEADER_BYTES as u64, &mut packed)?;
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

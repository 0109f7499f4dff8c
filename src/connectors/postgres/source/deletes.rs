//! The deletes of a transaction, held back until its commit: an insert of the same key turns one into an update.
//!
//! The keys form a hash trie in a [`SpillBuffer`]. It is never rehashed, its upper levels are the part in memory, and its entries
//! lie in the order of their changes.

use std::io;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64;

use super::spill::SpillBuffer;
use embergrid_base::types::Key;

const FANOUT: usize = 4;
/// The position of [`Entry::table`] in an entry.
const TABLE_AT: usize = 8 * FANOUT;
const HEADER_BYTES: usize = TABLE_AT + 24;
/// No table has this OID.
const DELETED: u32 = 0;

/// The keys that one transaction has deleted.
#[derive(Default)]
pub(super) struct Deletes {
    entries: SpillBuffer,
    /// The position of the first entry that [`Deletes::pop`] has not passed.
    popped: u64,
}

/// The header of an entry, which its key follows.
struct Entry {
    /// Positions, or 0 for none: the root is no child.
    children: [u64; FANOUT],
    /// The table that has the key's row, or [`DELETED`].
    table: u32,
    /// The number of the change that added the entry.
    change: u64,
    hash: u64,
    key_bytes: u32,
}

enum Lookup {
    Found {
        at: u64,
        table: u32,
    },
    /// `link` is the position of the child pointer for the key; none in an empty trie.
    Vacant {
        link: Option<u64>,
    },
}

impl Deletes {
    /// Holds back a delete, unless the transaction has already written the key to another table.
    pub(super) fn hold(&mut self, key: &Key, from: u32, change: u64) -> io::Result<()> {
        match self.find(key)? {
            Lookup::Found { at, table } if table == from => self.set_table(at, DELETED),
            Lookup::Found { .. } => Ok(()),
            Lookup::Vacant { link } => self.add(link, key, DELETED, change),
        }
    }

    /// Cancels the delete of a key that is written to a table. Returns whether there was one.
    pub(super) fn cancel(&mut self, key: &Key, to: u32) -> io::Result<bool> {
        let Lookup::Found { at, table } = self.find(key)? else { return Ok(false) };
        self.set_table(at, to)?;
        Ok(table == DELETED)
    }

    /// Remembers an insert, for a move between tables that deletes the old row afterwards.
    pub(super) fn note_insert(&mut self, key: &Key, to: u32, change: u64) -> io::Result<()> {
        let Lookup::Vacant { link } = self.find(key)? else { return Ok(()) };
        self.add(link, key, to, change)
    }

    /// Whether all entries were popped.
    pub(super) fn is_drained(&self) -> bool {
        self.popped == self.entries.end()
    }

    /// Passes the next entry. Returns the number of its change and its key, if the key stays deleted.
    pub(super) fn pop(&mut self) -> io::Result<Option<(u64, Key)>> {
        let (at, entry) = (self.popped, self.entry(self.popped)?);
        self.popped += HEADER_BYTES as u64 + u64::from(entry.key_bytes);
        (entry.table == DELETED).then(|| Ok((entry.change, self.key(at, &entry)?))).transpose()
    }

    fn find(&self, key: &Key) -> io::Result<Lookup> {
        if self.entries.end() == 0 {
            return Ok(Lookup::Vacant { link: None });
        }
        let hash = xxh3_64(key.packed());
        let (mut at, mut path) = (0, hash as usize);
        loop {
            let (entry, branch) = (self.entry(at)?, path % FANOUT);
            if entry.hash == hash && self.key(at, &entry)? == *key {
                return Ok(Lookup::Found { at, table: entry.table });
            }
            match entry.children[branch] {
                0 => return Ok(Lookup::Vacant { link: Some(at + 8 * branch as u64) }),
                child => (at, path) = (child, path / FANOUT),
            }
        }
    }

    fn add(&mut self, link: Option<u64>, key: &Key, table: u32, change: u64) -> io::Result<()> {
        let (at, key) = (self.entries.end(), key.packed());
        let mut entry = Vec::with_capacity(HEADER_BYTES + key.len());
        entry.put_bytes(0, TABLE_AT);
        entry.put_u32(table);
        entry.put_u64(change);
        entry.put_u64(xxh3_64(key));
        entry.put_u32(key.len() as u32);
        entry.put_slice(key);
        self.entries.append(&entry)?;
        link.map_or(Ok(()), |link| self.entries.overwrite(link, &at.to_be_bytes()))
    }

    fn set_table(&mut self, at: u64, table: u32) -> io::Result<()> {
        self.entries.overwrite(at + TABLE_AT as u64, &table.to_be_bytes())
    }

    fn entry(&self, at: u64) -> io::Result<Entry> {
        let mut header = [0; HEADER_BYTES];
        self.entries.read(at, &mut header)?;
        let mut header = &header[..];
        Ok(Entry {
            children: std::array::from_fn(|_| header.get_u64()),
            table: header.get_u32(),
            change: header.get_u64(),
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

    fn drain(mut deletes: Deletes) -> Vec<(u64, Key)> {
        std::iter::from_fn(|| (!deletes.is_drained()).then(|| deletes.pop().unwrap())).flatten().collect()
    }

    #[test]
    fn deletes_that_are_not_cancelled_come_in_order_from_memory_and_disk() {
        let (mut deletes, numbers) = (Deletes::default(), 0..50_000_i64);
        for number in numbers.clone() {
            deletes.hold(&Key::from(number), 1, number as u64).unwrap();
        }
        for number in (0..51_000_i64).step_by(7) {
            assert_eq!(deletes.cancel(&Key::from(number), 1).unwrap(), numbers.contains(&number));
        }
        let left = numbers.filter(|number| number % 7 != 0).map(|number| (number as u64, Key::from(number)));
        assert!(drain(deletes).into_iter().eq(left));
    }

    #[test]
    fn a_key_is_deleted_only_by_the_table_that_has_it() {
        let (mut deletes, [moved, gone]) = (Deletes::default(), [1_i64, 2].map(Key::from));
        deletes.note_insert(&moved, 20, 0).unwrap();
        deletes.hold(&moved, 10, 1).unwrap();
        deletes.hold(&gone, 10, 2).unwrap();
        assert!(deletes.cancel(&gone, 20).unwrap() && !deletes.cancel(&gone, 20).unwrap());
        deletes.hold(&gone, 20, 5).unwrap();
        assert_eq!(drain(deletes), [(2, gone)]);
    }
}

//! The temporary file of an external merge sort.
//!
//! When the [streams](super::streams) of a job exceed its memory budget, it writes them to the file in the
//! order of their keys, as one *run*, and begins again with empty memory. At the end, a [`Merge`] reads all
//! runs side by side, and so finds the parts of each stream together. Every byte is written and read once.
//!
//! A run is a sequence of *blocks*. A block is a sort key and a body, each after its length.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    fmt::Debug,
    ops::Range,
};

use embergrid_types::{Error, Result};

/// The bytes that are written to the file at a time, and the most that are read.
const MAX_BUFFER_BYTES: usize = 256 << 10;
/// The fewest bytes that are read at a time, however many runs share the budget.
const MIN_BUFFER_BYTES: usize = 4 << 10;

/// The memory and the temporary file of one sort. Dropping it frees both.
pub trait Scratch: Debug + Send + Sync {
    /// Asks for memory: the sort is going to hold this many bytes in all.
    fn reserve(&mut self, bytes: usize) -> Result<()>;

    /// Appends bytes to the file.
    fn append(&mut self, bytes: &[u8]) -> Result<()>;

    /// Fills `buffer` with the bytes of the file from `offset` on.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()>;
}

/// A file in memory, for the simulator and for tests.
impl Scratch for Vec<u8> {
    fn reserve(&mut self, _: usize) -> Result<()> {
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let stored = self.get(offset as usize..).and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(stored.ok_or_else(damaged)?);
        Ok(())
    }
}

/// The error for a file that does not hold what was written to it.
pub(super) fn damaged() -> Error {
    Error::internal("the temporary file of a sort is damaged")
}

/// Writes runs.
#[derive(Debug)]
pub(super) struct Runs {
    pub(super) scratch: Box<dyn Scratch>,
    /// The place of each finished run in the file.
    finished: Vec<Range<u64>>,
    /// The length of the file.
    written: u64,
    /// The bytes that are yet to be appended to it.
    buffer: Vec<u8>,
}

impl Runs {
    pub(super) fn new(scratch: Box<dyn Scratch>) -> Self {
        Runs { scratch, finished: Vec::new(), written: 0, buffer: Vec::new() }
    }

    /// Adds a block to the present run. Its key must be greater than that of the block before it.
    pub(super) fn push(&mut self, key: &[u8], body: &[u8]) -> Result<()> {
        for part in [key, body] {
            self.buffer.extend_from_slice(&(part.len() as u64).to_le_bytes());
            self.buffer.extend_from_slice(part);
        }
        if self.buffer.len() >= MAX_BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Ends the present run. The next block begins another.
    pub(super) fn end_run(&mut self) -> Result<()> {
        self.flush()?;
        let start = self.finished.last().map_or(0, |run| run.end);
        self.finished.push(start..self.written);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.scratch.append(&self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        self.buffer.shrink_to(2 * MAX_BUFFER_BYTES);
        Ok(())
    }

    /// Begins to read the finished runs, with about `budget` bytes for their buffers.
    pub(super) fn merge(self, budget: usize) -> Result<Merge> {
        let Runs { scratch, finished, .. } = self;
        let buffer_bytes = (budget / finished.len().max(1)).clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES);

        let mut merge = Merge { scratch, runs: Vec::new(), next_keys: BinaryHeap::new(), buffer_bytes };
        for (index, unread) in finished.into_iter().enumerate() {
            let mut run = RunReader { unread, buffer: Vec::new(), taken: 0, buffer_bytes };
            if !run.is_at_end() {
                let mut key = Vec::new();
                run.read_part(&*merge.scratch, &mut key)?;
                merge.next_keys.push(Reverse((key, index)));
            }
            merge.runs.push(run);
        }
        Ok(merge)
    }
}

/// Reads the blocks of all runs, in the order of their keys.
#[derive(Debug)]
pub(super) struct Merge {
    pub(super) scratch: Box<dyn Scratch>,
    runs: Vec<RunReader>,
    /// The key of the next block of each run that has one, with the index of that run.
    next_keys: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
    buffer_bytes: usize,
}

impl Merge {
    /// The memory of its buffers, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.runs.len() * self.buffer_bytes
    }

    /// The key of the next block; `None` after the last.
    pub(super) fn next_key(&self) -> Option<&[u8]> {
        self.next_keys.peek().map(|Reverse((key, _))| key.as_slice())
    }

    /// Takes the next block, and replaces the content of `body` by its body.
    pub(super) fn take(&mut self, body: &mut Vec<u8>) -> Result<()> {
        let mut next = self.next_keys.peek_mut().ok_or_else(damaged)?;
        let Reverse((key, index)) = &mut *next;
        let run = &mut self.runs[*index];
        run.read_part(&*self.scratch, body)?;

        if run.is_at_end() {
            PeekMut::pop(next);
            return Ok(());
        }
        run.read_part(&*self.scratch, key)
    }
}

/// A buffered reader of one run.
#[derive(Debug)]
struct RunReader {
    /// The part of the run that is not in the buffer yet.
    unread: Range<u64>,
    buffer: Vec<u8>,
    /// The bytes at the front of the buffer that have been used.
    taken: usize,
    buffer_bytes: usize,
}

impl RunReader {
    fn is_at_end(&self) -> bool {
        self.taken == self.buffer.len() && self.unread.is_empty()
    }

    /// Replaces the content of `part` by the next key or body.
    fn read_part(&mut self, scratch: &dyn Scratch, part: &mut Vec<u8>) -> Result<()> {
        self.read(scratch, size_of::<u64>(), part)?;
        let length = u64::from_le_bytes(*part.first_chunk().ok_or_else(damaged)?);
        self.read(scratch, length as usize, part)
    }

    /// Replaces the content of `out` by the next `length` bytes.
    fn read(&mut self, scratch: &dyn Scratch, length: usize, out: &mut Vec<u8>) -> Result<()> {
        out.clear();
        while out.len() < length {
            if self.is_at_end() {
                return Err(damaged());
            }
            if self.taken == self.buffer.len() {
                let count = (self.unread.end - self.unread.start).min(self.buffer_bytes as u64);
                self.buffer.resize(count as usize, 0);
                scratch.read(self.unread.start, &mut self.buffer)?;
                self.unread.start += count;
                self.taken = 0;
            }

            let count = (length - out.len()).min(self.buffer.len() - self.taken);
            out.extend_from_slice(&self.buffer[self.taken..self.taken + count]);
            self.taken += count;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_returns_all_blocks_by_key_even_if_they_exceed_its_buffers() {
        let body_of = |key: u8| vec![key; usize::from(key) * 3_000];
        let mut runs = Runs::new(Box::new(Vec::new()));
        for keys in [&[1, 4, 200][..], &[], &[0, 4, 5]] {
            for &key in keys {
                runs.push(&[key], &body_of(key)).unwrap();
            }
            runs.end_run().unwrap();
        }

        let mut merge = runs.merge(0).unwrap();
        let mut body = Vec::new();
        for key in [0, 1, 4, 4, 5, 200] {
            assert_eq!(merge.next_key(), Some(&[key][..]));
            merge.take(&mut body).unwrap();
            assert_eq!(body, body_of(key));
        }
        assert_eq!(merge.next_key(), None);
    }
}

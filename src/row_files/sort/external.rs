//! An external merge sort, for more items than fit into memory.
//!
//! Whenever the collected items reach a size limit, they are sorted and appended to one temporary file as a
//! *run*. At the end, the runs and the items still in memory are merged as they are read.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The read buffer of each run, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// An item that can be spilled to disk.
pub(super) trait Spill: Ord + Send + Sized + 'static {
    /// Its size in memory, in bytes.
    fn bytes(&self) -> usize;
    fn write(&self, to: &mut impl Write) -> io::Result<()>;
    fn read(from: &mut impl Read) -> io::Result<Self>;
}

/// Items in ascending order.
pub(super) type Sorted<T> = Box<dyn Iterator<Item = io::Result<T>> + Send>;

/// Collects items, of which it keeps about `run_bytes` in memory.
pub(super) struct Sorter<T> {
    run_bytes: usize,
    directory: PathBuf,
    items: Vec<T>,
    bytes: usize,
    /// An unnamed file, which is deleted when it is closed. `None` before the first run.
    file: Option<Arc<File>>,
    /// The byte range of each run in the file, and its number of items.
    runs: Vec<(Range<u64>, usize)>,
}

impl<T: Spill> Sorter<T> {
    pub(super) fn new(run_bytes: usize, directory: &Path) -> Self {
        Sorter {
            run_bytes,
            directory: directory.into(),
            items: Vec::new(),
            bytes: 0,
            file: None,
            runs: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, item: T) -> io::Result<()> {
        self.bytes += item.bytes();
        self.items.push(item);
        if self.bytes < self.run_bytes { Ok(()) } else { self.spill() }
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(Arc::new(tempfile::tempfile_in(&self.directory)?)),
        };

        self.items.sort_unstable();
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, &**file);
        let start = writer.stream_position()?;
        let count = self.items.len();
        for item in self.items.drain(..) {
            item.write(&mut writer)?;
        }

        // Seeking flushes the buffer.
        self.runs.push((start..writer.stream_position()?, count));
        self.bytes = 0;
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Sorted<T>> {
        self.items.sort_unstable();
        let mut runs: Vec<Sorted<T>> = vec![Box::new(self.items.into_iter().map(Ok))];
        if let Some(file) = self.file {
            runs.extend(self.runs.into_iter().map(|(range, count)| -> Sorted<T> {
                let mut reader =
                    BufReader::with_capacity(BUFFER_BYTES, Section { file: file.clone(), range });
                Box::new((0..count).map(move |_| T::read(&mut reader)))
            }));
        }

        let mut merge = Merge { heads: BinaryHeap::new(), runs };
        for run in 0..merge.runs.len() {
            merge.advance(run)?;
        }
        Ok(Box::new(merge))
    }
}

/// A byte range of a file whose cursor is shared with other readers on the same thread.
struct Section {
    file: Arc<File>,
    range: Range<u64>,
}

impl Read for Section {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut file = &*self.file;
        file.seek(SeekFrom::Start(self.range.start))?;
        let read = file.take(self.range.end - self.range.start).read(into)?;
        self.range.start += read as u64;
        Ok(read)
    }
}

/// A k-way merge.
struct Merge<T> {
    /// The least item of each run, and the index of that run.
    heads: BinaryHeap<Reverse<(T, usize)>>,
    runs: Vec<Sorted<T>>,
}

impl<T: Spill> Merge<T> {
    /// Moves the next item of a run, if it has one, to the heap.
    fn advance(&mut self, run: usize) -> io::Result<()> {
        if let Some(item) = self.runs[run].next().transpose()? {
            self.heads.push(Reverse((item, run)));
        }
        Ok(())
    }
}

impl<T: Spill> Iterator for Merge<T> {
    type Item = io::Result<T>;

    fn next(&mut self) -> Option<io::Result<T>> {
        let Reverse((item, run)) = self.heads.pop()?;
        Some(self.advance(run).map(|()| item))
    }
}

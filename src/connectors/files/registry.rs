//! The registry of a file source: the files that it knows, and how far each was read. It does no I/O.
//!
//! Each file has a checkpoint, which must survive the task. So the catalog, the cluster's replicated
//! metadata, keeps it in one of two forms:
//!
//! - A file that is being read is an open *split*, whose identity holds the checkpoint. Its progress is in
//!   the *watermarks*: for each partition, the last offset that it has applied.
//! - Once all its records are committed, the split closes, and the checkpoint is stored as a *finished file*.
//!
//! A new task rebuilds the registry from both. [`Registry::checkpoint`] gives the changes that keep the
//! catalog up to date.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::{Split, SplitChange};
use embergrid_types::{Offset, SplitId};

use super::{
    file_checkpoint::{Extent, FileCheckpoint},
    listing::{File, Place},
    records::boundary,
};

/// The key among the catalog's finished files that holds [`Registry::started_ms`].
const START_KEY: u64 = 0;

/// The known files, by a key that stays the same through renames, copies and compression.
#[derive(Default)]
pub(super) struct Registry {
    pub(super) entries: BTreeMap<u64, Entry>,
    /// The time of day at which the source was created or reset.
    pub(super) started_ms: Option<i64>,
    /// The finished files as the catalog has them.
    stored: BTreeMap<u64, FileCheckpoint>,
}

/// A known file.
pub(super) struct Entry {
    pub(super) file_checkpoint: FileCheckpoint,
    /// The listed file that has the entry's content.
    pub(super) file: Option<Arc<File>>,
    /// The time of the first listing without such a file.
    pub(super) missing_us: Option<u64>,
    /// Whether the file has gone, and another one has had its path since. If its content returns to that
    /// path, it counts as a new version.
    pub(super) is_superseded: bool,
    /// Whether an earlier task knew this log, and the present one has neither found it nor reported its loss.
    pub(super) is_unaccounted: bool,
    /// An offset shortly before the checkpoint's, from which a long file is verified after an append.
    pub(super) anchor: Offset,
    pub(super) split: Option<OpenSplit>,
}

/// The open split of a file.
pub(super) struct OpenSplit {
    pub(super) id: SplitId,
    /// The name of the file when the split was opened.
    pub(super) name: String,
    /// The greatest watermark. It is beyond the file's checkpoint while records are read again.
    pub(super) furthest: Offset,
    /// The checkpoint of an earlier task that read the file to its end and then saw it go. It shows that no
    /// records are lost.
    pub(super) final_checkpoint: Option<FileCheckpoint>,
    /// Whether the split's watermarks lie beyond what any file has. Its records cannot be read again anyway,
    /// so it closes without waiting for `is_released`.
    pub(super) is_cut: bool,
    /// Whether all records that were read are committed.
    pub(super) is_committed: bool,
    /// Whether the records have been committed for so long that not even a power loss would require reading
    /// them again (protocol rule 74).
    pub(super) is_released: bool,
}

impl Entry {
    fn new(file_checkpoint: FileCheckpoint) -> Self {
        // Only logs have an inode.
        let is_unaccounted = file_checkpoint.inode != 0 && !file_checkpoint.is_absent;
        Entry {
            file_checkpoint,
            file: None,
            missing_us: None,
            is_superseded: false,
            is_unaccounted,
            anchor: Offset::ZERO,
            split: None,
        }
    }

    /// The offset up to which any task has read.
    pub(super) fn position(&self) -> Offset {
        self.split
            .as_ref()
            .map_or(self.file_checkpoint.end, |split| split.furthest.max(self.file_checkpoint.end))
    }

    /// Whether the entry's file is missing, or only held open.
    pub(super) fn has_gone(&self) -> bool {
        self.file_checkpoint.is_absent
            || self.missing_us.is_some()
            || self.file.as_ref().is_some_and(|file| file.place == Place::Deleted)
    }

    /// The entry's file, if that has unread records.
    pub(super) fn unread(&self) -> Option<&Arc<File>> {
        if self.file_checkpoint.extent == Extent::Unread { self.file.as_ref() } else { None }
    }

    /// Notes that the records up to an offset were read.
    pub(super) fn advance(&mut self, end: Offset) {
        if end > self.file_checkpoint.end {
            self.anchor = std::mem::replace(&mut self.file_checkpoint.end, end);
        }
    }

    /// Notes that a version of its file was read to its end.
    pub(super) fn drain(&mut self, file: &File) {
        if file.version == self.file_checkpoint.version {
            self.file_checkpoint.extent = Extent::at_end(file, self.file_checkpoint.end);
        }
    }
}

impl Extent {
    /// The extent of a file whose last whole record ends at an offset.
    pub(super) fn at_end(file: &File, end: Offset) -> Self {
        if file.is_plain() && end.major < file.size { Extent::Tail } else { Extent::Read }
    }
}

impl Registry {
    /// Rebuilds the registry from the catalog's finished files. Returns `None` if a checkpoint is malformed.
    pub(super) fn new(finished: &BTreeMap<u64, Arc<str>>) -> Option<Self> {
        let mut stored = BTreeMap::new();
        for (key, text) in finished {
            if *key != START_KEY {
                stored.insert(*key, FileCheckpoint::decode(text)?);
            }
        }
        Some(Registry {
            entries: stored
                .iter()
                .map(|(key, file_checkpoint)| (*key, Entry::new(*file_checkpoint)))
                .collect(),
            started_ms: finished.get(&START_KEY).and_then(|text| text.parse().ok()),
            stored,
        })
    }

    /// Adds a file, and returns its key.
    pub(super) fn add(&mut self, file: &Arc<File>, end: Offset, extent: Extent) -> u64 {
        // The key is the fingerprint mixed with the inode, or else the next free number.
        let mut key = file.fingerprint ^ u64::from(file.inode);
        while key == START_KEY || self.entries.contains_key(&key) {
            key = key.wrapping_add(1);
        }

        let entry = Entry::new(FileCheckpoint::new(file, end, extent));
        self.entries.insert(key, Entry { file: Some(file.clone()), is_unaccounted: false, ..entry });
        key
    }

    /// The split to open for the unread records of an entry. Returns `None` if there are none.
    pub(super) fn split(&self, key: u64) -> Option<Split> {
        let entry = self.entries.get(&key)?;
        let file = entry.unread()?;

        // A task that repeats the proposal of its predecessor must give the same identity, even if the log
        // has grown.
        let file_checkpoint = FileCheckpoint {
            version: if file.is_lake() { file.version } else { 0 },
            ..entry.file_checkpoint
        };
        Some(Split {
            name: file.name.clone(),
            identity: format!("{key}:{}", file_checkpoint.encode()),
            start: file_checkpoint.end,
        })
    }

    /// Attaches an open split to its entry, which is created if necessary. `start` and `furthest` are its
    /// least and its greatest watermark. Returns the entry's key, or `None` if the split is not that of a
    /// file.
    pub(super) fn track(
        &mut self,
        id: SplitId,
        split: &Split,
        start: Offset,
        furthest: Offset,
    ) -> Option<u64> {
        let start = boundary(start);
        let furthest = boundary(furthest);

        let (key, file_checkpoint) = split.identity.split_once(':')?;
        let key: u64 = key.parse().ok()?;
        let file_checkpoint = FileCheckpoint { end: start, ..FileCheckpoint::decode(file_checkpoint)? };
        let entry = self.entries.entry(key).or_insert_with(|| Entry::new(file_checkpoint));
        if entry.file.is_none() {
            entry.file_checkpoint = file_checkpoint;
        }

        // A stored checkpoint that ends where this split's watermarks do was written after its last record.
        let stored = self.stored.get(&key).copied();
        let final_checkpoint = stored
            .filter(|file_checkpoint| file_checkpoint.end.major == furthest.major && furthest > split.start);
        let name = split.name.clone();
        entry.split = Some(OpenSplit {
            id,
            name,
            furthest,
            final_checkpoint,
            is_cut: false,
            is_committed: true,
            is_released: false,
        });
        Some(key)
    }

    /// The first change of the catalog for a new or reset source, which also records when it started.
    pub(super) fn start(&mut self, now_ms: i64) -> SplitChange {
        self.started_ms = Some(now_ms);
        let mut change = self.checkpoint();
        change.finish.push((START_KEY, now_ms.to_string().into()));
        change
    }

    /// Closes the splits that are done, and returns the change that brings the catalog up to date.
    pub(super) fn checkpoint(&mut self) -> SplitChange {
        let mut change = SplitChange::default();
        for (key, entry) in &mut self.entries {
            if entry.file_checkpoint.extent == Extent::Unread {
                continue;
            }

            let closed =
                entry.split.take_if(|split| split.is_committed && (split.is_released || split.is_cut));
            if let Some(split) = closed {
                change.close.push(split.id);
            }

            // If the file has gone, its checkpoint is stored even before the split closes. Otherwise a new
            // task would find a split without a file, and report lost records.
            let is_final = match &entry.split {
                Some(split) => split.is_committed && entry.file.is_none(),
                None => true,
            };
            if is_final {
                let previous = self.stored.insert(*key, entry.file_checkpoint);
                if previous != Some(entry.file_checkpoint) {
                    change.finish.push((*key, entry.file_checkpoint.encode().into()));
                }
            }
        }

        let forgotten = self.stored.extract_if(.., |key, _| !self.entries.contains_key(key));
        change.forget.extend(forgotten.map(|(key, _)| key));
        change
    }
}

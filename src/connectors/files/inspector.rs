//! Computes the checksums by which a file source recognizes its files, and tracks the files that cannot be
//! read.
//!
//! Logs are renamed, copied and compressed, so names do not identify them. After each listing, the planner
//! therefore asks for the *offset* of files at certain positions, that is the length (`major`) and the CRC-32
//! of their content up to there. The answers are cached for as long as that version of the file is listed.
//!
//! A bad file is *set aside*: it is reported as a warning and skipped, and tried again with exponential
//! backoff.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_types::{Class, Error, Offset};
use parking_lot::Mutex;

use super::{
    content::{Access, Content},
    is_outdated,
    listing::{File, Listing},
    plan::Contents,
    warnings::Finding,
};

/// The backoff for a bad file. Even an unchanged file is tried again, since the cause may be a missing
/// permission. A new version is tried at once.
const FIRST_RETRY_US: u64 = 1_000_000;
const MAX_RETRY_US: u64 = 600_000_000;
const BUFFER_BYTES: u64 = 2 << 20;

/// The checksums and the errors of the listed versions of files. Clones share them.
#[derive(Clone)]
pub(super) struct Inspector {
    /// `None` for Parquet, which has no content that a later version could continue.
    access: Option<Access>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The time of the last listing, which serves as the clock of the backoff.
    listed_us: u64,
    /// The computed offsets, by the file's id and version and the position that was asked for.
    offsets: BTreeMap<(u64, u64, u64), Offset>,
    /// The bad files, by id and version.
    bad: BTreeMap<(u64, u64), BadFile>,
}

struct BadFile {
    name: String,
    error: Error,
    tried_us: u64,
    pause_us: u64,
}

impl Inspector {
    pub(super) fn new(access: Option<Access>) -> Self {
        Inspector { access, state: Arc::default() }
    }

    /// Forgets the versions that are no longer listed.
    pub(super) fn refresh(&self, listing: &Listing, listed_us: u64) {
        let listed: BTreeSet<_> = listing.files.iter().map(|file| (file.id, file.version)).collect();
        let mut state = self.state.lock();
        state.listed_us = listed_us;
        state.offsets.retain(|(id, version, _), _| listed.contains(&(*id, *version)));
        state.bad.retain(|key, _| listed.contains(key));
    }

    /// Sets a file aside, unless the error only says that its listing is outdated.
    pub(super) fn set_aside(&self, file: &File, error: Error) {
        self.set_aside_for(file, error, FIRST_RETRY_US);
    }

    fn set_aside_for(&self, file: &File, error: Error, first_pause_us: u64) {
        if is_outdated(&error) {
            return;
        }

        let mut state = self.state.lock();
        let key = (file.id, file.version);
        let pause_us = match state.bad.get(&key) {
            Some(bad) => (2 * bad.pause_us).min(MAX_RETRY_US),
            None => first_pause_us,
        };
        let bad = BadFile { name: file.name.clone(), error, tried_us: state.listed_us, pause_us };
        state.bad.insert(key, bad);
    }

    /// Notes that a file could be read.
    pub(super) fn clear(&self, file: &File) {
        self.state.lock().bad.remove(&(file.id, file.version));
    }

    /// Whether a file is bad, and not due for another try.
    pub(super) fn is_set_aside(&self, file: &File) -> bool {
        let state = self.state.lock();
        let Some(bad) = state.bad.get(&(file.id, file.version)) else { return false };
        state.listed_us < bad.tried_us + bad.pause_us
    }

    /// One warning for each bad file.
    pub(super) fn findings(&self) -> Vec<Finding> {
        self.state.lock().bad.values().map(|bad| Finding::bad(&bad.name, &bad.error)).collect()
    }
}

/// The inspector's calls block.
impl Contents for Inspector {
    fn offset(&mut self, file: &Arc<File>, from: Offset, upto: u64) -> Option<Offset> {
        let Some(access) = &self.access else { return Some(from) };
        if upto <= from.major {
            return Some(from);
        }

        let key = (file.id, file.version, upto);
        let cached = self.state.lock().offsets.get(&key).copied();
        if cached.is_some() || self.is_set_aside(file) {
            return cached;
        }

        let buffer_bytes = (upto - from.major).clamp(4 << 10, BUFFER_BYTES) as usize;
        let content = match Content::open(access, file, buffer_bytes) {
            Ok(content) => content,
            Err(error) => {
                self.set_aside(file, error);
                return None;
            }
        };
        let offset = match content.offset(from, upto) {
            Ok(offset) => offset,
            Err(error) => {
                // A damaged file gets the longest pause at once: damage does not go away by itself, and the
                // other files wait during each try.
                let pause_us = if error.class == Class::Invalid { MAX_RETRY_US } else { FIRST_RETRY_US };
                self.set_aside_for(file, error, pause_us);
                return None;
            }
        };

        self.clear(file);
        // An offset that continues from `from` takes the bytes before it on trust, so it is not cached.
        if from == Offset::ZERO {
            self.state.lock().offsets.insert(key, offset);
        }
        Some(offset)
    }
}

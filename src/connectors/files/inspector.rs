//! Computes the checksums of files, and sets aside those that cannot be read.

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

/// Backoff for a bad file that has not changed: its cause may be a permission. A new version is tried at
/// once.
const FIRST_RETRY_US: u64 = 1_000_000;
const MAX_RETRY_US: u64 = 600_000_000;
const BUFFER_BYTES: u64 = 2 << 20;

/// The findings about the listed versions of files. Clones share them.
#[derive(Clone)]
pub(super) struct Inspector {
    /// None for Parquet, which has no content that a later version could continue.
    access: Option<Access>,
    state: Arc<Mutex<State>>,
}

/// The cache's keys begin with the id and the version of a file.
#[derive(Default)]
struct State {
    listed_us: u64,
    offsets: BTreeMap<(u64, u64, u64), Offset>,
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
        if !is_outdated(&error) {
            let mut state = self.state.lock();
            let key = (file.id, file.version);
            let pause_us =
                state.bad.get(&key).map_or(first_pause_us, |bad| (2 * bad.pause_us).min(MAX_RETRY_US));
            let bad = BadFile { name: file.name.clone(), error, tried_us: state.listed_us, pause_us };
            state.bad.insert(key, bad);
        }
    }

    /// Notes that a file could be read.
    pub(super) fn clear(&self, file: &File) {
        self.state.lock().bad.remove(&(file.id, file.version));
    }

    /// Whether a file is bad, and not due for another try.
    pub(super) fn is_set_aside(&self, file: &File) -> bool {
        let state = self.state.lock();
        state
            .bad
            .get(&(file.id, file.version))
            .is_some_and(|bad| state.listed_us < bad.tried_us + bad.pause_us)
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        self.state.lock().bad.values().map(|bad| Finding::bad(&bad.name, &bad.error)).collect()
    }
}

/// The inspector's calls block.
impl Contents for Inspector {
    fn offset(&mut self, file: &Arc<File>, from: Offset, upto: u64) -> Option<Offset> {
        let Some(access) = self.access.as_ref().filter(|_| upto > from.major) else { return Some(from) };
        let key = (file.id, file.version, upto);
        let known = self.state.lock().offsets.get(&key).copied();
        if known.is_some() || self.is_set_aside(file) {
            return known;
        }
        let content = Content::open(access, file, (upto - from.major).clamp(4 << 10, BUFFER_BYTES) as usize);
        let content = content.map_err(|error| self.set_aside(file, error)).ok()?;
        // Damage does not pass by itself, and the other files wait during each try.
        let failed = |error: Error| {
            let pause_us = if error.class == Class::Invalid { MAX_RETRY_US } else { FIRST_RETRY_US };
            self.set_aside_for(file, error, pause_us);
        };
        let offset = content.offset(from, upto).map_err(failed).ok()?;
        self.clear(file);
        self.state.lock().offsets.extend((from == Offset::ZERO).then_some((key, offset)));
        Some(offset)
    }
}

//! "No row expires before it is archived, and the archive has each event and each change exactly once" (rule
//! 119). "A queued label is applied exactly once and in order, unless its event exists nowhere" (rule 120).
//!
//! The oracle derives the states of each event from the committed log, and knows nothing of watermarks. Less
//! is promised for two kinds of events. Those of an erased entity may leave the archive at any time. And if a
//! partition has lost entries, the archive may have those too, and may get a change a second time.

mod log;
mod windows;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_core::{
    archive::{ArchivedRow, Image, Manifest, MemoryStore, Table},
    partition::{Change, Entry, LabelQueue, MapView, View},
    store::Record,
};
use embergrid_types::{Generation, Key, MapId, PartitionId};

use self::log::{Event, Log, State, Step, row_of};
pub(crate) use self::windows::Bounds;
use super::{Oracles, Timeline, Verdict, ensure, erasures};
use crate::{cluster::Seen, purchases::label_changes};

/// The images of each key in the files of a manifest, in their order.
type Images = BTreeMap<Vec<u8>, Vec<(Table, Image)>>;

/// The events of the archived map.
#[derive(Default)]
pub(crate) struct Ledger {
    logs: BTreeMap<(PartitionId, Generation), Log>,
    /// The manifest that was read last, and its images.
    manifest: Option<Arc<Manifest>>,
    images: Images,
    pub(crate) seen: Seen,
}

/// Whether an archiver or a recall may make this change.
pub(super) fn is_of_job(view: &View, change: &Change) -> bool {
    let (Change::Expire { map, .. } | Change::Recall { map, .. } | Change::Put { map, old: Some(_), .. }) =
        change
    else {
        return false;
    };
    view.maps.get(map).is_some_and(|view| view.map.archive.is_some())
}

/// Whether the archive must have exactly the states that the log gives an event.
fn is_exact(oracles: &Oracles, key: &[u8], id: i64) -> bool {
    oracles.holds(&Key::from_packed(key).unwrap()) && !oracles.erasures.may_erase(id)
}

impl Ledger {
    /// Follows the new entries of a partition's present generation, and those that it has inherited.
    pub(crate) fn follow(
        &mut self,
        oracles: &Oracles,
        map: &MapView,
        partition: PartitionId,
        now_us: u64,
    ) -> Verdict {
        let history = oracles.of(partition);
        let log = self.logs.entry((partition, history.generation())).or_default();
        for entry in &history.timeline().entries[log.followed..] {
            let mut step = Step { oracles, map, entry, now_us, log: &mut *log, seen: &mut self.seen };
            step.follow().map_err(|broken| format!("partition {partition}: {broken}: {entry:?}"))?;
            log.followed += 1;
        }
        Ok(())
    }

    /// The files of the latest manifest have each row that an entry expires, with its last label. Only a late
    /// score may still be an unarchived change.
    pub(crate) fn check_expiries(
        &mut self,
        oracles: &Oracles,
        map: &MapView,
        files: &MemoryStore,
        entry: &Entry,
    ) -> Verdict {
        for change in &entry.changes {
            let Change::Expire { old, .. } = change else { continue };
            let expired = State::of(map, old);
            if oracles.erasures.may_erase(expired.id) {
                continue;
            }

            self.read(files)?;
            let last = self.images.get(old.key()).and_then(|images| images.last());
            let archived =
                last.filter(|(_, image)| !image.is_removed).map(|(_, image)| State::of(map, &image.record));
            let is_archived = archived.is_some_and(|archived| {
                expired.review.is_none()
                    || expired.review == archived.review
                    || !is_exact(oracles, old.key(), expired.id)
            });
            ensure(is_archived, || format!("{expired:?} expires, and the archive has {archived:?}"))?;
        }
        Ok(())
    }

    /// Reads the files of the latest manifest, unless it has done so.
    fn read(&mut self, store: &MemoryStore) -> Verdict {
        let latest = store.manifest();
        if latest.as_ref().map(Arc::as_ptr) == self.manifest.as_ref().map(Arc::as_ptr) {
            return Ok(());
        }

        let mut files = store.files();
        self.images.clear();
        for file in latest.iter().flat_map(|manifest| &manifest.files) {
            let images =
                files.remove(&file.path).ok_or_else(|| format!("{} is listed, and gone", file.path))?;
            for image in images {
                self.images.entry(image.record.key().to_vec()).or_default().push((file.table, image));
            }
        }
        for images in self.images.values_mut() {
            images.sort_by_key(|(_, image)| image.sequence);
        }
        self.manifest = latest;
        Ok(())
    }

    /// No listed file has one of the erased addresses.
    pub(crate) fn check_erased(
        &mut self,
        map: &MapView,
        files: &MemoryStore,
        erased: &BTreeSet<i64>,
    ) -> Verdict {
        self.read(files)?;
        let mut images = self.images.values().flatten();
        let said = images.try_for_each(|(_, image)| erasures::check(erased, map.map.id, &image.record));
        said.map_err(|broken| format!("in the archive, {broken}"))
    }

    /// A file that the latest manifest does not list.
    pub(crate) fn unlisted(store: &MemoryStore) -> Option<String> {
        let mut files = store.files();
        for file in store.manifest().iter().flat_map(|manifest| &manifest.files) {
            files.remove(&file.path);
        }
        files.into_keys().next()
    }

    /// Something in a partition that has yet to expire, to be archived, or to be recalled.
    pub(crate) fn unfinished(timeline: &Timeline, map: MapId) -> Option<String> {
        let waits = |record: &Record| {
            LabelQueue::unpack(record).unwrap().labels.iter().any(|label| label.waits(false))
        };
        let ((table, _), record) = timeline.rows.iter().find(|((table, _), record)| {
            *table == map
                || *table == map.unarchived_changes()
                || (*table == map.queued_labels() && waits(record))
        })?;
        Some(format!("{record:?} stays in table {table}"))
    }

    /// The events of the present generations.
    fn events<'a>(&'a self, oracles: &'a Oracles) -> impl Iterator<Item = (&'a Vec<u8>, &'a Event)> {
        let present =
            self.logs.iter().filter(|((at, generation), _)| oracles.of(*at).generation() == *generation);
        present.flat_map(|(_, log)| &log.events)
    }

    /// Whether any generation has removed the event of a key.
    fn was_removed(&self, key: &[u8]) -> bool {
        let mut events = self.logs.values().filter_map(|log| log.events.get(key));
        events.any(|event| event.states.iter().any(|(_, state)| state.is_none()))
    }

    /// A scan has each event once, in a state that it has had since the scan began.
    pub(crate) fn check_scan(
        &self,
        oracles: &Oracles,
        map: &MapView,
        begun_us: u64,
        rows: &[ArchivedRow],
    ) -> Verdict {
        let mut scanned = BTreeMap::new();
        for ArchivedRow { record, .. } in rows {
            let state = State::of(map, record);
            ensure(scanned.insert(record.key(), state).is_none(), || format!("a scan has {state:?} twice"))?;
        }

        for (key, event) in self.events(oracles) {
            let Some((_, Some(first))) = event.states.first() else { continue };
            let found = scanned.get(&key[..]).copied();
            let earlier = event.states.partition_point(|(at_us, _)| *at_us < begun_us);
            let is_possible =
                event.states[earlier.saturating_sub(1)..].iter().any(|(_, state)| *state == found)
                    || (earlier == 0 && found.is_none());
            ensure(is_possible || !is_exact(oracles, key, first.id), || {
                format!("a scan since {begun_us} has {found:?} for {event:?}")
            })?;
        }
        Ok(())
    }

    /// At the end, the files have what the logs have, and no label is left behind.
    pub(crate) fn check_files(&mut self, oracles: &Oracles, map: &MapView, files: &MemoryStore) -> Verdict {
        self.read(files)?;
        for (key, images) in &self.images {
            let id = State::of(map, &images[0].1.record).id;
            if !oracles.erasures.may_erase(id) {
                check_images(map, images).map_err(|broken| format!("visit {id} in the archive: {broken}"))?;
            }
            self.seen.archived_images += images.len() as u64;

            let is_committed = self.logs.values().any(|log| log.events.contains_key(key));
            ensure(is_committed, || format!("visit {id} is archived, and was never committed"))?;
        }

        for (key, event) in self.events(oracles) {
            let Some((_, Some(first))) = event.states.first() else { continue };
            let images = self.images.get(key).into_iter().flatten();
            let archived: Vec<_> =
                images.map(|(_, image)| (!image.is_removed).then(|| State::of(map, &image.record))).collect();

            let is_right = if is_exact(oracles, key, first.id) {
                let is_left_behind = event.present().is_some() && !event.queued.is_empty();
                !is_left_behind && event.states.iter().map(|(_, state)| state).eq(&archived)
            } else {
                archived.last().is_some_and(Option::is_some)
                    || oracles.erasures.may_erase(first.id)
                    || self.was_removed(key)
            };
            ensure(is_right, || format!("the archive has {archived:?} for {event:?}"))?;
        }
        Ok(())
    }
}

/// The images of one key are an event and its changes, which keep what it was served. Only after a removal
/// can another event follow.
fn check_images(map: &MapView, images: &[(Table, Image)]) -> Verdict {
    let mut before: Option<&Image> = None;
    for (table, image) in images {
        let state = State::of(map, &image.record);
        let event = before.filter(|before| !before.is_removed).map(|before| State::of(map, &before.record));
        ensure(before.is_none_or(|before| before.sequence < image.sequence), || {
            format!("{state:?} is there twice")
        })?;

        let follows = match event {
            Some(event) => *table == Table::Changes && event.fixed == state.fixed,
            None => *table == Table::Events && !image.is_removed,
        };
        ensure(follows, || format!("{state:?} in {table:?} follows {event:?}"))?;

        let times = label_changes(row_of(map, &image.record));
        let is_dated = times.is_sorted() && (times.len() % 2 == 1) == (state.is_fraud == Some(true));
        ensure(is_dated, || format!("the label of {state:?} has changed at {times:?}"))?;
        before = Some(image);
    }
    Ok(())
}

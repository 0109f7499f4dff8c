//! The manifest: the list of an archive's files, and how far they reach in each partition.

use std::collections::BTreeMap;

use embergrid_catalog::{ArchiveOwner, ArchiveSummary, MapIdentity};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Generation, Key, PartitionId, RowVersion, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Day, StoredFile};
use crate::partition::{LatestTimes, MapView};

/// The state of an archive after one commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The number of the commit, counted from 1.
    pub number: u64,
    /// The map that has created the archive.
    pub origin: MapIdentity,
    /// The only map that may write it now.
    pub owner: ArchiveOwner,
    /// The latest event time that the archive had when its owner took it over. `None` for its first owner.
    pub inherited: Option<Timestamp>,
    /// The newest schema that the owner has written with. An archiver that knows only an older one must not
    /// rewrite files, because it would leave out the newer columns.
    pub schema: SchemaId,
    /// The latest event time that was archived, but none that was in the future then. The `ttl` of the map and
    /// the `keep` of the archive count back from it.
    pub newest: Option<Timestamp>,
    /// The latest times in the rows that the archive lacks: they had expired before it began, or have been
    /// deleted from it. A window that reaches back to them would be too low.
    pub horizon: LatestTimes,
    /// The watermark of each of the owner's partitions that has been archived.
    pub watermarks: BTreeMap<PartitionId, Watermark>,
    /// The files, in the order in which they were added.
    pub files: Vec<DataFile>,
}

/// How far the archive has the log of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// The generation of that log.
    pub generation: Generation,
    /// The archive has all rows and changes up to this version.
    pub version: RowVersion,
    /// The watermark has started over, as after a restore, when the archive had events up to this time. The
    /// partition's rows up to then may be archived already.
    pub restarted_at: Option<Timestamp>,
}

/// The two tables of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Table {
    /// The rows as they were first written.
    Events,
    /// The rows after each later change.
    Changes,
}

impl Table {
    /// The name of its directory.
    pub fn name(self) -> &'static str {
        match self {
            Table::Events => "events",
            Table::Changes => "changes",
        }
    }
}

/// A file with images of one table and one day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataFile {
    /// Its path within the archive.
    pub path: String,
    /// Its table.
    pub table: Table,
    /// The day of its events.
    pub day: Day,
    /// Names its *run*: the files that were written together, and whose ranges of keys do not overlap. It is
    /// the number of their commit.
    pub run: u64,
    /// The schema whose columns it has.
    pub schema: SchemaId,
    /// The number of its images.
    pub rows: u64,
    /// The key of its first image.
    pub first_key: Key,
    /// The key of its last image.
    pub last_key: Key,
    /// The earliest event time in it.
    pub oldest: Timestamp,
    /// The latest times in it.
    pub latest: LatestTimes,
    /// The time at which the last of its images was archived.
    pub archived_at: Timestamp,
    /// Its size and checksum.
    pub stored: StoredFile,
}

impl DataFile {
    /// The name of the directory of each day begins with this, which makes it a Hive partition.
    pub const DAY_PREFIX: &str = "archive_day=";

    /// The path of a new file. It has the number of the commit that is to add it, and a `name` that no other
    /// attempt at that commit uses.
    pub(super) fn path_of(table: Table, day: Day, commit: u64, name: &str) -> String {
        format!("{}/{}{day}/{commit:010}-{name}.parquet", table.name(), Self::DAY_PREFIX)
    }

    /// Whether a text has the form of a file's path.
    pub fn is_path(text: &str) -> bool {
        let [table, day, _] = text.splitn(4, '/').collect::<Vec<_>>()[..] else { return false };
        let is_table = table == Table::Events.name() || table == Table::Changes.name();
        is_table && day.starts_with(Self::DAY_PREFIX) && Self::commit_of(text).is_some() && text.len() <= 128
    }

    /// The commit for which the file of this path was written; none if it is no file of an archiver.
    pub(super) fn commit_of(path: &str) -> Option<u64> {
        let (_, name) = path.strip_suffix(".parquet")?.rsplit_once('/')?;
        let (commit, _) = name.split_once('-')?;
        if commit.len() == 10 { commit.parse().ok() } else { None }
    }
}

impl Manifest {
    /// The state before the first commit.
    pub(super) fn empty(origin: MapIdentity, owner: ArchiveOwner) -> Self {
        Manifest {
            number: 0,
            origin,
            owner,
            inherited: None,
            schema: SchemaId::default(),
            newest: None,
            horizon: LatestTimes::default(),
            watermarks: BTreeMap::new(),
            files: Vec::new(),
        }
    }

    /// The same files under another owner, for which the watermarks and the schema ids mean nothing.
    pub(super) fn taken_over(&self, owner: ArchiveOwner) -> Self {
        Manifest {
            owner,
            inherited: self.latest_event(),
            schema: SchemaId::default(),
            watermarks: BTreeMap::new(),
            ..self.clone()
        }
    }

    /// Whether it lists the file of this path.
    pub(super) fn has(&self, path: &str) -> bool {
        self.files.iter().any(|file| file.path == path)
    }

    /// The latest event time in its files.
    pub(super) fn latest_event(&self) -> Option<Timestamp> {
        self.files.iter().filter_map(|file| file.latest.event).max()
    }

    /// The files of each day.
    pub(super) fn days(&self) -> BTreeMap<Day, Vec<&DataFile>> {
        let mut days = BTreeMap::<_, Vec<_>>::new();
        for file in &self.files {
            days.entry(file.day).or_default().push(file);
        }
        days
    }

    /// Takes files out of the archive, and raises the horizon above their rows.
    pub(super) fn give_up(&mut self, is_given_up: impl Fn(&DataFile) -> bool) {
        for file in self.files.extract_if(.., |file| is_given_up(file)) {
            self.horizon.raise(file.latest);
        }
    }

    /// The days that are older than `keep_ms`. As with a `ttl`, there are two clocks: a day is old if it ended
    /// that long before the newest event, or if nothing was archived for it for that long.
    pub(super) fn old_days(&self, keep_ms: u64, now: Timestamp) -> Vec<Day> {
        let mut old = Vec::new();
        for (day, files) in self.days() {
            let is_behind = self.newest.is_some_and(|newest| day.end() <= before(newest, keep_ms));
            let is_untouched = files.iter().all(|file| file.archived_at <= before(now, keep_ms));
            if is_behind || is_untouched {
                old.push(day);
            }
        }
        old
    }

    /// The horizon of each of the windows of the map `view`.
    pub(super) fn horizons(&self, view: &MapView) -> Horizons {
        let mut horizons = Horizons::default();
        if let Some(time) = self.horizon.event {
            horizons.raise(view.map.id, time);
        }

        // Windows over a label count a row from the time of that label.
        for (_, windows) in view.enricher.iter().flat_map(|enricher| enricher.windows()) {
            let horizon = if windows.on.is_some() { self.horizon.label } else { self.horizon.event };
            if let Some(time) = horizon {
                horizons.raise(windows.id, time);
            }
        }
        horizons
    }

    /// The counts of its contents.
    pub(super) fn summary(&self) -> ArchiveSummary {
        let rows = |table| self.files.iter().filter(|file| file.table == table).map(|file| file.rows).sum();
        ArchiveSummary {
            events: rows(Table::Events),
            changes: rows(Table::Changes),
            files: self.files.len() as u64,
            bytes: self.files.iter().map(|file| file.stored.bytes).sum(),
            oldest: self.files.iter().map(|file| file.oldest).min(),
            newest: self.latest_event(),
        }
    }
}

/// The time `ms` milliseconds before another.
pub(super) fn before(time: Timestamp, ms: u64) -> Timestamp {
    Timestamp(time.0.saturating_sub_unsigned(ms))
}

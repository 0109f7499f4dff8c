//! The catalog's part of an archive, which keeps the events of a map as Parquet files (protocol rule 119).
//!
//! The definition of a map has the [`Archive`]: where the files are, and whose they are. The files themselves
//! are listed in a *manifest* beside them, so the catalog needs only a short [`ArchiveState`]. That has what
//! the *archiver*, the task that writes the files, has last reported. It is also the way to ask the archiver
//! for something: a request raises a counter, and a later report answers it. So a request survives the failure
//! of the archiver's node.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::resource::archive::ArchiveStatus;
use embergrid_base::row::schema_file::ArchiveSettings;
use embergrid_types::{CatalogVersion, ConnectorsVersion, Error, MapId, NodeId, Result, Timestamp};
use serde::{Deserialize, Serialize};

use super::Map;
use crate::state::Catalog;

/// The bounds of the default for `max_age`, in milliseconds. Between them it is the map's `ttl`.
const DEFAULT_MAX_AGE_MS: (u64, u64) = (1_000, 60_000);

/// The archive of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The settings in the map's spec.
    pub settings: ArchiveSettings,
    /// The name of the column of event times, which assigns each row to a day.
    pub time: String,
    /// The map that has first had this archive. A map that is restored from a backup has other ids, but keeps
    /// this, and so may continue the files of its original.
    pub origin: MapIdentity,
    /// The catalog version after which the archive has had its present location.
    pub since: CatalogVersion,
}

/// Identifies a map among those of all clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapIdentity {
    /// The id of its cluster.
    pub cluster: u64,
    /// Its id there.
    pub map: MapId,
}

/// The one writer of an archive: a map of one cluster, for as long as it keeps its archive in that place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveOwner {
    /// The map.
    pub map: MapIdentity,
    /// The [version](Archive::since) at which the map got the archive.
    pub since: CatalogVersion,
}

/// What the cluster knows about the files of an archive, and what it has asked of the archiver. Backups do
/// not have it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ArchiveState {
    /// The number of the last manifest that was reported. A store that has no such manifest has lost files.
    pub commit: u64,
    /// The contents of that manifest.
    pub summary: ArchiveSummary,
    /// The queued labels in the last round.
    pub labels: QueuedLabels,
    /// The number of the last request.
    pub requested: u64,
    /// The number of the last request that the archiver has fulfilled, or has failed at.
    pub answered: u64,
    /// The number of the last request that the archiver has fulfilled.
    pub fulfilled: u64,
    /// What the unanswered requests ask for, besides a flush.
    pub request: ArchiveRequest,
    /// The error of the archiver's last round, if that has failed.
    pub error: Option<Error>,
    /// The error of the last compaction or erasure, if that has failed.
    pub warning: Option<Error>,
}

impl ArchiveState {
    /// The outcome of the request with this number; `None` until it is answered.
    pub fn outcome(&self, request: u64) -> Option<Result<()>> {
        if self.fulfilled >= request {
            return Some(Ok(()));
        }
        if self.answered < request {
            return None;
        }

        // A later round may have cleared the error, although the archive is still behind.
        let interrupted = || Error::unavailable("the flush of the archive was interrupted");
        Some(Err(self.error.clone().unwrap_or_else(interrupted)))
    }
}

/// Counts of the contents of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSummary {
    /// The rows of the table of events.
    pub events: u64,
    /// The rows of the table of changes.
    pub changes: u64,
    /// The number of files.
    pub files: u64,
    /// The size of all files.
    pub bytes: u64,
    /// The earliest event time.
    pub oldest: Option<Timestamp>,
    /// The latest event time.
    pub newest: Option<Timestamp>,
}

/// The numbers of the labels that are queued for archived rows (protocol rule 120).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedLabels {
    /// Those that wait for a recall.
    pub waiting: u64,
    /// Those that could not be applied.
    pub failed: u64,
}

/// A request to the archiver. Every request is a *flush*: it is fulfilled when the archive has all that was
/// committed before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRequest {
    /// Whether to take the archive over from its present owner.
    pub continues: bool,
    /// The paths of damaged or missing files that the archive is to give up.
    pub discards: Vec<String>,
}

/// The archiver's account of its last work. It has the fields of [`ArchiveState`] with the same names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ArchiveReport {
    /// The number of the last manifest, or 0 if the archiver has not read one.
    pub commit: u64,
    /// The contents of that manifest.
    pub summary: ArchiveSummary,
    /// The queued labels in the last round.
    pub labels: QueuedLabels,
    /// The number of the last request that it has fulfilled, or has failed at.
    pub answered: u64,
    /// The number of the last request that it has fulfilled.
    pub fulfilled: u64,
    /// The error of the last round.
    pub error: Option<Error>,
    /// The error of the last compaction or erasure.
    pub warning: Option<Error>,
}

/// A change of the state of an archive.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveChange {
    /// Adds a request.
    Request(ArchiveRequest),
    /// Records a report.
    Report(Box<ArchiveReport>),
}

impl Map {
    /// The longest time between two rounds of its archiver, in milliseconds.
    pub fn archive_interval_ms(&self) -> u64 {
        let (shortest, longest) = DEFAULT_MAX_AGE_MS;
        let stated = self.archive.as_ref().and_then(|archive| archive.settings.max_age_ms);
        stated.unwrap_or_else(|| self.expiry.ttl_ms.unwrap_or(longest).clamp(shortest, longest))
    }

    /// Its archive.
    ///
    /// # Errors
    /// `invalid` if it has none.
    pub fn require_archive(&self) -> Result<&Archive> {
        self.archive.as_ref().ok_or_else(|| {
            Error::invalid(format!("the map `{}` has no archive", self.name))
                .hint("add the table `archive` to its spec, and run `embergrid apply`")
        })
    }
}

impl Catalog {
    /// The state of a map's archive. It is the default one until the first request or report.
    pub fn archive_state(&self, map: MapId) -> ArchiveState {
        self.archives.get(&map).cloned().unwrap_or_default()
    }

    /// The name under which this cluster writes the archive of a map.
    pub fn archive_owner(&self, map: &Map) -> Result<ArchiveOwner> {
        let since = map.require_archive()?.since;
        Ok(ArchiveOwner { map: MapIdentity { cluster: self.cluster, map: map.id }, since })
    }

    /// The node that runs the archiver of a map; none if no node can. As with a connector, it is the primary
    /// of a home partition (protocol rule 75).
    pub fn archive_node(&self, map: &Map) -> Option<NodeId> {
        self.task_node(map.id.0.into(), &map.archive.as_ref()?.settings.connection)
    }

    /// The error that says why a map has no [node for its archiver](Self::archive_node).
    pub fn no_archive_node(&self, map: &Map) -> Error {
        let connection = map.archive.as_ref().map_or("", |archive| &archive.settings.connection);
        if self.connection(connection).is_err() {
            return Error::invalid(format!("the connection `{connection}` of the archive does not exist"))
                .hint("apply that connection");
        }
        Error::unavailable(format!("no running node can use the connection `{connection}`"))
            .hint("start a node whose connectors are enabled, and that is built for this type of connection")
    }

    /// The status of a map's archive, if it has one.
    pub fn archive_status(&self, map: &Map) -> Option<ArchiveStatus> {
        map.archive.as_ref()?;
        let ArchiveState { summary, labels, error, warning, .. } = self.archive_state(map.id);
        let member = self.archive_node(map).and_then(|node| self.member(node));
        let error = if member.is_some() { error } else { Some(self.no_archive_node(map)) };

        Some(ArchiveStatus {
            node: member.map(|member| member.node.name.clone()),
            events: summary.events,
            changes: summary.changes,
            files: summary.files,
            bytes: summary.bytes,
            oldest: summary.oldest.map(|time| time.to_string()),
            newest: summary.newest.map(|time| time.to_string()),
            waiting_labels: labels.waiting,
            failed_labels: labels.failed,
            error: error.as_ref().map(with_hint),
            warning: warning.as_ref().map(with_hint),
        })
    }

    /// Applies a change of the state of an archive. `since` is the [version](Archive::since) that the sender
    /// knows.
    pub(crate) fn change_archive(
        &mut self,
        map: MapId,
        since: CatalogVersion,
        change: &ArchiveChange,
    ) -> Result<()> {
        let archive = self.map_by_id(map).and_then(|map| map.archive.as_ref());
        if archive.is_none_or(|archive| archive.since != since) {
            return Err(Error::conflict("the map's archive has been removed or moved").hint("try again"));
        }

        let state = self.archives.entry(map).or_default();
        match change {
            ArchiveChange::Request(request) => {
                state.requested += 1;
                state.request.continues |= request.continues;
                state.request.discards.extend_from_slice(&request.discards);
            }
            ArchiveChange::Report(report) => {
                // A node that has lost the archiver may report late.
                if report.commit >= state.commit {
                    state.commit = report.commit;
                    state.summary = report.summary;
                    state.labels = report.labels;
                }
                state.fulfilled = state.fulfilled.max(report.fulfilled);
                if report.answered >= state.answered {
                    state.answered = report.answered;
                    state.error.clone_from(&report.error);
                    state.warning.clone_from(&report.warning);
                }
                if state.answered >= state.requested {
                    state.request = ArchiveRequest::default();
                }
            }
        }

        // Partitions need not know of this, so the catalog's main version stays.
        self.connectors_version = ConnectorsVersion(self.connectors_version.0 + 1);
        Ok(())
    }
}

fn with_hint(error: &Error) -> String {
    match &error.hint {
        Some(hint) => format!("{}; {hint}", error.message),
        None => error.message.to_string(),
    }
}

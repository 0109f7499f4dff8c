//! The table `archive` of a map's spec, and the status of that archive.

use embergrid_base::row::{Expiry, duration, schema_file::ArchiveSettings};
use embergrid_types::{Error, check_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    SpecError,
    backup::check_directory,
    connection::{ConnectionSpec, Serves},
    map::{Checked, MapSpec},
};

/// The shortest `max_age`, in milliseconds. Each round of the archiver scans the map and writes files.
const MIN_MAX_AGE_MS: u64 = 1_000;

/// An archive keeps the events of a map as Parquet files, so that they can leave memory. No row expires
/// before it is archived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSpec {
    /// The name of a connection of type `files` or `s3` that has `serves = "archives"`.
    pub connection: String,
    /// The directory of the archive, relative to the connection. The default is the map's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Events are deleted from the archive at this age, such as `400d`. By default they are kept for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
    /// New events and labels are written to the archive after this time at the latest. The default is `1m`,
    /// or the map's `ttl` if that is shorter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
}

/// The state of a map's archive. Times are in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// A reply and a part of another status need different schemas, which cannot share a name.
#[schemars(inline)]
pub struct ArchiveStatus {
    /// The node that writes the archive, or null if no node can.
    pub node: Option<String>,
    /// The number of events in the archive.
    pub events: u64,
    /// The number of later changes of those events, such as labels.
    pub changes: u64,
    /// The number of Parquet files.
    pub files: u64,
    /// The size of the files.
    pub bytes: u64,
    /// The earliest event time in the archive.
    pub oldest: Option<String>,
    /// The latest event time in the archive.
    pub newest: Option<String>,
    /// The number of queued labels that wait until their rows are recalled, as of the last round of archiving.
    pub waiting_labels: u64,
    /// The number of queued labels that could not be applied, at the same time.
    pub failed_labels: u64,
    /// The reason why nothing is archived at present. No row leaves memory until it is fixed.
    pub error: Option<String>,
    /// The reason why files cannot be compacted or erased at present. New events are still archived.
    pub warning: Option<String>,
}

impl ArchiveSpec {
    /// The spec that has these settings.
    pub(super) fn of(settings: &ArchiveSettings) -> Self {
        let time = |ms: u64| duration::format(ms.cast_signed());
        ArchiveSpec {
            connection: settings.connection.clone(),
            path: Some(settings.path.clone()),
            keep: settings.keep_ms.map(time),
            max_age: settings.max_age_ms.map(time),
        }
    }

    /// Checks everything that does not depend on the connection. `map` is the spec of the map `name`.
    pub(super) fn check(&self, name: &str, map: &MapSpec) -> Checked<ArchiveSettings> {
        if !map.events && map.rolling.is_none() {
            let error = Error::invalid("only a map of events can have an archive");
            return Err(SpecError::at("archive")(error.hint("write `events = true`, or add `rolling`")));
        }
        if map.max_idle.is_some() {
            let error = Error::invalid("a map with an archive cannot have `max_idle`");
            return Err(SpecError::at("max_idle")(error.hint("use `ttl`")));
        }

        check_name("connection", &self.connection).map_err(SpecError::at("archive.connection"))?;
        let path = self.path.as_deref().unwrap_or(name);
        check_directory("archive.path", path)?;

        let keep_ms = self.keep.as_deref().map(Expiry::parse_ms).transpose();
        let keep_ms = keep_ms.map_err(SpecError::at("archive.keep"))?;

        // A label of a row in memory would otherwise bring a deleted day back, without its other events.
        let ttl_ms = map.expiry()?.ttl_ms.unwrap_or(u64::MAX);
        if keep_ms.is_some_and(|keep_ms| keep_ms < ttl_ms) {
            let error = Error::invalid("the archive would delete events that are still in memory");
            return Err(SpecError::at("archive.keep")(error.hint("give the map a `ttl` that is shorter")));
        }

        let max_age_ms = self.max_age.as_deref().map(Expiry::parse_age_ms).transpose();
        let max_age_ms = max_age_ms.map_err(SpecError::at("archive.max_age"))?;
        if max_age_ms.is_some_and(|ms| ms < MIN_MAX_AGE_MS) {
            return Err(SpecError::at("archive.max_age")(Error::invalid("expected `1s` or more")));
        }

        let path = path.trim_end_matches('/').to_owned();
        Ok(ArchiveSettings { connection: self.connection.clone(), path, keep_ms, max_age_ms })
    }
}

impl ConnectionSpec {
    /// Checks that the connection takes an archive in this directory.
    ///
    /// # Errors
    /// `invalid` if it does not.
    pub fn check_archive(&self, path: &str) -> embergrid_types::Result<()> {
        if matches!(self, ConnectionSpec::Files(files) if !files.shared) {
            return Err(Error::invalid("every node reads an archive, but its connection names one `node`")
                .hint("write `shared = true` in the connection, and mount its directory on all nodes"));
        }
        self.check_scope(Serves::Archives, path)
    }
}

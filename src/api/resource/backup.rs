//! The resource kind `backup`: a schedule of backups, with its spec, its status and the checks of the spec.
//!
//! Backups go to a directory of a *connection*, the resource that names an external system and its secrets.

use embergrid_types::{Result, check_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Spec, SpecError,
    cadence::Cadence,
    connection::{ConnectionSpec, Secret, Serves},
    connector_check::{check_secret, expect, is_text},
    map::Checked,
};

/// The maximum of `keep`, the number of complete backups that a schedule retains.
const MAX_KEPT: u32 = 1_000;

/// This resource schedules backups of the whole cluster. The first backup starts immediately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSpec {
    /// The connection to write to. It must have `serves = "backups"`.
    pub connection: String,
    /// The directory for the backups, within the connection. The default is the name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The interval between backups, from `1s` to `365d`. For example, `6h` starts them at 00:00, 06:00,
    /// 12:00 and 18:00 UTC.
    pub every: String,
    /// The time of day in UTC that the schedule is aligned to, such as `02:30`. The default is midnight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The number of complete backups to keep, from 1 to 1,000. Older ones are deleted when a new one is
    /// complete.
    pub keep: u32,
    /// The key that encrypts and authenticates the backups. Create it with `embergrid backup keygen`. Without
    /// a key, backups are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// If true, no backups are taken. A restore sets this to true, so that a restored copy does not write
    /// into the original cluster's backup directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

impl Spec for BackupSpec {
    const KIND: &'static str = "backup";
    type Status = BackupStatus;
}

/// The results of a schedule. Times are in RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// The node that takes the backups, or null if no node can.
    pub node: Option<String>,
    /// The location of the last complete backup. You can pass it to `embergrid restore`.
    pub last: Option<String>,
    /// The start time of the last complete backup. The backup contains every write before that time.
    pub last_at: Option<String>,
    /// The number of seconds since `last_at`.
    pub age_s: Option<u64>,
    /// The stored size of the last complete backup.
    pub bytes: Option<u64>,
    /// The ID of the key that encrypted the last complete backup, or null if it is not encrypted.
    pub key: Option<String>,
    /// The time at which the next backup is due, or null if the schedule is paused.
    pub next_at: Option<String>,
    /// The error, if the last attempt failed. Failed backups are retried.
    pub error: Option<String>,
    /// Problems that do not stop backups, such as a missing key or old backups that cannot be deleted.
    pub warnings: Vec<String>,
}

impl BackupSpec {
    /// Checks everything that does not depend on the connection, and returns the times of the backups.
    pub fn check(&self) -> Checked<Cadence> {
        check_name("connection", &self.connection).map_err(SpecError::at("connection"))?;
        if let Some(path) = &self.path {
            check_directory("path", path)?;
        }

        expect("keep", (1..=MAX_KEPT).contains(&self.keep), "1 to 1,000 backups")?;
        check_secret("key", self.key.as_ref())?;
        Cadence::parse("", &self.every, self.at.as_deref())
    }

    /// The directory of the schedule of this name, relative to its connection.
    pub fn directory<'a>(&'a self, name: &'a str) -> &'a str {
        self.path.as_deref().map_or(name, |path| path.trim_end_matches('/'))
    }

    /// Checks that the connection of the schedule of this name takes backups in its directory.
    ///
    /// # Errors
    /// `invalid` if it does not.
    pub fn check_against(&self, name: &str, connection: &ConnectionSpec) -> Result<()> {
        connection.check_scope(Serves::Backups, self.directory(name))
    }
}

/// Checks the value of the key `key`, which names a directory that the cluster writes to.
pub(super) fn check_directory(key: &str, path: &str) -> Checked<()> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte))
    };
    let is_directory = is_text(path) && path.trim_end_matches('/').split('/').all(is_name);
    let expected = "a relative directory such as `prod/payments`, whose names have letters, digits, `-`, `_`, \
                    `.` and `=`";
    expect(key, is_directory, expected)
}

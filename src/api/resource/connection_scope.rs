//! The scope of a connection: the kinds of connectors that it serves, and its allow-list of tables, topics or
//! paths.
//!
//! A connection holds the login to an external system, and only operators may change it. Other users define
//! the connectors (sources and sinks) that use it. The scope limits what those can reach with that login.

use std::path::{Path, PathBuf};

use embergrid_types::{Error, Result, shown_name};

use super::{
    SpecError,
    connection::{ConnectionSpec, Serves},
    map::Checked,
};

/// The hint for a connector that is outside the scope of its connection.
const WIDEN: &str = "use another connection, or ask a user with the grant `operate` to change this one";

impl ConnectionSpec {
    /// The connection's `serves`, and its allow-list if it has one.
    fn scope(&self) -> (Serves, Option<&[String]>) {
        match self {
            ConnectionSpec::Files(files) => (files.serves, files.paths.as_deref()),
            ConnectionSpec::Kafka(kafka) => (kafka.serves, kafka.topics.as_deref()),
            ConnectionSpec::Mqtt(mqtt) => (mqtt.serves, mqtt.topics.as_deref()),
            ConnectionSpec::Postgres(postgres) => (postgres.serves, postgres.tables.as_deref()),
            ConnectionSpec::S3(s3) => (s3.serves, s3.paths.as_deref()),
        }
    }

    /// The kind of users that it serves.
    pub fn serves(&self) -> Serves {
        self.scope().0
    }

    /// Whether sources or sinks may use it. Otherwise it is reserved for backups, or for archives.
    pub fn serves_connectors(&self) -> bool {
        !matches!(self.serves(), Serves::Backups | Serves::Archives)
    }

    /// The connection's `paths`, `topics` or `tables`; none if it allows all.
    pub fn allow_list(&self) -> Option<&[String]> {
        self.scope().1
    }

    /// One of its directories, as a path that is the same through any connection. Buckets are told apart only
    /// by their names, not by their endpoints.
    pub fn place(&self, directory: &str) -> PathBuf {
        PathBuf::from(match self {
            ConnectionSpec::Files(files) => format!("files/{}/{directory}", files.directory),
            ConnectionSpec::S3(s3) => format!("s3/{}/{directory}", s3.bucket),
            other => other.type_name().to_owned(),
        })
    }

    /// Whether its users may use a [place](Self::place), or anything in it.
    pub fn reaches(&self, target: &Path) -> bool {
        // Without an allow-list, they may use the whole connection.
        let allowed: Vec<&str> = match self.allow_list() {
            Some(paths) => paths.iter().map(String::as_str).collect(),
            None => vec![""],
        };
        let mut places = allowed.into_iter().map(|directory| self.place(directory));
        places.any(|place| target.starts_with(&place) || place.starts_with(target))
    }

    /// Checks the form of the allow-list.
    pub(super) fn check_allow_list(&self) -> Checked<()> {
        let Some(entries) = self.allow_list() else { return Ok(()) };
        let key = format!("{}s", self.location_key());

        let is_directory = |entry: &String| {
            let mut names = entry.trim_end_matches('/').split('/');
            !entry.contains(['*', '?', '[']) && names.all(|name| !matches!(name, "" | "." | ".."))
        };
        let expected = match self {
            _ if entries.is_empty() => "at least one entry; without the key, all are allowed",
            ConnectionSpec::Files(_) | ConnectionSpec::S3(_) if !entries.iter().all(is_directory) => {
                "relative directories such as `exports/daily`, without wildcards, `.` or `..`"
            }
            _ => return Ok(()),
        };
        Err(SpecError::at(key.as_str())(Error::invalid(format!("`{key}`: expected {expected}"))))
    }

    /// Checks that a connector of the given kind may use a topic, a table or a path.
    pub(super) fn check_scope(&self, kind: Serves, location: &str) -> Result<()> {
        let (serves, entries) = self.scope();
        let key = self.location_key();

        let rejection = match (serves, kind) {
            _ if serves == kind => None,
            (_, Serves::Backups) => {
                Some("does not have `serves = \"backups\"`, so sources could read the backups")
            }
            (_, Serves::Archives) => {
                Some("does not have `serves = \"archives\"`, so sources could read the archive")
            }
            (Serves::Both, _) => None,
            (Serves::Sources, _) => Some("serves only sources"),
            (Serves::Sinks, _) => Some("serves only sinks"),
            (Serves::Backups, _) => Some("serves only backups"),
            (Serves::Archives, _) => Some("serves only archives"),
        };
        if let Some(rejection) = rejection {
            return Err(Error::invalid(format!("its connection {rejection}")).hint(WIDEN));
        }

        if entries.is_some_and(|entries| !entries.iter().any(|entry| self.covers(entry, location))) {
            let message = format!("`{}` is not among the `{key}s` of its connection", shown_name(location));
            return Err(Error::invalid(message).hint(WIDEN));
        }
        Ok(())
    }

    /// Whether an entry of the allow-list permits a topic, a table or a path.
    fn covers(&self, entry: &str, location: &str) -> bool {
        if entry == location {
            return true;
        }

        // The part of the location that a wildcard at the end of the entry stands for.
        let matched_by = |wildcard: char| location.strip_prefix(entry.strip_suffix(wildcard)?);
        match self {
            ConnectionSpec::Files(_) | ConnectionSpec::S3(_) => Path::new(location).starts_with(entry),
            ConnectionSpec::Kafka(_) => matched_by('*').is_some(),
            ConnectionSpec::Mqtt(_) => matched_by('#').is_some(),
            // The wildcard stays within one schema: `pay*` does not permit `payroll.salaries`.
            ConnectionSpec::Postgres(_) => matched_by('*').is_some_and(|rest| !rest.contains('.')),
        }
    }
}

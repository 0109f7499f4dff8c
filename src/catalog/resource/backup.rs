//! The resource kind `backup`: a schedule that writes backups of the cluster into a directory of a connection
//! (a file system or an S3 bucket), and deletes old ones.
//!
//! A backup has the rows of all maps, whoever may read them. Besides storing schedules, this module therefore
//! keeps each directory private: see [`check_all`].

use std::{path::PathBuf, sync::Arc};

use embergrid_api::resource::{
    Spec, SpecError,
    backup::{BackupSpec, BackupStatus},
    cadence::Cadence,
    connection::ConnectionSpec,
};
use embergrid_types::{Error, Result, Timestamp};

use super::{
    change_set::{ChangeSet, Definition},
    connection::check_members,
    kind::{Kind, KindInfo, Need},
};
use crate::{
    access::{disclosure::unknown, user::Action},
    backup::schedule::{BackupSchedule, NO_KEY},
    change::check_limit,
    limits::MAX_BACKUP_SCHEDULES,
    state::Catalog,
};

impl Kind for BackupSpec {
    const INFO: KindInfo = KindInfo {
        depends_on: &[ConnectionSpec::KIND],
        to_list: Action::Monitor,
        ..KindInfo::new("To view a schedule, you need `monitor`. To apply or delete it, you need `operate`.")
    };

    type Checked = (Self, Cadence);
    type Entry = BackupSchedule;

    fn validate(_: &str, spec: Self) -> std::result::Result<Self::Checked, SpecError> {
        spec.check().map(|cadence| (spec, cadence))
    }

    fn names(catalog: &Catalog) -> Vec<&str> {
        catalog.stored.schedules.keys().map(String::as_str).collect()
    }

    fn entry<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Arc<BackupSchedule>> {
        catalog.stored.schedules.get(name)
    }

    fn spec(schedule: &BackupSchedule) -> Self {
        schedule.spec.clone()
    }

    fn is_unchanged(before: &BackupSchedule, after: &BackupSchedule) -> bool {
        before.spec == after.spec
    }

    fn status(catalog: &Catalog, schedule: &BackupSchedule, now: Timestamp) -> BackupStatus {
        let last = schedule.last.as_ref();
        BackupStatus {
            node: catalog
                .backup_node(schedule)
                .and_then(|node| Some(catalog.member(node)?.node.name.clone())),
            last: last.map(|last| last.location.clone()),
            last_at: last.map(|last| last.at.to_string()),
            age_s: last.map(|last| now.0.saturating_sub(last.at.0).max(0).unsigned_abs() / 1_000),
            bytes: last.map(|last| last.bytes),
            key: last.and_then(|last| last.key.clone()),
            next_at: schedule.due_at(now).map(|time| time.to_string()),
            error: schedule.error.clone(),
            warnings: schedule.warnings(),
        }
    }

    fn references<'a>(_: &'a Catalog, schedule: &'a BackupSchedule) -> Vec<(&'static str, &'a str)> {
        vec![(ConnectionSpec::KIND, &schedule.spec.connection)]
    }

    fn to_see<'a>(_: &'a str, _: Option<&'a BackupSchedule>) -> Need<'a> {
        Need::Direct(Action::Monitor)
    }

    fn to_change<'a>(_: &'a str, _: Option<&'a BackupSchedule>) -> Need<'a> {
        Need::Direct(Action::Operate)
    }

    fn audit_detail((spec, _): &Self::Checked) -> Option<String> {
        let paused = if spec.paused { ", paused" } else { "" };
        let key = match &spec.key {
            Some(key) => format!("with the key in the secret {}", key.secret),
            None => "without a key".to_owned(),
        };
        Some(format!("to {} every {}, keeps {}, {key}{paused}", spec.connection, spec.every, spec.keep))
    }

    fn apply(
        catalog: &mut Catalog,
        (spec, cadence): Self::Checked,
        Definition { name, .. }: &Definition,
        set: &ChangeSet,
    ) -> Result<()> {
        let last = match Self::entry(catalog, name) {
            Some(before) if before.spec == spec => return Ok(()),
            Some(before) => {
                // A schedule that moves forgets its last backup, so that one is due in the new location.
                let is_same_location =
                    before.spec.connection == spec.connection && before.directory() == spec.directory(name);
                if is_same_location { before.last.clone() } else { None }
            }
            None => {
                check_limit("backup schedules", catalog.stored.schedules.len(), MAX_BACKUP_SCHEDULES)?;
                None
            }
        };
        check_members(catalog, catalog.connection(&spec.connection)?)?;

        let schedule =
            BackupSchedule { name: name.clone(), spec, cadence, applied_at: set.at, last, error: None };
        catalog.stored.schedules.insert(name.clone(), Arc::new(schedule));
        Ok(())
    }

    fn finish(catalog: &mut Catalog, _: &str) -> Result<()> {
        check_all(catalog)
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        catalog.stored.schedules.remove(name).map(drop).ok_or_else(|| unknown(Self::KIND, name))
    }

    fn leftovers(_: &Catalog, schedule: &BackupSchedule) -> Vec<String> {
        match &schedule.last {
            Some(last) => vec![format!("its backups stay; the last is {}", last.location)],
            None => Vec::new(),
        }
    }

    fn changes(before: Option<&BackupSchedule>, after: &BackupSchedule) -> Vec<String> {
        let mut changes = Vec::new();
        if after.last.is_none() && !after.spec.paused {
            changes.push("a backup begins now: `embergrid get backup` shows its result".to_owned());
        }
        let has_moved = before.is_some_and(|before| before.last.is_some() && after.last.is_none());
        if has_moved {
            changes.push("the backups in the previous location stay, and are no longer deleted".to_owned());
        }

        if after.spec.key.is_none() {
            changes.push(format!("warning: {NO_KEY}"));
        }
        if before.is_some_and(|before| before.spec.key.is_some() && before.spec.key != after.spec.key) {
            changes
                .push("keep the previous key: the backups that were taken with it still need it".to_owned());
        }
        changes
    }
}

/// Checks each schedule against its connection, and that nothing else uses its directory.
///
/// Two schedules in one directory would delete each other's backups. And if a connection for sources and
/// sinks (the connectors that import and export rows) reached the directory, a source could read the rows of
/// all maps from it.
pub(super) fn check_all(catalog: &Catalog) -> Result<()> {
    let mut taken: Vec<(&str, PathBuf)> = Vec::new();
    for (name, schedule) in &catalog.stored.schedules {
        let within = |error: Error| error.within(format_args!("backup `{name}`"));
        let connection = catalog.connection(&schedule.spec.connection)?;
        schedule.spec.check_against(name, connection).map_err(within)?;

        let place = connection.place(schedule.directory());
        if let Some((other, _)) = taken.iter().find(|(_, taken)| *taken == place) {
            let error = Error::conflict(format!("the backup `{other}` has the same directory"));
            return Err(within(error.hint("give each its own `path`")));
        }

        let mut others =
            catalog.stored.connectors.connections.iter().filter(|(_, other)| other.serves_connectors());
        if let Some((other, _)) = others.find(|(_, other)| other.reaches(&place)) {
            let error = Error::conflict(format!(
                "the sources and sinks of the connection `{other}` could use its directory"
            ));
            return Err(within(
                error.hint(format!("keep the backups elsewhere, or limit `{other}` with `paths`")),
            ));
        }

        taken.push((name, place));
    }
    Ok(())
}

/// Makes a backup due for the schedules of a connection whose new `spec` points to another place, because
/// that place has no backup yet. It must be called before the spec is stored.
pub(super) fn follow_connection(catalog: &mut Catalog, name: &str, spec: &ConnectionSpec, at: Timestamp) {
    let moves = catalog.connection(name).is_ok_and(|before| before.place("") != spec.place(""));
    if !moves {
        return;
    }

    for schedule in catalog.stored.schedules.values_mut() {
        if schedule.spec.connection == name {
            let schedule = Arc::make_mut(schedule);
            schedule.last = None;
            schedule.applied_at = at;
        }
    }
}

//! Adds, moves and removes the archive of a map, and checks it against the map and its connection.
//!
//! Rows of an archived map leave memory because the archive has them. So removing or moving an archive takes
//! history away from the map, and needs the user's consent. The files themselves are never deleted for that.

use std::path::PathBuf;

use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_base::row::{
    duration,
    schema_file::{ArchiveSettings, MapFile},
};
use embergrid_types::{Error, Result};

use super::jobs;
use crate::{
    map::{
        Map,
        archive::{Archive, MapIdentity},
    },
    state::Catalog,
};

/// The archive that a map gets from these settings. `map` has its new columns, and its present archive.
pub(super) fn define(
    catalog: &Catalog,
    map: &Map,
    settings: Option<&ArchiveSettings>,
) -> Result<Option<Archive>> {
    let Some(settings) = settings else { return Ok(None) };
    let settings = settings.clone();

    let archive = match &map.archive {
        Some(present) if is_same_place(&present.settings, &settings) => {
            Archive { settings, ..present.clone() }
        }
        Some(present) => Archive { settings, since: catalog.version, ..present.clone() },
        None => {
            let time = map.time_column().and_then(|column| map.schema()?.columns().get(column));
            let Some(time) = time else {
                return Err(Error::invalid("an archive needs the time of each event")
                    .hint("give the map exactly one column of the type `timestamp`, or add `rolling`"));
            };
            let origin = MapIdentity { cluster: catalog.cluster, map: map.id };
            Archive { settings, time: time.name.clone(), origin, since: catalog.version }
        }
    };
    Ok(Some(archive))
}

/// Rejects a file that adds, moves or removes an archive when that would do harm.
pub(super) fn check_change(catalog: &Catalog, map: &Map, file: &MapFile, force: bool) -> Result<()> {
    let present = map.archive.as_ref().map(|archive| &archive.settings);
    match (present, &file.archive) {
        (None, None) => return Ok(()),
        (Some(present), Some(requested)) if is_same_place(present, requested) => return Ok(()),
        _ => {}
    }

    // The stages of a job are chosen when it starts, and depend on whether the map has an archive. A job
    // that was restored from a backup must not keep the map from starting a new archive, though.
    let adds_or_removes = present.is_some() != file.archive.is_some();
    let mut unfinished = jobs::active(catalog).filter(|job| job.map == map.id);
    if adds_or_removes && let Some(job) = unfinished.find(|job| job.stages.len() > 1) {
        return Err(Error::conflict(format!("no archive can be added or removed during job {}", job.id))
            .hint("wait for the job, or cancel it"));
    }

    // A backfill that was cancelled may have marked rows as having sent their events, and has left it to its
    // next stage to read those from the archive. Without the archive, they would never be counted.
    let awaits_backfill = map.schema().is_some_and(|schema| map.enrichment.awaits_backfill(schema));
    if file.archive.is_none() && awaits_backfill {
        return Err(Error::conflict("the archive cannot be removed while features await their backfill")
            .hint(format!("run `embergrid job backfill {}` first, or retire those features", map.name)));
    }

    if let Some(present) = present
        && !force
    {
        return Err(Error::conflict(format!(
            "the map would no longer read the events that it has archived in `{}`",
            present.path
        ))
        .hint(
            "keep the table `archive` as `embergrid get map` prints it, or repeat with the option \
             `force=true`; the files stay in either case",
        ));
    }
    Ok(())
}

/// Forgets the state of an archive that a map no longer has in the same place.
pub(super) fn follow(catalog: &mut Catalog, before: &Map, after: &Map) {
    let since = |map: &Map| map.archive.as_ref().map(|archive| archive.since);
    if since(before) != since(after) {
        catalog.archives.remove(&before.id);
    }
}

/// Checks that the columns of a map suit its archive.
pub(super) fn check_columns(map: &Map) -> Result<()> {
    let Some(Archive { time, .. }) = &map.archive else { return Ok(()) };

    let column = map.schema().and_then(|schema| schema.named(time));
    let is_event_time = map.rolling.as_ref().is_none_or(|rolling| rolling.time == *time);
    if column.is_none_or(|column| column.nullable) || !is_event_time {
        return Err(Error::invalid(format!(
            "the archive needs the time of each event in the column `{time}`"
        ))
        .hint("keep that column as the event time, without `nullable = true`"));
    }
    Ok(())
}

/// Checks the archives of all maps against their connections, and that nothing else uses their directories.
/// A source that reached one could read the rows of its map without any grant.
pub(crate) fn check_places(catalog: &Catalog) -> Result<()> {
    let mut taken = Vec::new();
    for map in catalog.maps() {
        let Some(Archive { settings, .. }) = &map.archive else { continue };
        let within = |error: Error| error.within(format_args!("the archive in `{}`", settings.path));

        // A map that was restored alone may lack its connection. Its status says so.
        let Ok(connection) = catalog.connection(&settings.connection) else { continue };
        connection.check_archive(&settings.path).map_err(within)?;

        let place = connection.place(&settings.path);
        if taken.iter().any(|other: &PathBuf| other.starts_with(&place) || place.starts_with(other)) {
            let error = Error::conflict("its directory overlaps that of another map's archive");
            return Err(within(error.hint("give each its own `path`")));
        }

        let reaches = |other: &ConnectionSpec| other.serves_connectors() && other.reaches(&place);
        if let Some((other, _)) =
            catalog.stored.connectors.connections.iter().find(|(_, other)| reaches(other))
        {
            let message =
                format!("the sources and sinks of the connection `{other}` could use its directory");
            let hint = format!("keep the archive elsewhere, or limit `{other}` with `paths`");
            return Err(within(Error::conflict(message).hint(hint)));
        }
        taken.push(place);
    }
    Ok(())
}

/// Describes a change of the archive for the report of an apply.
pub(super) fn describe(before: &Map, after: &Map) -> Option<String> {
    let text = match (&before.archive, &after.archive) {
        (None, None) => return None,
        (None, Some(_)) => {
            "its rows are archived from now on, and leave memory only after that. With a `ttl`, \
                            they also leave when their event time is that much older than the newest"
                .to_owned()
        }
        (Some(old), None) => {
            format!("it has no archive any more; the files in `{}` stay", old.settings.path)
        }
        (Some(old), Some(new)) if old.since != new.since => {
            format!(
                "its archive is now in `{}`; the files in `{}` stay",
                new.settings.path, old.settings.path
            )
        }
        (Some(old), Some(new)) if old.settings.keep_ms != new.settings.keep_ms => {
            match new.settings.keep_ms {
                Some(ms) => {
                    format!("archived events are deleted after {}", duration::format(ms.cast_signed()))
                }
                None => "archived events are no longer deleted".to_owned(),
            }
        }
        (Some(_), Some(_)) => return None,
    };
    Some(text)
}

fn is_same_place(one: &ArchiveSettings, other: &ArchiveSettings) -> bool {
    one.connection == other.connection && one.path == other.path
}

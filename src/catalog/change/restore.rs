//! Restores the metadata of a backup (protocol rule 53).

use std::{collections::BTreeMap, sync::Arc};

use embergrid_types::{Class, Error, MapId, Result, Seq};

use super::{
    Change, bump_placement,
    connectors::remember_files,
    reset::{fresh_replica, renewed},
    restore_map,
};
use crate::{
    backup::{Metadata, RestoreStep, Restoring, accounts::Accounts},
    cluster::recovery::GenerationStart,
    command::{Command, Response},
    connector::{Connectors, Source},
    resource::Stored,
    state::Catalog,
};

pub(super) fn take(catalog: &mut Catalog, step: &RestoreStep) -> Change {
    match step {
        RestoreStep::RaiseVersions(seq) => raise_versions(catalog, *seq)?,
        RestoreStep::Begin { backup, metadata, ready_series } => {
            begin(catalog, *backup, metadata, ready_series)?
        }
        RestoreStep::BeginMap { backup, map, ready_series } => {
            check_closed(catalog)?;
            restore_map::begin(catalog, *backup, map, ready_series)?
        }
        RestoreStep::FinishedFiles { backup, source, files } => add_files(catalog, *backup, source, files)?,
        RestoreStep::Revisions { backup, revisions } => {
            let restoring = catalog.restoring.as_ref().filter(|open| open.backup == *backup);
            let restored = restoring.ok_or_else(not_being_restored)?.map.as_ref();
            revisions.add_to(Arc::make_mut(&mut catalog.stored.revision_logs), restored)
        }
        RestoreStep::End { restoring, accounts } if catalog.restoring.as_ref() == Some(restoring) => {
            end(catalog, accounts)?
        }
        RestoreStep::End { .. } => return Err(not_being_restored()),
        RestoreStep::Abort => abort(catalog)?,
    }
    Ok((Response::Done, true))
}

/// Refuses definitions, jobs and the commands of connectors while a restore is open: the rows that are yet to
/// come need the backup's definitions. The restore of one map refuses only those that concern it.
pub(super) fn check_allowed(catalog: &Catalog, command: &Command) -> Result<()> {
    let Some(restoring) = &catalog.restoring else { return Ok(()) };
    let is_refused = command.changes_data_resources()
        || matches!(
            command,
            Command::AddModel { .. }
                | Command::RemoveModel { .. }
                | Command::AddProcessor { .. }
                | Command::RemoveProcessor { .. }
                | Command::Rollout(_)
                | Command::StartJob(_)
                | Command::SetReference { .. }
        )
        || (matches!(command, Command::Connector(_)) && restoring.fills_cluster());
    let spares = |restored| {
        let mut after = Catalog { restoring: None, ..catalog.clone() };
        super::apply(&mut after, command).is_err() || restore_map::is_untouched(restored, catalog, &after)
    };
    if is_refused && !restoring.map.as_ref().is_some_and(spares) { check_closed(catalog) } else { Ok(()) }
}

fn check_closed(catalog: &Catalog) -> Result<()> {
    catalog.restoring.as_ref().map_or(Ok(()), |open| Err(Error { class: Class::Conflict, ..open.refusal() }))
}

/// A map's id never changes its meaning for a client, so none may have seen those of the backup.
fn check_empty(catalog: &Catalog) -> Result<()> {
    check_closed(catalog)?;
    if catalog.has_named(catalog.aborted_below.unwrap_or(MapId(1)))
        || catalog.stored != emptied(&catalog.stored)
    {
        return Err(Error::conflict(
            "the cluster is not empty: it has resources other than users, or has had maps",
        )
        .hint("restore into a new cluster, whose nodes start with empty data directories; or restore one map with `--map`"));
    }
    Ok(())
}

/// No resources. The ids of splits stay used, because a partition that is behind may still have their
/// watermarks.
fn emptied(stored: &Stored) -> Stored {
    let connectors = Connectors { last_id: stored.connectors.last_id, ..Connectors::default() };
    Stored { connectors, ..Stored::default() }
}

fn raise_versions(catalog: &mut Catalog, seq: Seq) -> Result<()> {
    check_empty(catalog)?;
    if !catalog.configurations.iter().all(|held| catalog.has_primary_up(held)) {
        return Err(Error::unavailable("some partitions have no primary")
            .hint("`embergrid cluster status` tells why"));
    }
    // The cluster of the backup has gone on writing, and clients may still hold its versions (rule 42).
    let seq = Seq(seq.0.saturating_add(super::recovery::SKIPPED_SEQS));
    let next_join = &mut catalog.next.join;
    for held in Arc::make_mut(&mut catalog.configurations) {
        let Some(primary) = held.primary_node() else { continue };
        let mut next = renewed(held, fresh_replica(next_join, primary));
        let backups = held.in_sync.iter().filter(|replica| replica.node != primary);
        next.in_sync.extend(backups.map(|backup| fresh_replica(next_join, backup.node)));
        next.start = GenerationStart { seq, inherited: None };
        *held = next;
    }
    bump_placement(catalog);
    Ok(())
}

fn begin(
    catalog: &mut Catalog,
    backup: u64,
    metadata: &Metadata,
    ready_series: &BTreeMap<MapId, usize>,
) -> Result<()> {
    check_empty(catalog)?;
    // The backup is outside input, so its indexes of the maps are rebuilt.
    let maps = || metadata.stored.maps.values();
    catalog.stored = Stored {
        maps: maps().map(|map| (map.id, map.clone())).collect(),
        map_ids: maps().map(|map| (map.name.clone(), map.id)).collect(),
        ..metadata.stored.clone()
    };
    let generations = catalog.generations();
    catalog.stored.connectors.pause_restored(&generations);
    catalog.next.map = metadata.next_map;
    catalog.next.schema = metadata.next_schema;
    catalog.next.binding = metadata.next_binding;
    catalog.next.job = metadata.next_job;
    for schedule in catalog.stored.schedules.values_mut().map(Arc::make_mut) {
        (schedule.spec.paused, schedule.last, schedule.error) = (true, None, None);
    }
    catalog.restoring = Some(Arc::new(Restoring { backup, map: None, ready_series: ready_series.clone() }));
    catalog.aborted_below = None;
    Ok(())
}

fn add_files(catalog: &mut Catalog, backup: u64, source: &str, files: &[(u64, Arc<str>)]) -> Result<()> {
    let is_open = catalog.is_restoring(backup);
    let source = catalog.stored.connectors.sources.get_mut(source).filter(|_| is_open);
    let source = source.ok_or_else(not_being_restored)?;
    let mut extended = Source::clone(source);
    remember_files(&mut extended, &[], files)?;
    *source = Arc::new(extended);
    Ok(())
}

fn not_being_restored() -> Error {
    Error::conflict("this backup is not being restored")
}

fn close(catalog: &mut Catalog) -> Result<Arc<Restoring>> {
    catalog.restoring.take().ok_or_else(|| Error::conflict("no backup is being restored"))
}

/// The accounts come in the step that begins to serve the rows. Earlier, they would lock out the client that
/// restores.
fn end(catalog: &mut Catalog, accounts: &Accounts) -> Result<()> {
    let mut next = catalog.clone();
    if close(&mut next)?.fills_cluster() {
        accounts.add_to(&mut next)?;
    }
    *catalog = next;
    Ok(())
}

/// Drops all definitions, which are those of the backup. New maps get new ids, because a partition that is
/// behind may still have rows under the old ones. Only another restore uses them again: it begins with empty
/// partitions.
fn abort(catalog: &mut Catalog) -> Result<()> {
    if let Some(restored) = &close(catalog)?.map {
        return restore_map::abort(catalog, restored);
    }
    catalog.stored = emptied(&catalog.stored);
    catalog.aborted_below = Some(MapId(catalog.next.map));
    Ok(())
}

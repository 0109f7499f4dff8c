//! Restores the metadata of a backup.

use std::sync::Arc;

use embergrid_base::types::{Error, MapId, Result, Seq};

use super::{
    Change, bump_placement,
    reset::{fresh_replica, renewed},
};
use crate::catalog::{Catalog, GenerationStart, Metadata, Response, RestoreStep};

pub(super) fn take(catalog: &mut Catalog, step: &RestoreStep) -> Change {
    match step {
        RestoreStep::RaiseVersions(seq) => raise_versions(catalog, *seq)?,
        RestoreStep::Begin { backup, metadata } => begin(catalog, *backup, metadata)?,
        RestoreStep::End => catalog.restoring = None,
    }
    Ok((Response::Done, true))
}

/// Ids are never reused, so those of the backup must not have been given.
fn check_empty(catalog: &Catalog) -> Result<()> {
    if catalog.has_named(MapId(1)) || !catalog.models.is_empty() {
        return Err(Error::conflict("the cluster is not empty: it has models, or has had maps")
            .hint("restore into a new cluster, whose nodes start with empty data folders"));
    }
    Ok(())
}

fn raise_versions(catalog: &mut Catalog, seq: Seq) -> Result<()> {
    check_empty(catalog)?;
    if !catalog.configurations.iter().all(|held| catalog.has_primary_up(held)) {
        return Err(Error::unavailable("some partitions have no primary")
            .hint("`embergrid cluster status` tells why"));
    }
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

fn begin(catalog: &mut Catalog, backup: u64, metadata: &Metadata) -> Result<()> {
    check_empty(catalog)?;
    catalog.maps = metadata.maps.iter().map(|map| (map.id, map.clone())).collect();
    catalog.map_ids = metadata.maps.iter().map(|map| (map.name.clone(), map.id)).collect();
    catalog.models = metadata.models.clone();
    catalog.bindings = metadata.bindings.clone();
    catalog.next.map = metadata.next_map;
    catalog.next.schema = metadata.next_schema;
    catalog.next.binding = metadata.next_binding;
    catalog.next.job = metadata.next_job;
    catalog.restoring = Some(backup);
    Ok(())
}

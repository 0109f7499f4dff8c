//! The transition function of the catalog: the effect of each [`Command`] on the cluster's metadata.
//!
//! The control group orders commands with Raft, and every node passes them to [`apply`] in that order. The
//! code in this directory must therefore be deterministic: a command that needs the time carries it. A
//! command that fails changes nothing, so each handler either checks before it writes or works on a copy of
//! the catalog.
//!
//! A change is announced through one of several counters. The catalog's `version` rises with a change of
//! resources, and makes every partition *cut over*, that is, adopt the new definitions at one entry of its
//! log. Members and configurations have the placement version, and the progress of jobs and connectors has
//! counters of its own, so that these changes cause no cut-over.

pub(super) mod alterations;
mod approvals;
pub(crate) mod archives;
mod authorities;
pub(super) mod bindings;
mod configurations;
mod connectors;
mod divergence;
mod dropping;
mod enrichment;
mod erasures;
mod failover;
mod features;
mod forget;
pub(super) mod job_start;
mod jobs;
pub(super) mod latest;
pub(super) mod maps;
pub(super) mod models;
mod nodes;
pub(super) mod processors;
pub(super) mod providers;
mod recalls;
mod recovery;
pub(crate) mod recreation;
mod regroup;
mod reset;
mod restarts;
mod restore;
mod restore_map;
mod rollouts;
mod sessions;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod users;

use embergrid_api::resource::{Outcome, Spec, model::ModelSpec};
use embergrid_types::{CatalogVersion, Error, PlacementVersion, Result};

use crate::{
    access::disclosure::referenced,
    binding::revision_log,
    command::{Command, Response},
    model::VersionProvenance,
    resource::{change_set::ChangeSet, kind_named, kinds},
    state::Catalog,
};

/// The result of a command's handler: the response, and whether the catalog's version must increase.
///
/// The flag is `false` for a change that only another counter announces, such as a change of placement.
type Change = Result<(Response, bool)>;

/// Applies one command to the catalog.
pub(super) fn apply(catalog: &mut Catalog, command: &Command) -> Result<Response> {
    if !catalog.is_founded() && !matches!(command, Command::Found(_)) {
        return Err(Error::unavailable("the cluster is not founded yet"));
    }
    restore::check_allowed(catalog, command)?;
    users::check_author(catalog, command)?;

    let (response, changed) = match command {
        Command::Found(founding) => nodes::found(catalog, founding),
        Command::StartNode { node, after, found } => nodes::start(catalog, node, *after, found.as_ref()),
        Command::Upgrade(format) => nodes::upgrade(catalog, *format),
        #[cfg(feature = "next-release")]
        Command::Canary => Ok((Response::Done, false)),
        Command::OpenBackup { id, node } => {
            let cut = catalog.open_backup(*id, *node)?;
            Ok((Response::BackupOpened { cut }, true))
        }
        Command::CloseBackup(cut) => Ok((Response::Done, catalog.close_backup(*cut))),
        Command::Restore(step) => restore::take(catalog, step),
        Command::FailNode { node, incarnation } => nodes::fail(catalog, *node, *incarnation),
        Command::ReturnNode { node, incarnation } => nodes::restore(catalog, *node, *incarnation),
        Command::DrainNode { node, incarnation } => nodes::drain(catalog, *node, *incarnation),
        Command::BeginRestart(restart) => restarts::begin(catalog, *restart),
        Command::EndRestart(restart) => restarts::end(catalog, *restart),
        Command::FailDisk { node, incarnation } => nodes::fail_disk(catalog, *node, *incarnation),
        Command::RestoreDisk { node, incarnation } => nodes::restore_disk(catalog, *node, *incarnation),
        Command::SetLinkFault { node, incarnation, cut_from } => {
            nodes::set_link_fault(catalog, *node, *incarnation, cut_from)
        }
        Command::ForgetNode { node, force } => forget::node(catalog, *node, *force),
        Command::Lead => nodes::lead(catalog),
        Command::Configure(changes) => configurations::configure(catalog, changes),
        Command::ResetLost { unavailable } => reset::lost(catalog, *unavailable),
        Command::Resolve(keep) => divergence::resolve(catalog, *keep),
        Command::BeginPurge { map } => {
            catalog.begin_purge(*map);
            Ok((Response::Done, true))
        }
        Command::EnforcePurge(purge) => Ok((Response::Done, catalog.enforce_purge(*purge))),
        Command::ResetTime => {
            // The reset takes effect at the version that this command creates.
            catalog.time_reset = CatalogVersion(catalog.version.0 + 1);
            Ok((Response::Done, true))
        }
        Command::Apply(set) => apply_change_set(catalog, set),
        Command::Freeze { map, token } => recreation::freeze(catalog, *map, *token),
        Command::Unfreeze { map, token } => recreation::unfreeze(catalog, *map, *token),
        Command::Delete { kind, name, .. } => delete(catalog, kind, name),
        Command::AddModel { version, alias, at, by, force: _ } => {
            let by = by.and_then(|id| catalog.user_by_id(id)).map(|user| user.name.clone());
            let provenance = VersionProvenance { at: *at, by };
            let (response, changed) = models::add(catalog, version, alias.as_deref(), provenance)?;
            if changed {
                catalog.resource_versions.record(ModelSpec::KIND, &version.name, catalog.version);
                revision_log::record_new(catalog, *at);
            }
            Ok((response, changed))
        }
        Command::RemoveModel { model, version } => models::remove(catalog, model, *version),
        Command::AddProcessor { name, module, alias } => {
            processors::add(catalog, name, *module, alias.as_deref())
        }
        Command::RemoveProcessor { name, version } => processors::remove(catalog, name, *version),
        Command::SetReference { binding, map, histograms, shares } => {
            models::set_reference(catalog, binding, *map, histograms.as_ref(), shares.as_ref())
        }
        Command::Rollout(command) => rollouts::apply(catalog, command),
        Command::Review(review) => approvals::review(catalog, review),
        Command::ForgetRevisions { map, revisions } => {
            Ok((Response::Done, revision_log::forget(catalog, *map, revisions)))
        }
        Command::StartJob(new) => job_start::start(catalog, new.clone()),
        Command::Job(job, change, at) => jobs::change(catalog, *job, change, *at),
        Command::Connector(command) => connectors::apply(catalog, command),
        Command::RotateToken { name, token, at, overlap_ms, by: _ } => {
            users::rotate(catalog, name, *token, *at, *overlap_ms)
        }
        Command::RevokeUser { name, at } => match name.split_once(':') {
            Some((provider, name)) => providers::revoke(catalog, provider, name, *at),
            None => users::revoke(catalog, name),
        },
        Command::RecordUser(claims) => providers::record_user(catalog, claims),
        Command::EndBackup { schedule, outcome } => {
            catalog.end_backup(schedule, outcome)?;
            Ok((Response::Done, false))
        }
        Command::Archive { map, since, change } => {
            catalog.change_archive(*map, *since, change)?;
            Ok((Response::Done, false))
        }
        Command::AddAuthority { authority, is_first } => authorities::add(catalog, authority, *is_first),
        Command::SwitchAuthority => authorities::switch(catalog),
        Command::GrantSessions { count } => sessions::grant(catalog, *count),
    }?;

    if let Command::StartNode { node, found, .. } = command {
        regroup::skip_versions(catalog, node.id, found.as_ref());
    }
    if changed {
        catalog.version = CatalogVersion(catalog.version.0 + 1);
    }
    Ok(response)
}

/// Creates or changes the resources of a set, unless one of them has changed since the set was previewed.
fn apply_change_set(catalog: &mut Catalog, set: &ChangeSet) -> Change {
    if set.is_outdated(catalog)? {
        return Ok((Response::Outdated, false));
    }

    let outcomes = set.apply(catalog)?;
    let maps = revision_log::record_new(catalog, set.at);
    if set.force {
        revision_log::evict(catalog, &maps);
    }

    let changed = outcomes.iter().any(|outcome| *outcome != Outcome::Unchanged);
    Ok((Response::Applied(outcomes), changed))
}

/// Deletes a resource, unless another one refers to it.
fn delete(catalog: &mut Catalog, kind: &str, name: &str) -> Change {
    if let Some(referrer) = kinds().iter().find(|other| !other.referrers(catalog, kind, name).is_empty()) {
        return Err(referenced(kind, name, None, referrer.name()));
    }

    kind_named(kind)?.delete(catalog, name)?;
    catalog.resource_versions.remove(kind, name);
    revision_log::trim(catalog);
    Ok((Response::Done, true))
}

/// Increases the placement version, after a change of members, configurations or the supervisor's term.
///
/// Any such change may be the last thing that the recovery of a partition was waiting for, so this also
/// completes recoveries, and restarts the jobs whose work a new generation may have undone.
fn bump_placement(catalog: &mut Catalog) {
    recovery::recover_partitions(catalog);
    jobs::follow_generations(catalog);
    catalog.placement = PlacementVersion(catalog.placement.0 + 1);
}

/// Takes the next id from a counter. `what` names the kind of id in the error for an exhausted counter.
fn take(next: &mut u32, what: &str) -> Result<u32> {
    let id = *next;
    *next =
        id.checked_add(1).ok_or_else(|| Error::unavailable(format!("the cluster has no {what} ids left")))?;
    Ok(id)
}

/// Rejects adding one more item if `present` has reached `max`. `what` names the items, in the plural.
pub(super) fn check_limit(what: &str, present: usize, max: usize) -> Result<()> {
    if present < max {
        return Ok(());
    }
    Err(Error::conflict(format!("there are already {present} {what}, which is the limit")))
}

/// Formats names as `` `a`, `b` and 3 more``.
pub(super) fn listing<'a>(names: impl Iterator<Item = &'a str>) -> String {
    const SHOWN: usize = 5;
    let names: Vec<&str> = names.collect();
    let shown: Vec<String> = names.iter().take(SHOWN).map(|name| format!("`{name}`")).collect();
    match names.len().saturating_sub(SHOWN) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

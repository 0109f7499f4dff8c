//! Starts a rebuild: the job that computes window states again from the stored rows.
//!
//! A window state summarizes the events of one entity, such as a card, for its rolling features. The request
//! names a kind of entity and some of its values, or neither for all. This file resolves them to the ids and
//! keys of window states, and rejects a rebuild that would miss expired rows.

use embergrid_api::{admin::StartRebuild, report::job::Job};
use embergrid_catalog::{JobTask, NewJob, RebuildScope};
use embergrid_core::partition::MapView;
use embergrid_types::{Error, MapId, Result, shown_name};

use crate::{
    access::{Context, Handle},
    admin::forget::{parse_entity_key, window_states_by_entity, window_states_of},
    service::Service,
};

impl Handle<StartRebuild> for Service {
    async fn handle(&self, cx: &mut Context, request: StartRebuild) -> Result<Job> {
        cx.act.set_subject(format!("rebuild of {}", shown_name(&request.map)));
        cx.act.add_details(request.entity.as_ref().map(|name| format!("entity {}", shown_name(name))));
        cx.act.add_details((!request.values.is_empty()).then(|| format!("{} values", request.values.len())));
        cx.act.add_details(request.force.then(|| "forced".to_owned()));

        self.expected_map(&request.map, request.expected)?;
        let task = task(&*self.map(&request.map)?, &request)?;
        self.start_job(cx, NewJob::new(&request.map, task, self.grid.time_of_day())).await
    }
}

fn task(view: &MapView, StartRebuild { entity, values, force, .. }: &StartRebuild) -> Result<JobTask> {
    if values.len() > RebuildScope::MAX_ENTITIES {
        let message =
            format!("a rebuild takes up to {} values, not {}", RebuildScope::MAX_ENTITIES, values.len());
        return Err(Error::invalid(message).hint("leave out the values, to rebuild all entities"));
    }

    let (own, mut kinds) = window_states_by_entity(view)?;
    let name = entity.as_deref().unwrap_or(own);
    if entity.is_some() || !values.is_empty() {
        kinds = [(name, window_states_of(view, name)?)].into();
    }
    // Window states without features have nothing to rebuild.
    for ids in kinds.values_mut() {
        ids.retain(|id| reach_ms(view, *id) > 0);
    }
    kinds.retain(|_, ids| !ids.is_empty());
    let ids = Vec::from_iter(kinds.values().flatten().copied());
    let Some(longest_ms) = ids.iter().map(|id| reach_ms(view, *id)).max() else {
        let message = format!("the map `{}` has no features of the entity `{name}`", view.map.name);
        return Err(
            Error::invalid(message).hint("name an entity that has features, with the option `entity`")
        );
    };

    let keys: Vec<_> =
        values.iter().map(|value| parse_entity_key(view, name, value)).collect::<Result<_>>()?;
    // The rows that leave the memory of a map with an archive are still in that archive.
    if !force && view.map.archive.is_none() {
        check_expiry(view, longest_ms)?;
    }

    let entities = kinds.into_keys().map(str::to_owned).collect();
    Ok(JobTask::Rebuild { entities, scope: RebuildScope::new(ids, &keys), force: *force })
}

/// The time for which the window states `id` count an event: their longest window plus the allowed lateness.
/// It is 0 if they have no features.
fn reach_ms(view: &MapView, id: MapId) -> u64 {
    view.plans().find(|(of, _)| *of == id).map_or(0, |(_, plan)| plan.layout.reach_ms().unsigned_abs())
}

/// Rejects a rebuild if the map's present settings let rows expire while windows still count them. Only the
/// partitions know whether other rows have expired.
fn check_expiry(view: &MapView, reach_ms: u64) -> Result<()> {
    let settings = [("ttl", view.map.expiry.ttl_ms), ("max_idle", view.map.expiry.max_idle_ms)];
    let Some((setting, _)) = settings.into_iter().find(|(_, ms)| ms.is_some_and(|ms| ms <= reach_ms)) else {
        return Ok(());
    };

    let message = format!(
        "rows of `{}` may have expired that its windows count: its `{setting}` does not exceed the longest \
         window plus the lateness",
        view.map.name
    );
    let hint = format!("`embergrid job rebuild {} --force` rebuilds the windows without them", view.map.name);
    Err(Error::conflict(message).hint(hint))
}

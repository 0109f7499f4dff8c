//! Log lines for the resources that differ between two catalogs.

use embergrid_api::resource::Outcome;

use super::{kind::ResourceKind, kinds};
use crate::{
    connector::{Connector, RunState},
    state::Catalog,
};

/// One line for each resource that was created, changed or deleted, and for each connector in a new state.
/// None if `before` is not founded, as at a node that joins.
pub fn resource_events(before: &Catalog, after: &Catalog) -> Vec<String> {
    if !before.is_founded() || before.version == after.version {
        return Vec::new();
    }
    let states = after.stored.connectors.iter().filter_map(|connector| state_event(before, connector));
    kinds().iter().flat_map(|kind| events(*kind, before, after)).chain(states).collect()
}

fn state_event(before: &Catalog, Connector { id, name, state, .. }: &Connector) -> Option<String> {
    before.connector(name).ok().filter(|old| old.id == *id && old.state != *state)?;
    Some(match state {
        RunState::Running => format!("the connector `{name}` runs again"),
        RunState::Paused => format!("the connector `{name}` was paused"),
        RunState::Failed(error) => format!("the connector `{name}` has failed: {error}"),
    })
}

fn events(kind: &dyn ResourceKind, before: &Catalog, after: &Catalog) -> Vec<String> {
    let deleted = kind.names(before).into_iter().filter(|name| !kind.exists(after, name));
    let deleted =
        deleted.map(|name| format!("the {} `{name}` was deleted{}", kind.name(), kind.info().with_owned()));
    let applied = kind.names(after).into_iter().filter_map(|name| {
        let outcome =
            Some(kind.outcome(before, after, name)).filter(|outcome| *outcome != Outcome::Unchanged)?;
        let changes: String =
            kind.changes(before, after, name).iter().map(|change| format!("; {change}")).collect();
        Some(format!("the {} `{name}` was {}{changes}", kind.name(), outcome.name()))
    });
    deleted.chain(applied).collect()
}

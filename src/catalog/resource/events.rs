//! Describes the differences between the resources (maps, models, connectors and so on) of two catalogs, as
//! lines for a node's log. They tell an operator what each new version of the cluster's metadata has changed.

use embergrid_api::resource::Outcome;

use super::{kind::ResourceKind, kinds};
use crate::{
    connector::{Connector, RunState},
    state::Catalog,
};

/// One line for each resource that was created, changed or deleted, and for each connector in a new state.
/// There are none if `before` is not founded, as at a node that joins.
pub fn resource_events(before: &Catalog, after: &Catalog) -> Vec<String> {
    if !before.is_founded() || before.version == after.version {
        return Vec::new();
    }

    let states = after.stored.connectors.iter().filter_map(|connector| state_event(before, connector));
    kinds().iter().flat_map(|kind| events(*kind, before, after)).chain(states).collect()
}

/// The line for a connector that existed `before` in another state.
fn state_event(before: &Catalog, Connector { id, name, state, .. }: &Connector) -> Option<String> {
    let old = before.connector(name).ok()?;
    // A different id means that the connector was deleted and created again.
    if old.id != *id || old.state == *state {
        return None;
    }

    Some(match state {
        RunState::Running => format!("the connector `{name}` runs again"),
        RunState::Paused => format!("the connector `{name}` was paused"),
        RunState::Failed(error) => format!("the connector `{name}` has failed: {error}"),
    })
}

/// The lines for the resources of one kind: first the deleted ones, then those that were created or changed.
fn events(kind: &dyn ResourceKind, before: &Catalog, after: &Catalog) -> Vec<String> {
    let mut lines = Vec::new();
    for name in kind.names(before) {
        if !kind.exists(after, name) {
            lines.push(format!("the {} `{name}` was deleted{}", kind.name(), kind.info().with_owned()));
        }
    }

    for name in kind.names(after) {
        let outcome = kind.outcome(before, after, name);
        if outcome == Outcome::Unchanged {
            continue;
        }
        let changes: String =
            kind.changes(before, after, name).iter().map(|change| format!("; {change}")).collect();
        lines.push(format!("the {} `{name}` was {}{changes}", kind.name(), outcome.name()));
    }
    lines
}

//! The grants of a connector for the maps of its neighbours: the other connectors on its topic, table or
//! files.
//!
//! Through a neighbour, a connector would change or read a map without a grant for it. Unlike
//! [`conflicts`](super::conflicts), which refuses every user, these checks assume an overlap when in doubt.

use std::{cell::LazyCell, path::Path};

use embergrid_api::resource::{
    connector::ConnectorAction,
    sink::SinkSpec,
    source::{SourceSpec, Start},
};
use embergrid_types::{Error, Result};

use super::{conflicts::target_in, kind::Need};
use crate::{
    access::user::Action,
    connector::{Connector, pattern::Pattern},
    map::Map,
    state::Catalog,
};

/// The name of a neighbour, and the action on its map.
type Neighbour<'a> = (&'a str, Action<'a>);

/// A sink needs `admin` on the map of each source that reads its target, and of each sink into whose target
/// it writes.
pub(super) fn of_sink<'a>(catalog: &'a Catalog, sink: &SinkSpec) -> Vec<Neighbour<'a>> {
    let sources = catalog.sources().iter().filter(|(_, source)| may_read(catalog, &source.spec, sink));
    let sinks = catalog.sinks().iter().filter(|(_, other)| may_write_into(catalog, sink, &other.spec));
    let sources = sources.map(|(name, source)| (name.as_str(), Action::Define(&source.spec.map)));
    sources.chain(sinks.map(|(name, other)| (name.as_str(), Action::Define(&other.spec.map)))).collect()
}

/// A source needs `read` on the map of each sink whose target it reads.
pub(super) fn of_source<'a>(catalog: &'a Catalog, source: &SourceSpec) -> Vec<Neighbour<'a>> {
    let sinks = catalog.sinks().iter().filter(|(_, sink)| may_read(catalog, source, &sink.spec));
    sinks.map(|(name, sink)| (name.as_str(), Action::Read(&sink.spec.map))).collect()
}

/// A new column lets the sources of a map read another field of their neighbours, and its sinks write
/// another.
pub(super) fn of_map<'a>(catalog: &'a Catalog, map: &Map) -> Vec<Neighbour<'a>> {
    let connectors = catalog.stored.connectors.iter().filter(|connector| connector.map == map.id);
    connectors.flat_map(|connector| of_connector(catalog, &connector.name)).collect()
}

fn of_connector<'a>(catalog: &'a Catalog, name: &str) -> Vec<Neighbour<'a>> {
    let source = catalog.sources().get(name).map(|source| of_source(catalog, &source.spec));
    source.or_else(|| catalog.sinks().get(name).map(|sink| of_sink(catalog, &sink.spec))).unwrap_or_default()
}

pub(super) fn needs(neighbours: Vec<Neighbour<'_>>) -> Vec<Need<'_>> {
    neighbours.into_iter().map(|(_, action)| Need::Neighbour(action)).collect()
}

impl Catalog {
    /// The grants that an action on a connector needs for its neighbours. A retry or a reset into the past
    /// reads or writes rows again, and whoever starts a connector without authors becomes its author.
    pub fn neighbour_grants(&self, name: &str, action: ConnectorAction) -> Vec<Need<'_>> {
        match action {
            ConnectorAction::Reset { to, .. } if to != Start::Latest => needs(of_connector(self, name)),
            ConnectorAction::Retry { .. } => needs(of_connector(self, name)),
            _ if self.is_adopted_by(name, action) => needs(of_connector(self, name)),
            _ => Vec::new(),
        }
    }

    /// The grants that seeing the whole records of a source needs for its neighbours.
    pub fn preview_grants(&self, source: &SourceSpec) -> Vec<Need<'_>> {
        needs(of_source(self, source))
    }

    /// Whether an action starts a connector that has no author, because it was restored or its authors were
    /// removed.
    pub fn is_adopted_by(&self, name: &str, action: ConnectorAction) -> bool {
        let is_orphan =
            |connector: &Connector| self.connector_authors.iter().all(|(_, id)| *id != connector.id);
        !matches!(action, ConnectorAction::Pause) && self.connector(name).is_ok_and(is_orphan)
    }
}

/// Refuses a change that gives an existing connector a neighbour for which one of its authors lacks the
/// grant. Otherwise a user could place a connector in advance.
pub(super) fn check_authors(before: &Catalog, after: &Catalog) -> Result<()> {
    // A change of a connection changes its connectors too.
    if before.stored.connectors.iter().eq(after.stored.connectors.iter()) {
        return Ok(());
    }
    before.stored.connectors.iter().try_for_each(|connector| check_authors_of(connector, before, after))
}

fn check_authors_of(Connector { id, name, .. }: &Connector, before: &Catalog, after: &Catalog) -> Result<()> {
    let authors = after.connector_authors.iter().filter(|(_, connector)| connector == id);
    let authors = Vec::from_iter(authors.filter_map(|(author, _)| after.user_by_id(*author)));
    let known = LazyCell::new(|| of_connector(before, name));
    for neighbour @ (other, action) in of_connector(after, name) {
        if let Some(author) = authors.iter().find(|author| !author.may(action))
            && !known.contains(&neighbour)
        {
            let user = &author.name;
            let grant = action.grants();
            let message = format!(
                "`{other}` would share a topic, a table or files with the connector `{name}`, \
                 whose author `{user}` may not {action}"
            );
            let hint =
                format!("choose another location, delete `{name}`, or give `{user}` the grant {grant}");
            return Err(Error::conflict(message).hint(hint));
        }
    }
    Ok(())
}

fn may_read(catalog: &Catalog, source: &SourceSpec, sink: &SinkSpec) -> bool {
    target_in(catalog, sink, &source.connection).is_some_and(|target| match (&source.path, &source.table) {
        (Some(pattern), _) => may_match_files_like(pattern, &target),
        (_, Some(table)) => may_be_one_table(table, sink.location()),
        _ => target == source.location(),
    })
}

fn may_write_into(catalog: &Catalog, sink: &SinkSpec, other: &SinkSpec) -> bool {
    target_in(catalog, sink, &other.connection).is_some_and(|target| match (&other.path, &other.table) {
        (Some(_), _) => Path::new(&target).starts_with(other.directory()),
        (_, Some(table)) => may_be_one_table(table, sink.location()),
        _ => target == other.location(),
    })
}

/// A name without a schema may be in any schema of the role's search path.
fn may_be_one_table(one: &str, other: &str) -> bool {
    let is_qualified_form = |long: &str, short| long.split_once('.').is_some_and(|(_, name)| name == short);
    one == other || is_qualified_form(one, other) || is_qualified_form(other, one)
}

/// Whether a pattern may match a Parquet file of any number in the directory of `file`.
fn may_match_files_like(pattern: &str, file: &str) -> bool {
    const EXTENSION: &str = ".parquet";
    let canonical = Vec::from_iter(pattern.split('/').filter(|name| !name.is_empty())).join("/");
    let ending = canonical.rsplit(['*', '?', ']', '/']).next().unwrap_or_default();
    (EXTENSION.ends_with(ending) || ending.ends_with(EXTENSION))
        && Pattern::new(&canonical).and_then(|pattern| pattern.siblings()).is_ok_and(|all| all.matches(file))
}

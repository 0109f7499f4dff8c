//! Refuses connectors that would undo or endlessly repeat each other's work.
//!
//! Servers are compared by the addresses in their connections, so two names of one server are not recognised.

use std::{cell::LazyCell, collections::BTreeSet, path::Path};

use embergrid_api::resource::{
    connection::ConnectionSpec,
    sink::{Removals, SinkSpec, Updates},
    source::{SourceSpec, WriteMode},
};
use embergrid_types::{Error, Result};

use crate::{
    connector::{Sink, pattern::Pattern},
    state::Catalog,
};

/// Refuses a source that closes a feedback loop.
pub(super) fn check_source(catalog: &Catalog, source: &SourceSpec) -> Result<()> {
    let writers = catalog.sinks().values().map(|sink| &sink.spec).filter(|sink| feeds(catalog, sink, source));
    check_loop(catalog, writers, &[&source.map])
}

/// Refuses a sink that closes a feedback loop, or shares its target with a sink that it would disturb.
pub(super) fn check_sink(catalog: &Catalog, sink: &Sink) -> Result<()> {
    let spec = &sink.spec;
    check_loop(catalog, [spec], &Vec::from_iter(fed_maps(catalog, spec)))?;
    let target = target_in(catalog, spec, &spec.connection);
    let others = catalog.sinks().values().filter(|other| other.connector.id != sink.connector.id);
    others
        .filter(|other| target_in(catalog, &other.spec, &spec.connection) == target)
        .try_for_each(|other| check_sharing(spec, &other.spec))
}

/// Checks two sinks with one target.
fn check_sharing(sink: &SinkSpec, other: &SinkSpec) -> Result<()> {
    let shared = format!("another sink writes to `{}`", sink.location());
    // They would compete for the numbers of their files.
    if sink.path.is_some() {
        return Err(Error::conflict(shared).hint("give each sink a directory of its own"));
    }
    if sink.table.is_some() && [sink.removals, other.removals].contains(&Removals::Delete) {
        return Err(Error::conflict(format!("{shared}, and a mirror deletes the rows of other writers"))
            .hint("give each sink with `removals = \"delete\"` a table of its own"));
    }
    Ok(())
}

/// Checks sinks whose changes are read into `maps`. A loop through several maps ends at a sink that ignores
/// updates, as when a second map writes its scores back.
fn check_loop<'a>(
    catalog: &Catalog,
    sinks: impl IntoIterator<Item = &'a SinkSpec>,
    maps: &[&str],
) -> Result<()> {
    // Most sources have no sink that feeds them, and need no search.
    let reached = LazyCell::new(|| downstream_maps(catalog, maps));
    let returns = |sink: &&SinkSpec| {
        maps.contains(&&*sink.map) || sink.updates == Updates::Send && reached.contains(&*sink.map)
    };
    if let Some(sink) = sinks.into_iter().find(returns) {
        return Err(Error::conflict(format!(
            "the changes that a sink writes to `{}` would be read back into the map `{}` without end",
            sink.location(),
            sink.map
        ))
        .hint("write them to another topic, table or directory"));
    }
    Ok(())
}

/// The maps that updates of these maps reach through sinks and sources.
fn downstream_maps<'a>(catalog: &'a Catalog, maps: &[&'a str]) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::from_iter(maps.iter().copied());
    let mut pending = maps.to_vec();
    while let Some(map) = pending.pop() {
        let sinks = catalog.sinks().values().map(|sink| &sink.spec);
        for sink in sinks.filter(|sink| sink.map == map && sink.updates == Updates::Send) {
            pending.extend(fed_maps(catalog, sink).filter(|map| reached.insert(map)));
        }
    }
    reached
}

fn fed_maps<'a>(catalog: &'a Catalog, sink: &SinkSpec) -> impl Iterator<Item = &'a str> {
    catalog
        .sources()
        .values()
        .filter(move |source| feeds(catalog, sink, &source.spec))
        .map(|source| &*source.spec.map)
}

/// A sink that only adds rows may be read back as updates, as when reviewers label the rows of a table.
fn feeds(catalog: &Catalog, sink: &SinkSpec, source: &SourceSpec) -> bool {
    let only_adds = sink.updates == Updates::Ignore && sink.removals != Removals::Delete;
    let is_read = |target: String| match &source.path {
        Some(path) => Pattern::new(path).is_ok_and(|pattern| pattern.matches(&target)),
        None if source.table.is_some() => target == unqualified(source.location()),
        None => target == source.location(),
    };
    !(only_adds && source.write == WriteMode::Update)
        && target_in(catalog, sink, &source.connection).is_some_and(is_read)
}

/// The topic, the table or the first file of a sink, by its name in a connection; none if that connection
/// does not reach it.
pub(super) fn target_in(catalog: &Catalog, sink: &SinkSpec, connection: &str) -> Option<String> {
    use ConnectionSpec::{Files, Kafka, Postgres, S3};
    match (&**catalog.connection(&sink.connection).ok()?, &**catalog.connection(connection).ok()?) {
        (Kafka(a), Kafka(b)) if a.brokers.iter().any(|broker| b.brokers.contains(broker)) => {
            Some(sink.location().to_owned())
        }
        (Postgres(a), Postgres(b))
            if (&a.host, a.port(), &a.database) == (&b.host, b.port(), &b.database) =>
        {
            Some(unqualified(sink.location()).to_owned())
        }
        (S3(a), S3(b)) if (&a.endpoint, &a.bucket) == (&b.endpoint, &b.bucket) => Some(sink.file_path(1)),
        (Files(a), Files(b)) if a.shared || b.shared || a.node == b.node => {
            let file = Path::new(&a.directory).join(sink.file_path(1));
            Some(file.strip_prefix(&b.directory).ok()?.to_string_lossy().into_owned())
        }
        _ => None,
    }
}

/// The name of a table without the default schema.
fn unqualified(table: &str) -> &str {
    table.strip_prefix("public.").unwrap_or(table)
}

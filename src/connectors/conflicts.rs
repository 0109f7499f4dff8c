//! Refuses connectors that would undo or endlessly repeat each other's work.
//!
//! Servers are compared by the addresses in their connections, so two names of one server are not recognised.

use std::{collections::BTreeSet, path::Path};

use crate::{files, parquet};
use embergrid_base::{
    resource::{
        connection::ConnectionSpec,
        sink::{Removals, SinkSpec, Updates},
        source::{SourceSpec, WriteMode},
    },
    types::{Error, Result},
};
use embergrid_core::catalog::{Catalog, Sink};

/// Refuses a source that closes a feedback loop.
pub(crate) fn check_source(catalog: &Catalog, source: &SourceSpec) -> Result<()> {
    let writers = catalog.sinks().values().map(|sink| &sink.spec).filter(|sink| feeds(catalog, sink, source));
    check_loop(catalog, writers, &[&source.map])
}

/// Refuses a sink that closes a feedback loop, or shares a table of which either sink is a mirror.
pub(crate) fn check_sink(catalog: &Catalog, sink: &Sink) -> Result<()> {
    let spec = &sink.spec;
    check_loop(catalog, [spec], &Vec::from_iter(fed_maps(catalog, spec)))?;
    let mut others = catalog.sinks().values().filter(|other| other.connector.id != sink.connector.id);
    let is_swept = |other: &SinkSpec| {
        [spec, other].iter().any(|sink| sink.table.is_some() && sink.removals == Removals::Delete)
            && writes_to(catalog, spec, &other.connection, other.location())
    };
    if others.any(|other| is_swept(&other.spec)) {
        return Err(Error::conflict(format!(
            "another sink writes to `{}`, and a mirror deletes the rows of other writers",
            spec.location()
        ))
        .hint("give each sink with `removals = \"delete\"` a table of its own"));
    }
    Ok(())
}

/// Checks sinks whose changes are read into `maps`. A loop through several maps ends at a sink that ignores updates, as when a
/// second map writes its scores back.
fn check_loop<'a>(
    catalog: &Catalog,
    sinks: impl IntoIterator<Item = &'a SinkSpec>,
    maps: &[&str],
) -> Result<()> {
    let reached = downstream_maps(catalog, maps);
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
    let (mut reached, mut pending) = (BTreeSet::from_iter(maps.iter().copied()), maps.to_vec());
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
    !(only_adds && source.write == WriteMode::Update)
        && writes_to(catalog, sink, &source.connection, source.location())
}

/// Whether a sink writes to this topic, table or glob pattern of a connection.
fn writes_to(catalog: &Catalog, sink: &SinkSpec, connection: &str, location: &str) -> bool {
    use ConnectionSpec::{Files, Kafka, Postgres, S3};
    let (Ok(ours), Ok(theirs)) = (catalog.connection(&sink.connection), catalog.connection(connection))
    else {
        return false;
    };
    let file = || parquet::file_path(sink.location(), 1);
    match (&**ours, &**theirs) {
        (Kafka(a), Kafka(b)) => {
            sink.location() == location && a.brokers.iter().any(|broker| b.brokers.contains(broker))
        }
        (Postgres(a), Postgres(b)) => {
            (&a.host, a.port(), &a.database) == (&b.host, b.port(), &b.database)
                && sink.location().trim_start_matches("public.") == location.trim_start_matches("public.")
        }
        (S3(a), S3(b)) => {
            (&a.endpoint, &a.bucket) == (&b.endpoint, &b.bucket) && files::matches(location, &file())
        }
        (Files(a), Files(b)) if a.shared || b.shared || a.node == b.node => {
            let file = Path::new(&a.directory).join(file());
            file.strip_prefix(&b.directory)
                .is_ok_and(|file| files::matches(location, &file.to_string_lossy()))
        }
        _ => false,
    }
}

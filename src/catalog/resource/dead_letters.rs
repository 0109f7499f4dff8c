//! The map `NAME-dead` of a connector (a source, which imports rows, or a sink, which exports them). It is
//! created and deleted with its connector.
//!
//! Its rows are *dead letters*: the records that the connector has given up, each with its error. It is an
//! ordinary map with a fixed schema, so users can query it like any other.

use embergrid_api::resource::{
    Spec,
    map::{ColumnSpec, KeySpec, MapSpec},
};
use embergrid_base::row;
use embergrid_types::{Error, KeyKind, MAX_NAME_CHARS, MapId, Result};

use super::{kind::Kind, kinds};
use crate::{change::maps, connector::Connector, map::Map, state::Catalog};

const SUFFIX: &str = "-dead";

pub(super) fn map_name(connector: &str) -> String {
    format!("{connector}{SUFFIX}")
}

/// Checks that a connector's name is short enough to name its map too.
pub(super) fn check_connector_name(name: &str) -> Result<()> {
    let max = MAX_NAME_CHARS - SUFFIX.len();
    if name.len() <= max {
        return Ok(());
    }
    Err(Error::invalid(format!("expected a name of at most {max} characters, got {}", name.len()))
        .hint(format!("the map of its dead letters is named `NAME{SUFFIX}`")))
}

/// The definition of every map of dead letters.
fn spec() -> MapSpec {
    let column = |name: &str, kind, nullable| ColumnSpec {
        name: name.to_owned(),
        kind,
        nullable,
        label: false,
        stored: None,
        min: None,
        max: None,
    };
    MapSpec {
        key: Some(KeySpec { name: "id".to_owned(), kind: KeyKind::Str, affinity: None, index: false }),
        columns: vec![
            // The record's place: its topic partition or file, and its offset there.
            column("split", row::Kind::Str, false),
            column("offset", row::Kind::Str, false),
            column("error", row::Kind::Str, false),
            column("record", row::Kind::Bytes, true),
            column("time", row::Kind::Timestamp, false),
            column("envelope", row::Kind::Bytes, true),
        ],
        ttl: Some("7d".to_owned()),
        ..MapSpec::default()
    }
}

/// Whether a map is defined as [`spec`], apart from its expiry and the order of its columns.
pub(super) fn has_shape(map: &Map) -> bool {
    let found = <MapSpec as Kind>::spec(map);
    let wanted = spec();
    let has_columns = found.columns.len() == wanted.columns.len()
        && wanted.columns.iter().all(|column| found.columns.contains(column));
    let other_settings = |spec: MapSpec| MapSpec { columns: Vec::new(), ttl: None, max_idle: None, ..spec };
    has_columns && other_settings(found) == other_settings(wanted)
}

/// Creates the map of a new connector, or adopts an existing one of the right shape. The map exists already
/// if the user applies the output of `embergrid get`, which declares it.
pub(super) fn create(catalog: &mut Catalog, connector: &str) -> Result<MapId> {
    let name = map_name(connector);
    if catalog.map(&name).is_err() {
        maps::apply(catalog, spec().check(&name)?, maps::Consent::default())?;
        catalog.resource_versions.record(MapSpec::KIND, &name, catalog.version);
    }

    let map = catalog.map(&name)?;
    if !has_shape(map) {
        return Err(Error::conflict(format!(
            "its dead letters need the map `{name}`, which has other columns"
        ))
        .hint("give the connector another name, or delete that map"));
    }
    Ok(map.id)
}

/// Drops the map of a connector that was removed from the catalog, unless another resource refers to it.
pub(super) fn delete(catalog: &mut Catalog, connector: &Connector) -> Result<()> {
    let name = map_name(&connector.name);
    if let Some(kind) = kinds().iter().find(|kind| !kind.referrers(catalog, MapSpec::KIND, &name).is_empty())
    {
        let kind = kind.name();
        return Err(Error::conflict(format!("a {kind} uses the map of its dead letters, `{name}`"))
            .hint(format!("delete that {kind} first: `embergrid get {kind}` lists them")));
    }

    catalog.resource_versions.remove(MapSpec::KIND, &name);
    maps::drop(catalog, &name)
}

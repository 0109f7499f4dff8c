//! The resource kind `connection`: an external system, such as a Kafka cluster or a directory, with its
//! address and the names of its secrets.
//!
//! Sources and sinks (the connectors that import and export rows) and backup schedules refer to a connection
//! by its name. A change of the connection restarts its sources and sinks, and checks all of these again.

use std::sync::Arc;

use embergrid_api::resource::{
    Spec, SpecError,
    connection::{ConnectionSpec, ConnectionStatus, FilesConnection},
};
use embergrid_types::{Error, Result, Timestamp, shown_name};

use super::{
    backup,
    change_set::{ChangeSet, Definition},
    connector,
    kind::{Kind, KindInfo, Need},
};
use crate::{
    access::user::Action,
    change::{archives, check_limit, listing},
    limits::MAX_CONNECTIONS,
    state::Catalog,
};

impl Kind for ConnectionSpec {
    const INFO: KindInfo = KindInfo::new(
        "To view a connection, you need `connect` on it, or `operate`. To apply or delete it, you need \
         `operate`.",
    );

    type Checked = Self;
    type Entry = Self;

    fn validate(_: &str, spec: Self) -> std::result::Result<Self, SpecError> {
        spec.check().map(|()| spec)
    }

    fn names(catalog: &Catalog) -> Vec<&str> {
        catalog.stored.connectors.connections.keys().map(String::as_str).collect()
    }

    fn entry<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Arc<Self>> {
        catalog.stored.connectors.connections.get(name)
    }

    fn spec(connection: &Self) -> Self {
        connection.clone()
    }

    /// A stored connection does not know its name, and another one may have an equal spec. The resources that
    /// use it are therefore found by comparing pointers.
    fn status(catalog: &Catalog, connection: &Self, _: Timestamp) -> ConnectionStatus {
        let is_this =
            |name: &str| catalog.connection(name).is_ok_and(|used| std::ptr::eq(&**used, connection));
        let sources = catalog.sources().iter().map(|(name, source)| (name, &source.spec.connection));
        let sinks = catalog.sinks().iter().map(|(name, sink)| (name, &sink.spec.connection));
        let backups =
            catalog.backup_schedules().iter().map(|(name, schedule)| (name, &schedule.spec.connection));
        let archives =
            catalog.maps().filter_map(|map| Some((&map.name, &map.archive.as_ref()?.settings.connection)));
        let users = sources.chain(sinks).chain(backups).chain(archives).filter(|(_, used)| is_this(used));
        ConnectionStatus { used_by: users.map(|(name, _)| name.clone()).collect() }
    }

    fn to_see<'a>(name: &'a str, _: Option<&'a Self>) -> Need<'a> {
        Need::Direct(Action::DescribeConnection(name))
    }

    fn to_change<'a>(_: &'a str, _: Option<&'a Self>) -> Need<'a> {
        Need::Direct(Action::Operate)
    }

    fn audit_detail(spec: &Self) -> Option<String> {
        let place = match spec {
            ConnectionSpec::Files(files) => files.directory.clone(),
            ConnectionSpec::Kafka(kafka) => kafka.brokers.join(", "),
            ConnectionSpec::Mqtt(mqtt) => mqtt.host.clone(),
            ConnectionSpec::Postgres(postgres) => format!("{}/{}", postgres.host, postgres.database),
            ConnectionSpec::S3(s3) => format!("{}/{}", s3.endpoint.as_deref().unwrap_or("s3:/"), s3.bucket),
        };
        Some(format!("{} at {place}", spec.type_name()))
    }

    fn apply(
        catalog: &mut Catalog,
        spec: Self,
        Definition { name, .. }: &Definition,
        set: &ChangeSet,
    ) -> Result<()> {
        match Self::entry(catalog, name) {
            Some(before) if **before == spec => return Ok(()),
            Some(before) => {
                connector::check_kept(
                    Self::KIND,
                    name,
                    &[("`type`", before.type_name() == spec.type_name())],
                )?;
            }
            None => check_limit("connections", catalog.stored.connectors.connections.len(), MAX_CONNECTIONS)?,
        }
        check_members(catalog, &spec)?;

        backup::follow_connection(catalog, name, &spec, set.at);
        let connectors = &mut catalog.stored.connectors;
        connectors.connections.insert(name.clone(), Arc::new(spec));

        // A new resource version makes the tasks of the connection's sources and sinks connect again.
        for source in connectors.sources.values_mut().filter(|source| source.spec.connection == *name) {
            let source = Arc::make_mut(source);
            source.connector = connector::changed(&source.connector);
        }
        for sink in connectors.sinks.values_mut().filter(|sink| sink.spec.connection == *name) {
            let sink = Arc::make_mut(sink);
            sink.connector = connector::changed(&sink.connector);
        }
        Ok(())
    }

    fn finish(catalog: &mut Catalog, name: &str) -> Result<()> {
        connector::check_all(catalog, &|_, connection| connection == name)?;
        archives::check_places(catalog)?;
        backup::check_all(catalog)
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        catalog.connection(name)?;
        catalog.stored.connectors.connections.remove(name);
        Ok(())
    }

    fn changes(before: Option<&Self>, _: &Self) -> Vec<String> {
        match before {
            Some(before) if before.serves_connectors() => {
                vec!["its sources and sinks connect again, and keep their positions".to_owned()]
            }
            _ => Vec::new(),
        }
    }
}

/// Checks that the members can run the connectors of a connection: a node that it names exists, and every
/// node was built with its client.
pub(super) fn check_members(catalog: &Catalog, connection: &ConnectionSpec) -> Result<()> {
    let nodes = || catalog.members().map(|member| &member.node);
    if let ConnectionSpec::Files(FilesConnection { node: Some(name), .. }) = connection
        && !nodes().any(|node| node.name == *name)
    {
        return Err(Error::invalid(format!("the cluster has no node `{}`", shown_name(name)))
            .hint(format!("its nodes are {}", listing(nodes().map(|node| node.name.as_str())))));
    }

    let lacking = nodes().filter(|node| !node.connectors.is_built_for(connection));
    let lacking = listing(lacking.map(|node| node.name.as_str()));
    if let Some(feature) = connection.feature()
        && !lacking.is_empty()
    {
        return Err(Error::conflict(format!(
            "these nodes were built without the feature `{feature}`: {lacking}"
        ))
        .hint(format!("run a build with `--features {feature}` or `--features full` on every node")));
    }
    Ok(())
}

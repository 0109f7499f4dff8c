//! The definition of a connector: its catalog entry together with its connection, its map and the node's
//! options. Tasks and checks work from a definition, so they need not look these up in the catalog.

use std::sync::Arc;

use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_catalog::{Catalog, Connector, Sink, Source};
use embergrid_core::{mapping::Mapping, partition::MapView};
use embergrid_types::Result;

use crate::{Options, decode::FieldWatch};

/// A source or a sink as of one version of the catalog. A check uses the version that the `apply` would
/// produce.
#[derive(Clone)]
pub(crate) struct Definition<C> {
    /// The connector as the catalog stores it: a [`Source`] or a [`Sink`].
    pub(crate) entry: Arc<C>,
    pub(crate) connection: Arc<ConnectionSpec>,
    /// The connector's map, in the compiled form that the node works with.
    pub(crate) map: Arc<MapView>,
    pub(crate) options: Arc<Options>,
    /// The id of the cluster.
    pub(crate) cluster: u64,
    #[cfg_attr(not(feature = "postgres"), expect(dead_code))]
    pub(crate) partition_count: u16,
    /// Tracks the fields that the decoders of a source have seen, for the warnings in its status.
    pub(crate) watch: Arc<FieldWatch>,
}

pub(crate) type SourceDefinition = Definition<Source>;
pub(crate) type SinkDefinition = Definition<Sink>;

impl<C> Definition<C> {
    fn resolve(
        entry: &Arc<C>,
        connection: &str,
        map: Arc<MapView>,
        catalog: &Catalog,
        options: &Arc<Options>,
    ) -> Result<Self> {
        Ok(Definition {
            entry: entry.clone(),
            connection: catalog.connection(connection)?.clone(),
            map,
            options: options.clone(),
            cluster: catalog.cluster,
            partition_count: catalog.partition_count,
            watch: Arc::default(),
        })
    }

    fn name_after(&self, connector: &Connector) -> String {
        format!("embergrid_{:016x}_{}", self.cluster, connector.id)
    }
}

impl SourceDefinition {
    pub(crate) fn of_source(
        source: &Arc<Source>,
        map: Arc<MapView>,
        catalog: &Catalog,
        options: &Arc<Options>,
    ) -> Result<Self> {
        Self::resolve(source, &source.spec.connection, map, catalog, options)
    }

    /// The mapping of the source's records to the columns of its map. Fails if the spec's `columns` do not
    /// fit the map, or if the map is a plain one, which has no columns.
    pub(crate) fn mapping(&self) -> Result<Mapping> {
        Mapping::new(&self.entry.spec, &self.map, &self.watch)
    }

    /// Whether the source's splits (its files or topic partitions) are merged by event time.
    pub(crate) fn merges(&self) -> bool {
        self.entry.merges(&self.map.map)
    }

    /// The name of the source's replication slot, consumer group or session. It is unique among all clusters,
    /// and consists of `[a-z0-9_]` only.
    pub(crate) fn external_name(&self) -> String {
        self.name_after(&self.entry.connector)
    }
}

impl SinkDefinition {
    pub(crate) fn of_sink(
        sink: &Arc<Sink>,
        map: Arc<MapView>,
        catalog: &Catalog,
        options: &Arc<Options>,
    ) -> Result<Self> {
        Self::resolve(sink, &sink.spec.connection, map, catalog, options)
    }

    /// The name of the sink's checkpoint in its target. It is unique among all clusters, and consists of
    /// `[a-z0-9_]` only.
    pub(crate) fn external_name(&self) -> String {
        self.name_after(&self.entry.connector)
    }
}

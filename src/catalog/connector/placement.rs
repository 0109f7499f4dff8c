//! The nodes that run connectors (protocol rule 75).
//!
//! A *connector* is a source, which reads an external system into a map, or a sink, which writes a map's
//! changes to one. A *split* is one ordered sequence of a source's records, such as a topic partition.
//!
//! Every connector, and every split of a Kafka source, has a *home partition* and runs on the node of its
//! primary. So it fails over and is rebalanced with that partition. Splits that are merged by event time
//! share the home partition of their source.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::resource::{
    connection::{ConnectionSpec, FilesConnection},
    source::{Order, WriteMode},
};
use embergrid_types::{NodeId, SplitId};
use serde::{Deserialize, Serialize};

use super::{Connector, RunState, Seek, Sink, SinkStart, Source};
use crate::{cluster::member::Member, map::Map, state::Catalog};

/// The connectors that a node can run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorSupport {
    /// Whether it runs connectors at all.
    pub is_enabled: bool,
    /// The cargo features of its build, of those that connections [need](ConnectionSpec::feature).
    pub features: Vec<String>,
}

impl ConnectorSupport {
    /// Whether the node's build has the code for a connection.
    pub fn is_built_for(&self, connection: &ConnectionSpec) -> bool {
        connection.feature().is_none_or(|needed| self.features.iter().any(|feature| feature == needed))
    }
}

impl Source {
    /// Whether the source merges its splits by event time (protocol rule 99). `map` is the map that it
    /// writes.
    pub fn merges(&self, map: &Map) -> bool {
        map.rolling.is_some() && self.spec.write == WriteMode::Put && self.spec.order == Order::Time
    }
}

impl Catalog {
    /// The node of a source's home task, which finds its splits, and reads them unless the source is Kafka.
    /// `None` if no node can run it.
    pub fn source_node(&self, source: &Source) -> Option<NodeId> {
        self.task_node(source.connector.id.0, &source.spec.connection)
    }

    /// The node that reads a split.
    pub fn split_node(&self, source: &Source, split: SplitId) -> Option<NodeId> {
        let connection = self.connection(&source.spec.connection).ok()?;
        let mut home = source.connector.id.0;
        if connection.spreads_splits() && !source.merges(self.map_by_id(source.connector.map)?) {
            home = home.wrapping_add(split.0);
        }
        self.task_node(home, &source.spec.connection)
    }

    /// The node of the source's home task, or of the sink's task, of this name.
    pub fn connector_node(&self, name: &str) -> Option<NodeId> {
        match self.sources().get(name) {
            Some(source) => self.source_node(source),
            None => self.sink_node(self.sinks().get(name)?),
        }
    }

    /// The node of a sink's task.
    pub fn sink_node(&self, sink: &Sink) -> Option<NodeId> {
        self.task_node(sink.connector.id.0, &sink.spec.connection)
    }

    /// A sink of the same map that has not found its first position yet. A new or reset source has to wait
    /// for it, or the sink would miss the first rows.
    pub fn awaited_sink(&self, source: &Source) -> Option<&Sink> {
        if !matches!(source.seek, Some(Seek::To(_))) {
            return None;
        }

        self.sinks().values().map(|sink| &**sink).find(|sink| {
            let Connector { map, state, .. } = &sink.connector;
            *map == source.connector.map && *state == RunState::Running && sink.start == SinkStart::Latest
        })
    }

    /// The primary of the home partition, or of the next partition whose primary can use the connection.
    /// The home partition is `home` modulo the number of partitions.
    pub(crate) fn task_node(&self, home: u64, connection: &str) -> Option<NodeId> {
        let connection = self.connection(connection).ok()?;
        let is_able = |member: &&Member| {
            let support = &member.node.connectors;
            member.is_up() && support.is_enabled && support.is_built_for(connection)
        };

        // A directory that only one node has is used by that node.
        if let ConnectionSpec::Files(FilesConnection { node: Some(name), .. }) = &**connection {
            let named = self.members().filter(is_able).find(|member| member.node.name == *name);
            return named.map(|member| member.node.id);
        }

        let configurations = self.configurations();
        let home = home.checked_rem(configurations.len() as u64)? as usize;
        let from_home = configurations[home..].iter().chain(&configurations[..home]);
        let mut primaries = from_home.filter_map(|configuration| self.member(configuration.primary_node()?));
        primaries.find(is_able).map(|member| member.node.id)
    }
}

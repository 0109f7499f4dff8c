//! Builds the definition of a source without a cluster, for unit tests and fuzzing.

use std::sync::Arc;

use embergrid_api::resource::{
    self,
    connection::{ConnectionSpec, FilesConnection},
    source::SourceSpec,
};
use embergrid_catalog::{Catalog, ChangeSet, Command, Connector, Founding, Node, RunState, Source};
use embergrid_core::{binding::admit, partition::MapView};
use embergrid_types::{ConnectorId, NodeId, read_toml};

use crate::definition::SourceDefinition;

impl SourceDefinition {
    /// A source of the map `m`. `map` and `source` are the bodies of their TOML tables; `source` has neither
    /// `map` nor `connection`, and the catalog does not check it. Panics if either is invalid.
    pub(crate) fn from_toml(map: &str, source: &str) -> Self {
        // Apply the map to the catalog of a new one-node cluster, so that it is checked and compiled as
        // usual.
        let mut catalog = Catalog::default();
        let node = Node { id: NodeId(1), name: "n1".into(), address: "a:1".into(), ..Node::default() };
        catalog.apply(&Command::Found(Founding::alone(5, 1, node))).expect("a new cluster");
        let document = resource::ResourceFile { place: "map.toml".into(), text: format!("[map.m]\n{map}") };
        let changes = ChangeSet::parse(&[document], None).expect("a map in TOML");
        let catalog = admit(&catalog, &Command::Apply(changes)).expect("a valid map");
        let map = catalog.map("m").expect("the applied map");

        // The source bypasses the catalog, so that it needs no real connection.
        let spec: SourceSpec = read_toml("source.toml", &format!("connection = 'c'\nmap = 'm'\n{source}"))
            .expect("a source in TOML");
        let connector = Connector {
            id: ConnectorId(1),
            name: "s".into(),
            map: map.id,
            dead_letters: map.id,
            seal_key: Default::default(),
            resource_version: 1,
            state: RunState::Running,
        };
        let entry = Source {
            connector,
            spec,
            seek: None,
            is_forced: false,
            filled_columns: 0,
            labels: Default::default(),
            splits: Default::default(),
            finished: Arc::default(),
            generations: Vec::new(),
        };

        let connection = FilesConnection { directory: "/".into(), shared: true, ..Default::default() };
        SourceDefinition {
            entry: Arc::new(entry),
            connection: Arc::new(ConnectionSpec::Files(connection)),
            map: Arc::new(MapView::compile(&catalog, map).expect("a valid map")),
            options: Arc::default(),
            cluster: catalog.cluster,
            partition_count: 1,
            watch: Arc::default(),
        }
    }
}

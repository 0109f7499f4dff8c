//! Fixtures for the unit tests of this crate.

use embergrid_base::row::schema_file::MapFile;
use embergrid_catalog::{Catalog, Command, Founding, Node};
use embergrid_core::partition::View;
use embergrid_types::NodeId;

/// The view of a cluster of one node that has these maps.
pub(crate) fn view_of(maps: &[MapFile]) -> View {
    let address = String::from("127.0.0.1:1");
    let node = Node {
        id: NodeId(1),
        name: "a".into(),
        address: address.clone(),
        peer_address: address,
        ..Node::default()
    };
    let mut catalog = Catalog::default();
    catalog.apply(&Command::Found(Founding::alone(9, 3, node))).unwrap();
    for map in maps {
        catalog.apply(&Command::apply_map(map)).unwrap();
    }
    View::compile(&catalog).unwrap()
}

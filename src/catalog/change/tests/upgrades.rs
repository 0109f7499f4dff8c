//! Formats during a rolling upgrade.

use super::placement::{cluster, node};
use crate::{
    cluster::{format::Format, member::Node},
    command::Command,
};

fn start(id: u64, format: u16) -> Command {
    Command::StartNode { node: Node { format: Format(format), ..node(id) }, after: None, found: None }
}

#[test]
fn a_format_waits_for_every_node_and_then_keeps_the_older_release_out() {
    let mut catalog = cluster(2, 1, 1, 1);
    let upgrade = Command::Upgrade(Format(2));
    assert!(catalog.apply(&start(1, 3)).is_err(), "no release is skipped");
    catalog.apply(&start(1, 2)).unwrap();
    assert!(catalog.apply(&upgrade).unwrap_err().message.contains("`n2`"));
    catalog.apply(&start(2, 2)).unwrap();
    catalog.apply(&upgrade).unwrap();
    assert!(catalog.apply(&start(2, 1)).unwrap_err().message.contains("the cluster is at 2"));
}

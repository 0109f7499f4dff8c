//! "A planned restart moves no replica" (protocol rule 48), unless a partition could not commit or a second
//! node fails.

use embergrid_catalog::{Catalog, Command, ConfigurationChange, Step};
use embergrid_types::NodeId;

use super::{Verdict, ensure};

/// A supervisor proposes a command by this catalog.
pub(crate) fn proposed(catalog: &Catalog, command: &Command) -> Verdict {
    let (Some(restart), Command::Configure(changes)) = (catalog.restart, command) else { return Ok(()) };
    let is_needless = |change: &&ConfigurationChange| {
        let (Step::AddLearner { node }, Some(held)) = (&change.step, catalog.configuration(change.partition))
        else {
            return false;
        };
        let others = held.in_sync.iter().filter(|replica| catalog.stays(replica.node)).count();
        let is_away = held.former_holder(restart.node).is_some()
            && held.replica_at(restart.node).is_none()
            && !held.protects_copy(restart.node);
        held.former_holder(*node).is_none()
            && held.in_sync.len() + usize::from(is_away) >= catalog.replicas_wanted()
            && others >= usize::from(catalog.min_in_sync)
    };
    let copy = changes.iter().find(is_needless);
    ensure(copy.is_none(), || format!("a replica is copied during {restart:?}: {copy:?}"))
}

/// A command has led from one catalog to the other.
pub(crate) fn applied(before: &Catalog, after: &Catalog) -> Verdict {
    let Some(restart) = after.restart else { return Ok(()) };
    let failed = before.up().into_iter().find(|node| *node != restart.node && !after.is_up(*node));
    ensure(failed.is_none(), || format!("{failed:?} has failed, and the cluster waits for {restart:?}"))
}

/// A node takes itself to be safe to stop by this catalog.
pub(crate) fn stops(catalog: &Catalog, node: NodeId) -> Verdict {
    let needy = catalog.configurations().iter().find(|held| {
        held.in_sync.iter().any(|replica| replica.node == node)
            && held.in_sync.len() <= usize::from(catalog.min_in_sync)
    });
    ensure(needy.is_none(), || format!("node {node} stops, and nothing commits without it: {needy:?}"))
}

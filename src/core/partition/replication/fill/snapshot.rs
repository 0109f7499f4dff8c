//! Snapshots: the parts of a fill, all taken at one moment.

use std::sync::Arc;

use embergrid_types::CatalogVersion;

use super::{Part, Sender};
use crate::partition::{Entry, replica::state::ReplicaState};

/// The state of a replica at one log position.
#[derive(Debug)]
pub struct Snapshot {
    /// The committed state, from [`Part::Begin`] to [`Part::Check`], without the retained log.
    pub parts: Vec<Part>,
    /// The uncommitted entries after it.
    pub tail: Vec<Arc<Entry>>,
    /// The last purge that the state has applied.
    pub purged: CatalogVersion,
}

impl Snapshot {
    pub(crate) fn of(state: &ReplicaState) -> Self {
        Snapshot {
            parts: Sender::all_parts(state),
            tail: state.uncommitted().into_iter().map(Arc::new).collect(),
            purged: state.purge.enforced(),
        }
    }
}

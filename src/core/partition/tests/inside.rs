//! Lets the tests of other modules inspect or corrupt the state of a replica.

use embergrid_types::{Key, MapId, RequestId, SessionId};

use crate::partition::{Core, Limits, commit::admission::Admission, replica::sessions::RequestStatus};

/// Whether a primary has heard every other replica lately.
pub(crate) fn hears_everybody(core: &mut Core, now_us: u64) -> bool {
    let primary = core.primary().unwrap();
    primary.primary.peers.all.iter().all(|peer| peer.is_responsive(now_us))
}

/// Bounds the operations that a primary admits.
pub(crate) fn admit_at_most(core: &mut Core, ops: usize) {
    core.primary().unwrap().primary.admission = Admission::new(&Limits { ops, ..Limits::default() });
}

/// Whether a retry is known to be of a session that is over.
pub(crate) fn is_over(core: &Core, session: u64) -> bool {
    let id = RequestId { session: SessionId(session), number: 1 };
    let sessions = &core.state.sessions;
    matches!(sessions.find(id), RequestStatus::Forgotten) && sessions.kept(id.session) == 0
}

/// A row is gone, and nobody knows why.
pub(crate) fn lose_row(core: &mut Core, map: MapId, key: &Key) {
    let store = &mut core.state.store;
    let hash = store.hash(key.packed());
    assert!(store.find(map, hash, key.packed()).is_some());
    store.remove(map, hash, key.packed());
}

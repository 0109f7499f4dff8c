//! Stores the state of a PostgreSQL source in its splits.
//!
//! A *split* is an ordered sequence of a source's records. The catalog lists the open ones, and each
//! partition of the grid keeps a *watermark* for each: the last offset that it has applied. This source has
//! one split for its stream, one for its latest snapshot, and one for its baseline, the stored description of
//! the table. A split's identity is a free-form string, which here holds the state as JSON. So the state
//! changes atomically with the splits.

use embergrid_catalog::{Split, SplitChange};
use embergrid_types::{Error, Offset, Result, SplitId};
use serde::{Deserialize, Serialize};

use super::{baseline::Baseline, snapshot::Snapshot};
use crate::source::SourceTask;

/// The identity of a split. A source has at most one of each kind.
#[derive(Serialize, Deserialize)]
pub(super) enum Identity {
    /// The changes of the slot that begins at this LSN.
    Stream(u64),
    Snapshot(Snapshot),
    /// A split without records. The baseline needs its own, since replacing one of the others to update it
    /// would drop that split's watermarks.
    Baseline(Baseline),
}

/// The source's open splits, each with its parsed identity.
fn all(task: &SourceTask) -> impl Iterator<Item = (SplitId, Split, Identity)> {
    task.source().splits.clone().into_iter().filter_map(|(id, split)| {
        serde_json::from_str(&split.identity).ok().map(|identity| (id, split, identity))
    })
}

pub(super) fn stream(task: &SourceTask) -> Option<(SplitId, Split)> {
    all(task).find_map(|(id, split, identity)| matches!(identity, Identity::Stream(_)).then_some((id, split)))
}

pub(super) fn snapshot(task: &SourceTask) -> Option<(SplitId, Split, Snapshot)> {
    all(task).find_map(|(id, split, identity)| match identity {
        Identity::Snapshot(snapshot) => Some((id, split, snapshot)),
        _ => None,
    })
}

pub(super) fn baseline(task: &SourceTask) -> Result<Baseline> {
    let found = all(task).find_map(|(.., identity)| match identity {
        Identity::Baseline(baseline) => Some(baseline),
        _ => None,
    });
    found.ok_or_else(|| Error::unavailable("the source has changed since its task began"))
}

/// The change that opens these splits in place of those of their kinds.
pub(super) fn replacement(task: &SourceTask, identities: impl IntoIterator<Item = Identity>) -> SplitChange {
    let location = task.definition.entry.spec.location();
    let mut change = SplitChange::default();
    for identity in identities {
        let (name, start) = match &identity {
            Identity::Stream(lsn) => (location.to_owned(), Offset::new(*lsn)),
            Identity::Snapshot(_) => (format!("{location}/snapshot"), Offset::ZERO),
            Identity::Baseline(_) => (format!("{location}/baseline"), Offset::ZERO),
        };

        for (id, split) in task.source().splits.iter() {
            if split.name == name {
                change.close.push(*id);
            }
        }
        change.open.push(Split { name, identity: serde_json::json!(identity).to_string(), start });
    }
    change
}

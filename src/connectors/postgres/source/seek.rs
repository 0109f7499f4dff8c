//! Positions a source that is new, was reset, or is to skip what is missing.

use embergrid_api::resource::source::Start;
use embergrid_catalog::{Seek, SplitChange};
use embergrid_types::{Offset, Result};

use super::{
    baseline::{Baseline, Fingerprint},
    check, faults, publication,
    reading::Reading,
    slot::Slot,
    snapshot::{self, Snapshot},
    splits::{self, Identity},
};
use crate::{definition::SourceDefinition, postgres::session::Session, source::SourceTask};

/// Finds the position, and commits it.
pub(super) async fn run(task: &SourceTask, session: &Session, seek: Seek) -> Result<()> {
    let source = &task.definition;
    let reading = Reading::new(session, source).await?.ok_or_else(|| faults::no_table(source))?;
    check::table(session, &reading).await?;
    // A stale task must not drop the slot of its successor.
    task.require_lease()?;
    let change = match seek {
        Seek::To(start) => {
            check::start(&reading, start)?;
            let has_history = start == Start::Earliest;
            let snapshot = has_history.then(|| Identity::Snapshot(Snapshot::whole(reading.source)));
            splits::replacement(
                task,
                new_stream(session, source, has_history).await?.into_iter().chain(snapshot),
            )
        }
        Seek::Skip => skip(task, session, &reading).await?,
    };
    task.change_splits(change).await.map(drop)
}

/// Gives up the changes that the slot no longer has, and accepts a divergence.
async fn skip(task: &SourceTask, session: &Session, reading: &Reading<'_>) -> Result<SplitChange> {
    let source = reading.source;
    let baseline = splits::baseline(task)?;
    let state = Slot::new(session, source).state().await?;
    let intact = splits::stream(task)
        .zip(state)
        .filter(|_| baseline.fingerprint.publication == reading.publication.id);
    let mut change = match &intact {
        Some(((id, split), state)) => {
            let kept = task.positions(*id, split).await?.kept;
            SplitChange {
                skip: vec![(*id, kept.max(Offset::new(state.confirmed)))],
                ..splits::replacement(task, [Identity::Baseline(Baseline { divergence: None, ..baseline })])
            }
        }
        None => splits::replacement(task, new_stream(session, source, baseline.has_history).await?),
    };
    if let Some((id, split, _)) = splits::snapshot(task) {
        let is_complete = task.positions(id, &split).await?.kept == snapshot::COMPLETE;
        // The split records the overlap with its stream. A new slot has none, and a restored database reuses
        // its LSNs.
        if is_complete && intact.is_some() {
            change.skip.push((id, snapshot::COMPLETE));
        } else if is_complete {
            change.close.push(id);
        }
    }
    Ok(change)
}

/// Creates the slot, in place of an earlier one. Returns its stream and its baseline.
async fn new_stream(
    session: &Session,
    source: &SourceDefinition,
    has_history: bool,
) -> Result<[Identity; 2]> {
    let slot = Slot::new(session, source);
    slot.remove().await?;
    // The publication comes first, since changes are decoded with the catalog of their time.
    publication::create(session, source).await?;
    let reading = Reading::published(session, source).await?.ok_or_else(|| faults::no_table(source))?;
    let baseline = Baseline {
        fingerprint: Fingerprint::of(&reading),
        fields: reading.fields(),
        has_history,
        ..Baseline::default()
    };
    Ok([Identity::Stream(slot.create().await?), Identity::Baseline(baseline)])
}

//! Sets the position of a PostgreSQL source that is new, was reset, or is to skip missing changes after
//! `resume --skip`.
//!
//! A new or reset source gets a new replication slot, since a slot cannot go back. The position is committed
//! to the catalog as a change of the source's *splits*, its ordered sequences of records: one for the stream,
//! one for a snapshot if it begins with the table's rows, and one that holds the baseline, the description of
//! the table.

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

    // A node without its lease may have lost the source to another node, whose slot it must not drop.
    task.require_lease()?;

    let change = match seek {
        Seek::To(start) => {
            check::start(&reading, start)?;
            let has_history = start == Start::Earliest;
            let snapshot =
                if has_history { Some(Identity::Snapshot(Snapshot::whole(reading.source))) } else { None };
            let stream_and_baseline = new_stream(session, source, has_history).await?;
            splits::replacement(task, stream_and_baseline.into_iter().chain(snapshot))
        }
        Seek::Skip => skip(task, session, &reading).await?,
    };
    task.change_splits(change).await.map(drop)
}

/// Gives up the changes that the slot no longer has, and accepts any difference between table and map that
/// the status has warned of.
async fn skip(task: &SourceTask, session: &Session, reading: &Reading<'_>) -> Result<SplitChange> {
    let source = reading.source;
    let baseline = splits::baseline(task)?;
    let state = Slot::new(session, source).state().await?;

    // The stream can go on if its slot and its publication still exist. Otherwise it needs a new slot.
    let has_same_publication = baseline.fingerprint.publication == reading.publication.id;
    let intact = match (splits::stream(task), state) {
        (Some((id, split)), Some(state)) if has_same_publication => Some((id, split, state)),
        _ => None,
    };
    let mut change = match &intact {
        Some((id, split, state)) => {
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
        // A complete snapshot's split records which transactions of its stream it already contains. With a
        // new slot it is closed: that slot has none of them, and a restored database reuses their LSNs.
        if is_complete && intact.is_some() {
            change.skip.push((id, snapshot::COMPLETE));
        } else if is_complete {
            change.close.push(id);
        }
    }
    Ok(change)
}

/// Creates the slot, in place of an earlier one. Returns the identities of the splits for its stream and its
/// baseline. `has_history` says whether the source begins with the table's rows.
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

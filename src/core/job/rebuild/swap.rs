//! The last step of a rebuild: folds the collected events into new window states, and swaps them for the live
//! ones.
//!
//! A *window state* is the summary of an entity's events, and a *stream* holds the events that the job has
//! read for it from the rows. Since before that read, the primary has recorded all new events in a *journal*.
//! A rebuilt state must include those too, but folding a long journal at the primary would hold up its
//! writes. So the job catches up first:
//!
//! 1. It offers a batch of states, each with the offset in its journal up to which it is complete.
//! 2. If the missing events are within an *allowance*, the primary folds them itself, and swaps the state in
//!    the same log entry. Otherwise it returns them.
//! 3. The job folds the returned events, and offers those states again with a larger allowance.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::{collections::HashMap, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::{Event, Layout, RowId, WindowState};
use embergrid_types::{Key, Result};

use crate::{
    job::{
        pace::{BATCH_BYTES, TimeSlice},
        pass::Target,
        replay::streams::{SortedStreams, Stream, StreamId},
    },
    partition::{JobWork, MapView, Rebuild, RebuiltState, WorkReply, journalled},
    store::Record,
};

/// The bytes of journalled events that the primary may fold in the second attempt for a batch. The allowance
/// doubles with each further attempt, so a hot entity cannot outrun the job.
const ALLOWANCE: usize = 2 << 10;

/// A window state that awaits its swap.
struct Folded<'a> {
    rebuilt: RebuiltState,
    layout: &'a Layout,
    /// The events that were read from the rows. They are dropped once they have been compared with the
    /// journal.
    pulled: Option<Stream>,
}

/// Folds each stream of the target's partition into a window state, and swaps that for the live one.
/// `rebuild` is the handle of the target's journal.
pub(super) async fn fold_and_swap(
    target: &Target<'_>,
    rebuild: &Arc<Rebuild>,
    streams: &mut SortedStreams,
) -> Result<()> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut stream_bytes = 0;
    let mut slice = TimeSlice::default();
    while let Some((StreamId(id, entity), mut stream)) = streams.next_in(target.partition).await? {
        let Some((_, plan)) = target.map.plans().find(|(plan_id, _)| *plan_id == id) else { continue };
        let state = fold_stream(&plan.layout, &entity, &mut stream, &mut slice).await;
        bytes += state.size();
        stream_bytes += stream.size();
        batch.push(Folded {
            rebuilt: RebuiltState { id, state, offset: 0 },
            layout: &plan.layout,
            pulled: Some(stream),
        });

        if batch.len() >= target.pass.batch_rows()
            || bytes >= BATCH_BYTES
            || stream_bytes >= target.pass.budget
        {
            swap(target, rebuild, std::mem::take(&mut batch)).await?;
            bytes = 0;
            stream_bytes = 0;
        }
    }
    swap(target, rebuild, batch).await
}

/// Sorts the events that were read from the rows of an entity, and folds them into a new window state.
pub(in crate::job) async fn fold_stream(
    layout: &Layout,
    entity: &Key,
    stream: &mut Stream,
    slice: &mut TimeSlice,
) -> Record {
    stream.sort();
    let mut events: Vec<_> = stream.items().map(|(.., event)| event).collect();

    // Move each *reversal*, the event that takes a label back, directly behind its label. The label is then
    // not yet merged into a summary of older events, from which some aggregates could not subtract it. The
    // sort is stable, so events that are no labels keep their order.
    events.sort_by_key(|event| event.interval());

    let empty = Record::of(entity.packed(), &[]);
    fold(layout, &empty, events, slice).await
}

/// Offers a batch of window states to the primary, until it has swapped them all.
async fn swap(target: &Target<'_>, rebuild: &Arc<Rebuild>, mut batch: Vec<Folded<'_>>) -> Result<()> {
    // The primary folds nothing at first. The journal may repeat events that were read from the rows, and
    // only the job can tell which.
    let mut allowance = 0;
    let mut slice = TimeSlice::default();
    while !batch.is_empty() {
        let states = batch.iter().map(|folded| folded.rebuilt.clone()).collect();
        let reply = target.submit(JobWork::Swap { rebuild: rebuild.clone(), states, allowance }).await?;
        let WorkReply::Behind(behind) = reply else { return Err(reply.unexpected()) };

        // The reply has the journalled events of each state that is too far behind. The other states are
        // finished.
        for (mut folded, missing) in std::mem::take(&mut batch).into_iter().zip(behind) {
            let Some(packed) = missing else { continue };
            // All events that were read from the rows had arrived before the first attempt, so only its reply
            // can repeat any.
            let events = unseen(&packed, folded.pulled.take().as_ref(), folded.layout, target.map);
            folded.rebuilt.state = fold(folded.layout, &folded.rebuilt.state, events, &mut slice).await;
            folded.rebuilt.offset += packed.len();
            batch.push(folded);
        }

        allowance = ALLOWANCE.max(2 * allowance);
    }
    Ok(())
}

/// Returns the events of a `packed` journal that are not among those that were `pulled` from the rows.
///
/// An event is in both if its row was written after the journal was opened, but before the job read it. That
/// happens only to events from other partitions, and only those name their rows in the journal.
pub(in crate::job) fn unseen<'a>(
    packed: &'a [u8],
    pulled: Option<&Stream>,
    layout: &Layout,
    view: &MapView,
) -> Vec<Event<'a>> {
    // For each row that the journal names, collect the events that were pulled from it.
    let mut pulled_by_row: HashMap<RowId, Vec<Event<'_>>> =
        journalled(packed).filter_map(|(row, _)| Some((row?, Vec::new()))).collect();
    if let Some(pulled) = pulled
        && !Mutant::RebuildCountsTwice.is_on()
    {
        for (.., key, event) in pulled.items() {
            if let Some(events) = pulled_by_row.get_mut(&RowId::of(key)) {
                events.push(event);
            }
        }
    }

    let mut unseen = Vec::new();
    for (row, event) in journalled(packed) {
        if let Some(row) = row
            && let Some(pulled_events) = pulled_by_row.get_mut(&row)
        {
            // An archive may also have an earlier event with the same key, which has left memory since.
            let is_same = |pulled: &Event<'_>| {
                pulled.overlaps(event, layout.series())
                    && (view.map.archive.is_none() || pulled.time() == event.time())
            };
            if pulled_events.iter().any(is_same) {
                continue;
            }
            // The row was read at one moment, before this event. So all its later events are new too, even if
            // they resemble pulled ones.
            pulled_events.clear();
        }
        unseen.push(event);
    }
    unseen
}

/// Returns the window state `before` with `events` folded in. It yields between events.
pub(in crate::job) async fn fold(
    layout: &Layout,
    before: &Record,
    events: Vec<Event<'_>>,
    slice: &mut TimeSlice,
) -> Record {
    let mut state = before.value().to_vec();
    for event in events {
        state = WindowState(&state).fold(layout, event);
        // Each fold writes the whole state again, so its cost grows with the state's size.
        slice.spend(state.len() as u64).await;
    }
    Record::of(before.key(), &state)
}

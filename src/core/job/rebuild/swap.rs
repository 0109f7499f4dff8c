//! Folds streams into window states, and catches up with the journal until the primary has swapped them.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::{Event, Layout, RowId, WindowState};
use embergrid_types::{Key, Result};

use crate::{
    job::{
        pace::{BATCH_BYTES, TimeSlice},
        pass::Target,
        replay::streams::{Stream, StreamId},
    },
    partition::{JobWork, Rebuild, RebuiltState, WorkReply, journalled},
    store::Record,
};

/// The bytes of journalled events that the primary folds for one batch. The allowance doubles with each
/// further attempt, so a hot entity cannot outrun the job.
const ALLOWANCE: usize = 2 << 10;

/// A window state that awaits its swap.
struct Folded<'a> {
    rebuilt: RebuiltState,
    layout: &'a Layout,
    /// The events of the rows, until they are compared with the journal.
    pulled: Option<Stream>,
}

pub(super) async fn fold_and_swap(
    target: &Target<'_>,
    rebuild: &Arc<Rebuild>,
    streams: BTreeMap<StreamId, Stream>,
) -> Result<()> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut slice = TimeSlice::default();
    for (StreamId(id, entity), mut stream) in streams {
        let Some((_, plan)) = target.map.plans().find(|(of, _)| *of == id) else { continue };
        let state = fold_stream(&plan.layout, &entity, &mut stream, &mut slice).await;
        bytes += state.size();
        batch.push(Folded {
            rebuilt: RebuiltState { id, state, offset: 0 },
            layout: &plan.layout,
            pulled: Some(stream),
        });
        if batch.len() >= target.pass.batch_rows || bytes >= BATCH_BYTES {
            swap(target, rebuild, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
    }
    swap(target, rebuild, batch).await
}

/// The window state of the events that were read from the rows of an entity.
pub(in crate::job) async fn fold_stream(
    layout: &Layout,
    entity: &Key,
    stream: &mut Stream,
    slice: &mut TimeSlice,
) -> Record {
    stream.sort();
    let mut events = Vec::from_iter(stream.items().map(|(.., event)| event));
    // Each reversal follows its label at once, so no tile has to subtract it, and every aggregate is known
    // again.
    events.sort_by_key(|event| event.interval());
    fold(layout, &Record::of(entity.packed(), &[]), events, slice).await
}

async fn swap(target: &Target<'_>, rebuild: &Arc<Rebuild>, mut batch: Vec<Folded<'_>>) -> Result<()> {
    // The primary folds nothing at first, because only the job can tell which events it has.
    let mut allowance = 0;
    let mut slice = TimeSlice::default();
    while !batch.is_empty() {
        let states = batch.iter().map(|folded| folded.rebuilt.clone()).collect();
        let reply = target.submit(JobWork::Swap { rebuild: rebuild.clone(), states, allowance }).await?;
        let WorkReply::Behind(behind) = reply else { return Err(reply.unexpected()) };
        for (mut folded, packed) in std::mem::take(&mut batch).into_iter().zip(behind) {
            let Some(packed) = packed else { continue };
            let events = unseen(&packed, folded.pulled.take().as_ref(), folded.layout);
            folded.rebuilt.state = fold(folded.layout, &folded.rebuilt.state, events, &mut slice).await;
            folded.rebuilt.offset += packed.len();
            batch.push(folded);
        }
        allowance = ALLOWANCE.max(2 * allowance);
    }
    Ok(())
}

/// The journalled events that were not read from their rows. A row was read at one moment, so all of its
/// events after the first such one are new too.
pub(in crate::job) fn unseen<'a>(
    packed: &'a [u8],
    pulled: Option<&Stream>,
    layout: &Layout,
) -> Vec<Event<'a>> {
    let mut seen: HashMap<_, _> =
        journalled(packed).filter_map(|(row, _)| Some((row?, Vec::new()))).collect();
    for (.., key, event) in
        pulled.filter(|_| !Mutant::RebuildCountsTwice.is_on()).into_iter().flat_map(Stream::items)
    {
        seen.entry(RowId::of(key)).and_modify(|events| events.push(event));
    }
    let mut unseen = Vec::new();
    for (row, event) in journalled(packed) {
        let read = row.and_then(|row| seen.get_mut(&row));
        if !read.as_ref().is_some_and(|read| read.iter().any(|read| read.overlaps(event, layout.series()))) {
            read.into_iter().for_each(Vec::clear);
            unseen.push(event);
        }
    }
    unseen
}

pub(in crate::job) async fn fold(
    layout: &Layout,
    before: &Record,
    events: Vec<Event<'_>>,
    slice: &mut TimeSlice,
) -> Record {
    let mut state = before.value().to_vec();
    for event in events {
        state = WindowState(&state).fold(layout, event);
        slice.spend(state.len() as u64).await;
    }
    Record::of(before.key(), &state)
}

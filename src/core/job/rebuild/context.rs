//! Collects the events for a rebuild, which computes *window states*, the summaries of an entity's events,
//! again from the stored rows. This module handles those of *sections*: the windows that a map keeps for
//! other entities than its own, such as the merchant of a card payment.
//!
//! The rows with events for such a window state are spread over all partitions, and each partition delivers
//! them asynchronously from a queue, its *outbox*. The caller has already opened a *journal* at the window
//! states' primaries, which records every event that is delivered from then on. This module then pulls the
//! events from the rows of all partitions, or from the map's archive.
//!
//! So each event is in the pulled rows, in the journal, or in both, where it is recognized and counted once.
//! Or it is delivered after the rebuilt state was swapped in, and is in neither (protocol rule 91).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::RebuildScope;
use embergrid_types::{PartitionId, Result, Timestamp};

use super::{Journalled, barrier};
use crate::{
    job::{
        Pass,
        replay::{
            events::{Pulled, Wanted, pull},
            streams::Streams,
        },
    },
    partition::Barrier,
};

/// Pulls the events for the window states in `targets` into `streams`. Of an archive, it needs only those
/// from `since` on.
pub(super) async fn collect(
    pass: &Pass,
    targets: &[Journalled<'_>],
    scope: &RebuildScope,
    since: Option<Timestamp>,
    streams: &mut Streams,
) -> Result<Pulled> {
    let targets = targets.iter().map(|journalled| journalled.target.partition).collect();
    let wanted = Wanted::Sent { scope: scope.clone(), targets, level: pass.map()?.map.level() };
    let pulled = pull(&pass.sources(), pass.job.map, &wanted, since, streams).await?;

    for source in (0..pass.partition_count).map(PartitionId) {
        // A pulled event may still be in that partition's outbox. If it were delivered after the swap, it
        // would count twice. So wait until all that is committed there has been delivered.
        if !Mutant::RebuildOvertakesDeliveries.is_on() {
            let committed = barrier(pass, source, Barrier::Committed).await?;
            barrier(pass, source, Barrier::Delivered(committed)).await?;
        }
    }
    Ok(pulled)
}

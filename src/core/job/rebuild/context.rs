//! The window states of sections, whose rows are in all partitions. Each event is in the rows that are
//! pulled, in the journal, or in both; or it arrives after the swap, and is in neither.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_types::{PartitionId, Result};

use super::{barrier, check_unexpired};
use crate::{
    job::{
        Pass,
        pass::Target,
        replay::{
            events::{Wanted, pull},
            streams::Streams,
        },
    },
    partition::Barrier,
};

/// Pulls the events of all partitions, and waits until they are delivered: one that arrived after the swap
/// would count twice.
pub(super) async fn collect(
    pass: &Pass,
    targets: &[Target<'_>],
    scope: &RebuildScope,
    streams: &mut Streams,
) -> Result<Vec<JobPart>> {
    let targets = targets.iter().map(|target| target.partition).collect();
    let wanted = &Wanted::Sent { scope: scope.clone(), targets, level: pass.map()?.map.level() };
    let mut parts = Vec::new();
    for source in (0..pass.partition_count).map(PartitionId) {
        parts.push(pull(pass, source, wanted, pass.time().await?, streams).await?);
        check_unexpired(pass, source).await?;
        if !Mutant::RebuildOvertakesDeliveries.is_on() {
            barrier(pass, source, Barrier::Delivered(barrier(pass, source, Barrier::Committed).await?))
                .await?;
        }
    }
    Ok(parts)
}

//! Maps the partitions of a Kafka topic to the splits of a source, and computes the changes to them.
//!
//! A split is an ordered sequence of records for which the grid remembers an offset, here Kafka's offset of
//! the next record. Each partition is one split. A split's identity includes the topic's id, so that the
//! offsets of a deleted topic are never applied to a new one with the same name.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_catalog::{Split, SplitChange};
use embergrid_types::{Offset, SplitId};

use super::ffi::Topic;

/// The identity of a split: `TOPIC/TOPIC_ID/PARTITION`.
pub(super) fn identity(name: &str, topic: Topic, partition: usize) -> String {
    format!("{name}/{:032x}/{partition}", topic.id)
}

/// The partition of a split. `name` is the topic's name, here and below. `None` if the split belongs to an
/// earlier topic of that name.
pub(super) fn partition(name: &str, topic: Topic, split: &Split) -> Option<usize> {
    let partition = split.identity.rsplit('/').next()?.parse().ok()?;
    (partition < topic.partitions && split.identity == identity(name, topic, partition)).then_some(partition)
}

fn split(name: &str, topic: Topic, partition: usize, start: u64) -> Split {
    Split {
        name: format!("{name}/{partition}"),
        identity: identity(name, topic, partition),
        start: Offset::new(start),
    }
}

/// Opens the partitions that have no split, each at its offset in `starts`.
pub(super) fn open_missing(
    name: &str,
    topic: Topic,
    open: &BTreeMap<SplitId, Split>,
    starts: &[u64],
) -> SplitChange {
    let known: BTreeSet<_> = open.values().filter_map(|split| partition(name, topic, split)).collect();
    let missing = starts.iter().enumerate().filter(|(partition, _)| !known.contains(partition));
    SplitChange {
        open: missing.map(|(partition, start)| split(name, topic, partition, *start)).collect(),
        ..SplitChange::default()
    }
}

/// Computes the change for `resume --skip`, which moves a source past records that Kafka no longer has.
///
/// Each partition of the grid has a watermark for each split: the last offset that it has applied. The
/// `start` of a split in `open` must be the least of the watermarks that were kept, and `furthest` has the
/// greatest. `starts` and `ends` are the current bounds of the topic's partitions.
pub(super) fn skip(
    name: &str,
    topic: Topic,
    open: &BTreeMap<SplitId, Split>,
    furthest: &BTreeMap<SplitId, u64>,
    starts: &[u64],
    ends: &[u64],
) -> SplitChange {
    let mut change = open_missing(name, topic, open, starts);
    for (id, kept) in open {
        match partition(name, topic, kept) {
            // The split belongs to a topic that was deleted.
            None => change.close.push(*id),
            // The partition was truncated. Watermarks never fall, so it needs a new split.
            Some(partition) if furthest[id] > ends[partition] => {
                change.close.push(*id);
                change.open.push(split(name, topic, partition, ends[partition]));
            }
            // Retention may have deleted the records at the kept position.
            Some(partition) => change.skip.push((*id, kept.start.max(Offset::new(starts[partition])))),
        }
    }
    change
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Topic = Topic { id: 7, partitions: 4 };

    #[test]
    fn skipping_keeps_raises_reopens_and_adds() {
        let open = [(0, 50), (1, 5), (2, 90)]
            .map(|(at, kept)| (SplitId(at as _), split("t", TOPIC, at, kept)))
            .into();
        let furthest = [(SplitId(0), 100), (SplitId(1), 5), (SplitId(2), 101)].into();
        let change = skip("t", TOPIC, &open, &furthest, &[10; 4], &[100; 4]);
        assert_eq!(change.skip, [(SplitId(0), Offset::new(50)), (SplitId(1), Offset::new(10))]);
        assert_eq!(change.close, [SplitId(2)]);
        assert_eq!(change.open, [split("t", TOPIC, 3, 10), split("t", TOPIC, 2, 100)]);
    }

    #[test]
    fn a_recreated_topic_is_read_from_its_start() {
        let open = [(SplitId(1), split("t", TOPIC, 0, 50))].into();
        let new = Topic { id: 8, partitions: 1 };
        let change = skip("t", new, &open, &[(SplitId(1), 50)].into(), &[0], &[100]);
        assert_eq!((change.close, change.open), (vec![SplitId(1)], vec![split("t", new, 0, 0)]));
    }
}

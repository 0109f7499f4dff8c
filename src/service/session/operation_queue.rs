//! The order in which a session, the stream of an SDK, executes the operations of one of its messages (a
//! *frame*).
//!
//! A frame of many operations takes several [time slices](crate::flow_control::time_slice). In the client's
//! order, each slice would bring an operation or two to most partitions. Every slice would then load these
//! partitions into the CPU cache again, and make each send a message to its backups. So such a frame is
//! sorted by partition. The writes to one partition, and so to one key or entity, keep their order.

use std::cmp::Reverse;

use embergrid_base::topology::partition_of_packed;
use embergrid_client::wire::{Element, Elements, OpRef};
use embergrid_core::partition::{MapView, View};
use embergrid_types::MapId;

/// The number of operations that are sorted at a time. It bounds that work, and how many others can overtake
/// an operation.
const SORT_WINDOW: usize = 1_024;

/// The operations of a frame that have yet to be executed.
#[derive(Debug, Default)]
pub(super) struct OperationQueue {
    elements: Elements,
    /// `None` if the frame is executed in its own order.
    order: Option<PartitionOrder>,
    /// The sort key (from its partition) and the position of each operation that has been taken from
    /// `elements`. The next one to execute is last.
    window: Vec<Reverse<(u16, usize)>>,
    /// The position of the operation that was taken last.
    last: usize,
}

/// The rule by which operations are sorted.
#[derive(Debug)]
pub(super) struct PartitionOrder {
    partition_count: u16,
    /// The maps with *context*: their writes read what earlier ones have left in other partitions. If newer
    /// events overtook such a write, it would be too late for that read. So a window with one of these is not
    /// sorted.
    unsorted_maps: Vec<MapId>,
}

impl PartitionOrder {
    pub(super) fn new(view: &View, partition_count: u16) -> Self {
        let has_context =
            |map: &MapView| map.enricher.iter().any(|enricher| enricher.active().next().is_some());
        let unsorted_maps = view.maps.values().filter(|map| has_context(map)).map(|map| map.map.id).collect();
        PartitionOrder { partition_count, unsorted_maps }
    }

    /// The partition of an operation; `None` if it must keep its place among all others, or its key cannot be
    /// read.
    fn partition_of(&self, element: Element<'_>) -> Option<u16> {
        let (map, key) = OpRef::read_target(element).ok()?;
        if self.unsorted_maps.contains(&MapId(map)) {
            return None;
        }
        Some(partition_of_packed(key, self.partition_count).0)
    }

    /// Fills an empty window, and sorts it. The order of partitions starts at that of the first operation, so
    /// that the same keys are not always the last to be executed, and the first to miss their deadlines.
    fn fill_window(&self, window: &mut Vec<Reverse<(u16, usize)>>, elements: &mut Elements) {
        let mut first = None;
        let mut is_sortable = true;
        while window.len() < SORT_WINDOW {
            let position = elements.position();
            let Some(element) = elements.read_next() else { break };
            let rank = self.partition_of(element).map(|own| own.wrapping_sub(*first.get_or_insert(own)));
            is_sortable &= rank.is_some();
            window.push(Reverse((rank.unwrap_or_default(), position)));
        }

        if is_sortable { window.sort_unstable() } else { window.reverse() }
    }
}

impl OperationQueue {
    /// Queues the operations of a frame, of which `batch_len` are executed together.
    pub(super) fn new(elements: Elements, batch_len: usize, order: impl FnOnce() -> PartitionOrder) -> Self {
        // Sorting takes time too, and gains nothing within one batch.
        let is_sorted = batch_len < SORT_WINDOW && elements.count_up_to(batch_len + 1) > batch_len;
        OperationQueue { elements, order: is_sorted.then(order), window: Vec::new(), last: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.window.is_empty() && self.elements.is_empty()
    }

    /// Takes the next operation.
    pub(super) fn pop(&mut self) -> Option<Element<'_>> {
        if self.window.is_empty() {
            self.last = self.elements.position();
            let Some(order) = &self.order else { return self.elements.read_next() };
            order.fill_window(&mut self.window, &mut self.elements);
        }

        Reverse((_, self.last)) = self.window.pop()?;
        self.elements.read_at(self.last)
    }

    /// Undoes the last [`pop`](Self::pop).
    pub(super) fn put_back(&mut self) {
        self.window.push(Reverse((0, self.last)));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use embergrid_api::resource::map::MapSpec;
    use embergrid_base::topology::partition_of;
    use embergrid_client::wire::{Packed, v1};
    use embergrid_types::Key;

    use super::*;
    use crate::fixtures::view_of;

    const PARTITIONS: u16 = 31;
    const WITH_CONTEXT: u32 = 7;

    fn key_of(tag: u32) -> Key {
        Key::from(i64::from(tag % 100))
    }

    /// A frame whose operations have the tags from 0 to `len`.
    fn frame(len: usize) -> Packed<3> {
        let mut frame = Packed::default();
        for tag in 0..len as u32 {
            let key = Bytes::copy_from_slice(key_of(tag).packed());
            frame.push(&v1::Op { tag, key, ..Default::default() });
        }
        frame
    }

    /// The tags in the order of execution; `u32::MAX` for a malformed operation.
    fn executed(frame: Packed<3>, batch_len: usize) -> Vec<u32> {
        let order =
            || PartitionOrder { partition_count: PARTITIONS, unsorted_maps: vec![MapId(WITH_CONTEXT)] };
        let mut queue = OperationQueue::new(frame.elements(), batch_len, order);
        let mut tags = Vec::new();
        while !queue.is_empty() {
            tags.push(queue.pop().unwrap().tag().unwrap_or(u32::MAX));
        }
        assert!(queue.pop().is_none());
        tags
    }

    #[test]
    fn a_frame_keeps_its_order_if_a_batch_holds_it_or_a_whole_window() {
        assert!(executed(frame(64), 64).into_iter().eq(0..64));
        assert!(executed(frame(3_000), SORT_WINDOW).into_iter().eq(0..3_000));
    }

    #[test]
    fn each_window_of_a_larger_frame_is_sorted_by_partition_from_that_of_its_first_operation_on() {
        let partition = |tag: u32| partition_of(&key_of(tag), PARTITIONS).0;
        for len in [65, SORT_WINDOW, 2 * SORT_WINDOW + 7] {
            let mut expected = Vec::from_iter(0..len as u32);
            for window in expected.chunks_mut(SORT_WINDOW) {
                let first = partition(window[0]);
                window.sort_by_key(|tag| (partition(*tag) < first, partition(*tag)));
            }
            assert_eq!(executed(frame(len), 64), expected);
        }
    }

    #[test]
    fn a_window_with_an_operation_on_a_map_with_context_keeps_its_order() {
        let mut frame = frame(100);
        frame.push(&v1::Op { tag: 100, map: WITH_CONTEXT, ..Default::default() });
        assert!(executed(frame, 64).into_iter().eq(0..=100));
    }

    #[test]
    fn maps_with_windows_of_other_entities_or_with_lookups_are_not_sorted() {
        let map = |name: &str, context: &str| {
            let text = format!(
                r#"format = 1
map = "{name}"
key = {{ name = "id", type = "i64", affinity = "card" }}
columns = [{{ name = "card", type = "i64" }}, {{ name = "shop", type = "i64" }}, {{ name = "time", type = "timestamp" }}]
rolling = {{ entity = "card", time = "time", features = [{{ name = "n", agg = "count", over = "1d" }}] }}
{context}"#
            );
            MapSpec::parse_file(name, &text).unwrap()
        };
        let shops = r#"format = 1
map = "shops"
key = { name = "id", type = "i64" }
columns = [{ name = "size", type = "i64" }]"#;
        let view = view_of(&[
            MapSpec::parse_file("shops", shops).unwrap(),
            map("rolling", ""),
            map(
                "windows",
                "context.windows = [{ entity = \"shop\", features = [{ name = \"m\", agg = \"count\", \
                 over = \"1d\" }] }]",
            ),
            map(
                "lookups",
                r#"context.lookups = [{ name = "of", map = "shops", key = "shop", columns = ["size"] }]"#,
            ),
        ]);
        let unsorted = PartitionOrder::new(&view, PARTITIONS).unsorted_maps;
        assert_eq!(Vec::from_iter(unsorted.iter().map(|id| &view.maps[id].map.name)), ["windows", "lookups"]);
    }

    #[test]
    fn a_window_with_an_unreadable_key_keeps_its_order() {
        let mut frame = frame(100);
        frame.push_packed(&[0xff], &[]);
        assert!(executed(frame, 64).into_iter().eq((0..100).chain([u32::MAX])));
    }

    #[test]
    fn an_operation_that_is_put_back_comes_next_in_either_order() {
        for batch_len in [1, SORT_WINDOW] {
            let order = || PartitionOrder { partition_count: PARTITIONS, unsorted_maps: Vec::new() };
            let mut queue = OperationQueue::new(frame(5).elements(), batch_len, order);
            for _ in 0..5 {
                let tag = queue.pop().unwrap().tag();
                queue.put_back();
                assert!(!queue.is_empty());
                assert_eq!(queue.pop().unwrap().tag(), tag);
            }
            assert!(queue.is_empty());
        }
    }
}

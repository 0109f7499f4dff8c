//! Point-in-time retrieval over the rows of the bench.

use std::{
    future::ready,
    sync::{Arc, Mutex},
};

use embergrid_base::row::tuple;
use embergrid_definitions::{expr::StepBudget, rolling::Horizons};

use super::*;
use crate::{
    job::{Retrieval, RetrievalPage, RetrievalRequest, RetrievedBatch, Scratch, tests::finish},
    store::TableReader,
};

/// What a retrieval has returned, and what that took.
struct Retrieved {
    counts: Vec<Option<i64>>,
    spilled_bytes: usize,
    page_bytes: usize,
}

/// A node that has so many bytes of memory, and a temporary file.
#[derive(Debug)]
struct Node {
    memory: usize,
    file: Arc<Mutex<Vec<u8>>>,
}

impl Scratch for Node {
    fn reserve(&mut self, bytes: usize) -> Result<()> {
        if bytes <= self.memory { Ok(()) } else { Err(Error::invalid("full")) }
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.lock().unwrap().extend_from_slice(bytes);
        Ok(())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.file.lock().unwrap().read(offset, buffer)
    }
}

/// Each of the cards `a` to `z` has paid at each of the last five seconds.
fn paid() -> Payments {
    let mut map = Payments::new();
    for second in -5..0 {
        for card in 'a'..='z' {
            map.pay(&format!("{card}{}", -second), second * 1_000);
        }
    }
    map
}

/// Retrieves the counts of cards at milliseconds of the bench's clock, on a node that has `memory` bytes.
fn retrieve(map: &Payments, pairs: &[(char, i64)], budget: usize, memory: usize) -> Result<Retrieved> {
    let view = map.view().maps[&PAYMENTS].clone();
    let rows = map.bench.core.reader().read_table(PAYMENTS, TableReader::rows, || 0).unwrap();
    let request = RetrievalRequest {
        entity: None,
        features: Vec::new(),
        is_history: true,
        entities: pairs.iter().map(|(card, _)| card.to_string()).collect(),
        times_ms: pairs.iter().map(|(_, ms)| WALL + ms).collect(),
    };
    let file = Arc::<Mutex<Vec<u8>>>::default();
    let node = Box::new(Node { memory, file: file.clone() });
    let mut retrieval = Retrieval::new(&view, request, Timestamp(WALL), budget, node)?;

    let scan = finish(retrieval.add_reads())?.compile(&view)?;
    let mut page = RetrievalPage::default();
    for row in &rows {
        scan.add(&view, &mut page, row, &StepBudget::for_row())?;
    }
    let page_bytes = page.bytes();
    finish(retrieval.add_page(page))?;

    let mut counts = vec![None; pairs.len()];
    let take = |batch: RetrievedBatch| {
        for (pair, count) in batch.pairs.iter().zip(tuple::values(&batch.values).unwrap()) {
            let earlier = counts[*pair as usize].replace(count.as_i64().unwrap());
            assert_eq!(earlier, None, "each pair is answered once");
        }
        ready(Ok(()))
    };
    finish(retrieval.fold(&Horizons::default(), take))?;

    let spilled_bytes = file.lock().unwrap().len();
    Ok(Retrieved { counts, spilled_bytes, page_bytes })
}

/// So many pairs of all cards at the times of their payments, and the number of earlier payments of each.
fn pairs(count: usize) -> (Vec<(char, i64)>, Vec<Option<i64>>) {
    let cards_and_counts = ('a'..='z').cycle().zip((0..5).cycle()).take(count);
    cards_and_counts.map(|(card, earlier)| ((card, (earlier - 5) * 1_000), Some(earlier))).unzip()
}

#[test]
fn a_small_budget_spills_and_gives_the_same_values() {
    let map = paid();
    let (pairs, expected) = pairs(130);

    let at_once = retrieve(&map, &pairs, usize::MAX, usize::MAX).unwrap();
    assert_eq!((&at_once.counts, at_once.spilled_bytes), (&expected, 0));

    let spilled = retrieve(&map, &pairs, 4 << 10, usize::MAX).unwrap();
    assert_eq!(spilled.counts, expected);
    assert!(spilled.spilled_bytes > 4 << 10);
}

#[test]
fn a_node_that_is_short_of_memory_spills_or_fails() {
    let map = paid();
    let (pairs, expected) = pairs(20_000);

    let retrieved = retrieve(&map, &pairs, usize::MAX, 1 << 20).unwrap();
    assert_eq!(retrieved.counts, expected);
    assert!(retrieved.spilled_bytes > 0);

    assert_eq!(retrieve(&map, &pairs, usize::MAX, 1 << 10).err(), Some(Error::invalid("full")));
}

#[test]
fn only_the_events_of_the_wanted_entities_are_transferred() {
    let map = paid();
    let of_one = retrieve(&map, &[('a', 0)], usize::MAX, usize::MAX).unwrap();
    let of_all = retrieve(&map, &pairs(26).0, usize::MAX, usize::MAX).unwrap();
    assert_eq!((of_one.counts, 26 * of_one.page_bytes), (vec![Some(5)], of_all.page_bytes));
}

#[test]
fn a_time_in_the_future_is_rejected_even_if_writes_take_it_for_now() {
    let map = Payments::of(1, &(rolling(&[COUNT]) + "future = 'now'"));
    let error = retrieve(&map, &[('a', DAY_MS)], usize::MAX, usize::MAX).err().unwrap();
    assert!(error.message.contains("in the future"), "{error}");
}

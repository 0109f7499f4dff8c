//! Point-in-time retrieval over the rows of the bench.

use std::future::ready;

use embergrid_base::row::tuple;
use embergrid_definitions::{expr::StepBudget, rolling::Horizons};

use super::*;
use crate::{
    job::{Retrieval, RetrievalPage, RetrievalRequest, RetrievedBatch, tests::finish},
    store::TableReader,
};

/// What a retrieval has returned, and what that took.
struct Retrieved {
    counts: Vec<Option<i64>>,
    passes: usize,
    page_bytes: usize,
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
    let reserve = move |bytes: usize| if bytes <= memory { Ok(()) } else { Err(Error::invalid("full")) };
    let mut retrieval = Retrieval::new(&view, request, Timestamp(WALL), budget, Box::new(reserve))?;

    let mut result = Retrieved { counts: vec![None; pairs.len()], passes: 0, page_bytes: 0 };
    loop {
        let scan = finish(retrieval.add_reads())?.compile(&view)?;
        let mut page = RetrievalPage::default();
        for row in &rows {
            scan.add(&view, &mut page, row, &StepBudget::for_row())?;
        }
        result.passes += 1;
        result.page_bytes += page.bytes();
        finish(retrieval.add_page(page))?;

        let take = |batch: RetrievedBatch| {
            for (pair, count) in batch.pairs.iter().zip(tuple::values(&batch.values).unwrap()) {
                let earlier = result.counts[*pair as usize].replace(count.as_i64().unwrap());
                assert_eq!(earlier, None, "each pair is answered once");
            }
            ready(Ok(()))
        };
        finish(retrieval.fold(&Horizons::default(), take))?;
        if !retrieval.begin_next_pass() {
            return Ok(result);
        }
    }
}

/// So many pairs of all cards at the times of their payments, and the number of earlier payments of each.
fn pairs(count: usize) -> (Vec<(char, i64)>, Vec<Option<i64>>) {
    let cards_and_counts = ('a'..='z').cycle().zip((0..5).cycle()).take(count);
    cards_and_counts.map(|(card, earlier)| ((card, (earlier - 5) * 1_000), Some(earlier))).unzip()
}

#[test]
fn a_small_budget_takes_more_passes_and_gives_the_same_values() {
    let map = paid();
    let (pairs, expected) = pairs(130);

    let at_once = retrieve(&map, &pairs, usize::MAX, usize::MAX).unwrap();
    assert_eq!((&at_once.counts, at_once.passes), (&expected, 1));

    let in_passes = retrieve(&map, &pairs, 4 << 10, usize::MAX).unwrap();
    assert_eq!(in_passes.counts, expected);
    assert!(in_passes.passes > 3);
}

#[test]
fn a_node_that_is_short_of_memory_takes_more_passes_or_fails() {
    let map = paid();
    let (pairs, expected) = pairs(20_000);

    let retrieved = retrieve(&map, &pairs, usize::MAX, 1 << 20).unwrap();
    assert_eq!(retrieved.counts, expected);
    assert!(retrieved.passes > 1);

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

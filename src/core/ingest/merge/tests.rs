//! Rule 99, on records that are their own times.

use proptest::{collection::vec, option, prelude::*};

use super::{split::LOOKAHEAD_BYTES, *};

const WAIT_US: u64 = 100;
const RECORD_BYTES: usize = LOOKAHEAD_BYTES / 8;

fn open<T>(splits: usize) -> Merge<i64, T> {
    let mut merge = Merge::new(WAIT_US);
    (0..splits).for_each(|at| merge.open(SplitId(at as u64)));
    merge
}

fn push(merge: &mut Merge<i64, i64>, split: u64, times: &[i64], seen_us: u64, tail: Tail) {
    let held = |&time| Held { key: Some(time), seen_us, bytes: RECORD_BYTES, record: time };
    merge.push(SplitId(split), times.iter().map(held));
    merge.set_tail(SplitId(split), tail);
}

fn due<T>(merge: &mut Merge<i64, T>, as_of_us: u64) -> Vec<T> {
    std::iter::from_fn(|| merge.pop(as_of_us)).map(|(_, record)| record).collect()
}

/// Merges backlogs from the indices `read`, in chunks of these sizes. Returns the split and the index of each
/// record.
fn merged(logs: &[Vec<Option<i64>>], mut read: Vec<usize>, chunks: &[usize]) -> Vec<(usize, usize)> {
    let mut merge = open(logs.len());
    let mut passed = Vec::new();
    for &chunk in chunks.iter().cycle() {
        let Some(id) = merge.wanted().next() else { break };
        assert!(merge.has_capacity(id) && merge.held_bytes(id) <= LOOKAHEAD_BYTES);
        let at = id.0 as usize;
        let end = logs[at].len().min(read[at] + chunk);
        let held = |index: usize| Held {
            key: logs[at][index],
            seen_us: 0,
            bytes: RECORD_BYTES,
            record: (at, index),
        };
        merge.push(id, (read[at]..end).map(held));
        merge.set_tail(id, if end == logs[at].len() { Tail::AtEnd } else { Tail::Behind });
        read[at] = end;
        passed.extend(due(&mut merge, WAIT_US));
    }
    passed
}

fn logs() -> impl Strategy<Value = Vec<Vec<Option<i64>>>> {
    vec(vec(option::weighted(0.7, 0..200_i64), 0..40), 1..6)
}

/// Sorts the events of a log, around its other records.
fn sort(log: &mut [Option<i64>]) {
    let mut times = Vec::from_iter(log.iter().flatten().copied());
    times.sort_unstable();
    log.iter_mut().flatten().zip(times).for_each(|(slot, time)| *slot = time);
}

proptest! {
    #[test]
    fn any_splits_keep_their_order_and_merge_alike_in_any_chunks(logs in logs(), chunks in vec(1..12_usize, 1..5)) {
        let passed = merged(&logs, vec![0; logs.len()], &chunks);
        for (at, log) in logs.iter().enumerate() {
            prop_assert!(passed.iter().filter(|(split, _)| *split == at).map(|(_, index)| *index).eq(0..log.len()));
        }
        prop_assert_eq!(passed, merged(&logs, vec![0; logs.len()], &[40]));
    }

    #[test]
    fn sorted_splits_merge_into_one_order_from_any_watermarks(
        mut logs in logs(),
        starts in vec(0..20_usize, 6),
        chunks in vec(1..12_usize, 1..5),
    ) {
        logs.iter_mut().for_each(|log| sort(log));
        let events = merged(&logs, starts, &chunks).into_iter().filter_map(|(at, index)| Some((logs[at][index]?, at)));
        prop_assert!(events.is_sorted());
    }

    #[test]
    fn live_events_that_lag_less_than_the_wait_pass_in_order_and_in_time(events in vec((0..4_usize, 0..WAIT_US), 1..60)) {
        let mut merge = open(4);
        let mut passed = Vec::new();
        let mut latest_us = [0; 4];
        (0..4).for_each(|split| merge.set_tail(SplitId(split), Tail::AtEnd));
        let arrivals = Vec::from_iter((0_u64..).step_by(10).zip(events).map(|(time, (split, delay_us))| {
            latest_us[split] = (time + delay_us).max(latest_us[split]);
            (latest_us[split], split as u64, time.cast_signed())
        }));
        for now_us in 0..1_000 {
            for &(_, split, time) in arrivals.iter().filter(|(at_us, ..)| *at_us == now_us) {
                push(&mut merge, split, &[time], now_us, Tail::AtEnd);
            }
            passed.extend(due(&mut merge, now_us));
            prop_assert!(arrivals.iter().all(|(at_us, _, time)| at_us + WAIT_US != now_us || passed.contains(time)));
        }
        prop_assert!(passed.is_sorted());
    }
}

#[test]
fn an_unread_split_is_waited_for_until_it_is_finished_or_closed() {
    let mut merge = open(3);
    push(&mut merge, 0, &[1], 0, Tail::AtEnd);
    merge.set_tail(SplitId(1), Tail::Finished);
    assert_eq!((merge.pop(u64::MAX), merge.deadline_us()), (None, None));
    merge.close(SplitId(2));
    assert_eq!(due(&mut merge, 0), [1]);
}

#[test]
fn no_event_passes_the_horizon() {
    let mut merge = open(1);
    merge.set_horizon(Some(2));
    push(&mut merge, 0, &[1, 3], 0, Tail::Finished);
    assert_eq!((merge.is_at_horizon(), due(&mut merge, 0), merge.is_at_horizon()), (false, vec![1], true));
    merge.set_horizon(None);
    assert_eq!(due(&mut merge, 0), [3]);
}

#[test]
fn a_split_that_stays_idle_costs_nothing_until_it_has_an_event() {
    let mut merge = open(2);
    merge.set_tail(SplitId(1), Tail::AtEnd);
    let mut waits = |split, time: i64| {
        let now_us = time.cast_unsigned() * 1_000_000;
        push(&mut merge, split, &[time], now_us, Tail::AtEnd);
        merge.pop(now_us).is_none() && merge.pop(now_us + WAIT_US).is_some()
    };
    assert_eq!((0..200).filter(|time| waits(0, *time)).count() as u64, MAX_IDLE_WAITS);
    assert!(waits(1, 200) && waits(0, 201));
}

#[test]
fn an_outlier_holds_nothing_back_and_repeats_make_none() {
    let mut merge = open(2);
    push(&mut merge, 0, &[1, 999, 3, 7, 1, 3], 0, Tail::Finished);
    push(&mut merge, 1, &[2, 4, -999, 6, 8], 0, Tail::Finished);
    assert_eq!(due(&mut merge, 0), [1, 2, 999, 3, 4, -999, 6, 7, 1, 3, 8]);
}

//! Rule 67: a copy of a feature that is added later equals the served one, or is missing.

use std::num::NonZeroI64;

use embergrid_base::row::{ADMITTED, LABELS_ADMITTED};
use embergrid_catalog::{JobChange, JobTask, NewJob};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::RowVersion;

use super::*;
use crate::{
    job::{
        replay::{results, windows::WindowReplay},
        seed::send_events,
        tests::{Recorder, finish},
    },
    partition::{Barrier, JobBatch, JobWork, ReplayMode, ReplyTo, Ttl, WorkReply},
    store::TableReader,
};

const PARTITION: PartitionId = PartitionId(0);

/// A section with a copy of its feature, under a name that ends with `_again`.
fn with_copy(section: &str) -> String {
    let (head, feature) = section.trim_end().trim_end_matches(']').rsplit_once('[').unwrap();
    format!("{head}[{feature}, {}]\n", feature.replace("', agg", "_again', agg"))
}

impl Payments {
    fn rows(&self) -> Vec<Record> {
        self.bench.core.reader().read_table(PAYMENTS, TableReader::rows, || 0).unwrap()
    }

    fn job_input(&self, work: JobWork) -> Input {
        let map = View::compile(&self.bench.catalog).unwrap().maps[&PAYMENTS].clone();
        Input::Job(JobBatch { reply_to: ReplyTo::default(), map, work })
    }

    fn horizons(&mut self) -> Horizons {
        let input = self.job_input(JobWork::Barrier(Barrier::Horizons));
        let mut effects = Vec::new();
        self.bench.core.handle(self.bench.now(), input, &mut effects);
        match effects.pop() {
            Some(Effect::WorkReply(_, Ok(WorkReply::Horizons(horizons)))) => horizons,
            other => panic!("{other:?}"),
        }
    }

    fn store_results(&mut self, host: &Recorder) {
        let submitted = std::mem::take(&mut host.log().submitted);
        for work in submitted {
            self.input(self.job_input(work));
            self.settle();
        }
    }

    /// Defines the map with these parts, and runs the backfill of its sections.
    fn backfill(&mut self, parts: &[&str]) {
        self.apply(payments(parts));
        let task = JobTask::Backfill { features: Vec::new(), recompute: false };
        self.apply(Command::StartJob(NewJob::new("payments", task, Timestamp(0))));
        let job = self.catalog().jobs().last().unwrap().id;

        let (host, pass) = Recorder::with_any_job(&self.bench, "payments");
        let mut part = finish(send_events(&pass.target(PARTITION).unwrap(), self.rows(), &[])).unwrap();
        self.store_results(&host);
        part.horizons = self.horizons();
        self.apply(Command::Job(job, JobChange::Progress(0, vec![part]), Timestamp(0)));

        self.replay(ReplayMode::Fill);
    }

    fn replay(&mut self, mode: ReplayMode) {
        let (host, pass) = Recorder::with_any_job(&self.bench, "payments");
        host.log().horizons = self.horizons();
        let barrier = RowVersion(self.bench.core.end().seq.0);

        let mut replay = WindowReplay::new(pass.map().unwrap().clone(), mode).unwrap();
        replay.add_partition(PARTITION, self.rows(), barrier, self.bench.now().wall);
        let rows = finish(replay.compute(&pass, &[])).unwrap().remove(0);
        finish(results::store(&pass.target(PARTITION).unwrap(), mode, rows)).unwrap();
        self.store_results(&host);
    }

    /// The values of a column of integers in some rows; -1 for one that is missing.
    fn column<const N: usize>(&self, rows: [&str; N], name: &str) -> [i64; N] {
        rows.map(|row| {
            let record = self.record(row).unwrap();
            let row = RowRef::new(self.schema(), record.value()).unwrap();
            let at = self.schema().require(name).unwrap();
            if row.lacks(at) { -1 } else { row.i64(at).unwrap() }
        })
    }

    /// A payment with this event time, a microsecond after the last write.
    fn pay_next(&mut self, row: &str, ms: i64) {
        self.bench.now_us += 1;
        self.pay(row, &[("time", at(ms))]);
    }

    fn report_next(&mut self, row: &str, is_fraud: bool, ms: i64) {
        self.bench.now_us += 1;
        let time = Timestamp(WALL + ms);
        self.update(row, &format!("SET is_fraud = {is_fraud}, is_fraud_at = timestamp '{time}'"));
    }
}

#[test]
fn a_row_counts_no_event_that_came_after_it_even_within_one_millisecond() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let rows = ["c1", "a1", "b1", "d1", "e1", "f1"];
    for (row, ms) in rows.into_iter().zip([0, 0, 0, -1_000, -5_000, 0]) {
        map.pay_next(row, ms);
    }

    map.backfill(&[ROLLING, &with_copy(SALES)]);
    assert_eq!(map.column(rows, "sales"), [0, 1, 2, 0, -1, 5]);
    assert_eq!(map.column(rows, "sales_again"), map.column(rows, "sales"));

    map.replay(ReplayMode::Recompute);
    assert_eq!(map.column(rows, "sales"), [2, 3, 4, 1, 0, 5], "by event time, and then by admission");
}

#[test]
fn a_label_and_its_reversal_count_from_their_admission() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.pay_next("a1", -900);
    map.pay_next("b1", -500);
    map.report_next("a1", true, -800);
    map.pay_next("c1", -850);
    map.pay_next("d1", -100);
    map.report_next("a1", false, -200);
    map.pay_next("e1", -300);
    map.pay_next("f1", 0);

    map.backfill(&[ROLLING, &with_copy(FRAUDS)]);
    let rows = ["b1", "c1", "d1", "e1", "f1"];
    assert_eq!(map.column(rows, "frauds"), [0, 0, 1, 1, 0]);
    assert_eq!(map.column(rows, "frauds_again"), map.column(rows, "frauds"));
}

#[test]
fn labels_keep_their_admission_before_any_window_counts_them() {
    let mut map = Payments::new(&[ROLLING]);
    map.pay_next("a1", -900);
    map.pay_next("b1", 0);
    map.report_next("a1", true, -800);
    map.pay_next("c1", 0);

    map.backfill(&[ROLLING, FRAUDS]);
    assert_eq!(map.column(["b1", "c1"], "frauds"), [0, 1]);
}

#[test]
fn the_rows_of_a_batch_keep_their_order_unless_its_time_is_far_off() {
    let mut map = Payments::new(&[ROLLING]);
    let now_us = WALL * 1_000;
    for (row, batch_us) in [("a1", now_us - 1), ("b1", now_us - 2), ("c1", now_us - 61_000_000)] {
        let mut request = map.payment(row, PutMode::Always, &[]);
        request.precedence.batch_time_us = NonZeroI64::new(batch_us);
        map.write(request);
    }

    map.backfill(&[ROLLING, SALES]);
    assert_eq!(map.column(["a1", "b1", "c1"], "sales"), [1, 0, 2]);
}

#[test]
fn history_is_known_from_its_own_times_unless_it_states_others() {
    let mut map = Payments::new(&[ROLLING, SALES, FRAUDS]);
    let micros = |ms: i64| (WALL + ms) * 1_000;
    let mut load =
        |row: &str, values: &[(&str, Scalar<'_>)]| map.write(map.payment(row, PutMode::History, values));
    let known_later = format!(r#"{{"is_fraud":[{}]}}"#, micros(-250));
    let fraud = |ms| [("time", at(ms)), ("is_fraud", Scalar::Bool(true)), ("is_fraud_at", at(ms + 10))];
    load("a1", &fraud(-900));
    load("b1", &[&fraud(-800)[..], &[(LABELS_ADMITTED, Scalar::Str(&known_later))]].concat());
    load("c1", &[("time", at(-700)), (ADMITTED, Scalar::I64(micros(-260)))]);
    load("d1", &[("time", at(-300))]);
    load("e1", &[("time", at(-200))]);
    for wrong in [
        (ADMITTED, Scalar::I64(micros(-2 * 86_400_000))),
        (ADMITTED, Scalar::I64(micros(61_000))),
        (LABELS_ADMITTED, Scalar::Str("1")),
    ] {
        assert!(load("f1", &[wrong])[0].starts_with(&format!("invalid: `{}`", wrong.0)));
    }

    map.replay(ReplayMode::Fill);
    assert_eq!(map.column(["d1", "e1"], "sales"), [2, 4]);
    assert_eq!(map.column(["d1", "e1"], "frauds"), [1, 2]);
}

#[test]
fn a_window_that_reaches_back_to_an_expired_row_or_label_is_missing_in_stored_and_new_rows() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.pay_next("a1", -3_000);
    map.report_next("a1", true, 0);
    map.write(about("a1", Op::SetTtl { ttl: Some(Ttl { ms: 1 }) }));
    map.wait_until(6_999);
    map.pay_next("b1", 6_999);
    map.pay_next("c1", 7_000);

    map.backfill(&[ROLLING, &with_copy(SALES), FRAUDS]);
    for (row, ms) in [("d1", 6_999), ("e1", 9_999), ("f1", 10_000)] {
        map.pay_next(row, ms);
    }
    let rows = ["b1", "c1", "d1", "e1", "f1"];
    assert_eq!(map.column(rows, "sales"), [1, 1, 2, 3, 4]);
    assert_eq!(map.column(rows, "sales_again"), [-1, 1, -1, 3, 4]);
    assert_eq!(map.column(rows, "frauds"), [-1, -1, -1, -1, 0]);

    map.replay(ReplayMode::Recompute);
    assert_eq!(map.column(rows, "sales"), [1, 2, 2, 3, 4], "served values that need the expired row stay");
}

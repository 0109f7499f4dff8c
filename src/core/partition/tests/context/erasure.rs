//! Rule 95: what an erasure takes and what it leaves. The simulator has the races between its stages and
//! writes.

use std::future::ready;

use embergrid_api::{report::erasure::ErasureCounts, resource::binding::BindingFile};
use embergrid_base::row::schema_file::WhenFull;
use embergrid_catalog::{Job, JobChange, JobPart, JobTask, NewJob};
use embergrid_definitions::{erasure::Subjects, rolling::Tag};
use embergrid_types::{Backoff, CatalogVersion, Epoch, Error, NodeId, Now, Result};
use parking_lot::Mutex;

use super::{
    provenance::{FIRST_AMOUNT, LAST_SHOP},
    *,
};
use crate::{
    binding::{Compiled, Scores},
    job::{EventPage, EventQuery, Host, HostFuture, Pass, ReadHost, Scratch, WantedRow, tests::finish},
    partition::{Barrier, JobBatch, JobWork, MapView, ReplyTo, Ticket, WorkReply},
    store::Reader,
};

/// An amount whose bytes are easy to find.
/// It is negative, and so the `first` among the amounts of its time.
const SECRET: i64 = i64::from_le_bytes(*b"secret\xff\xff");
const SECRET_AMOUNT: (&str, Scalar<'static>) = ("amount", Scalar::I64(SECRET));

/// The bench as the host of an erasure. Messages arrive while the job sleeps.
struct Node(Mutex<Payments>);

impl ReadHost for Node {
    fn now(&self) -> Now {
        self.0.lock().bench.now()
    }

    fn sleep(&self, _: &mut Backoff) -> HostFuture<'_, ()> {
        let map = &mut *self.0.lock();
        map.settle();
        map.wait_until(map.bench.now_us / 1_000 + 100);
        Box::pin(ready(Ok(())))
    }

    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        let view = View::compile(&self.0.lock().bench.catalog).unwrap();
        self.submit(partition, view.maps[&map].clone(), JobWork::Barrier(barrier))
    }

    fn pull_events(&self, _: PartitionId, _: EventQuery) -> HostFuture<'_, EventPage> {
        unreachable!()
    }

    fn read_rows<'a>(&'a self, _: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        Box::new(Vec::new())
    }
}

impl Host for Node {
    fn reader(&self, _: PartitionId) -> Result<Reader> {
        Ok(self.0.lock().bench.core.reader())
    }

    fn submit(&self, _: PartitionId, map: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply> {
        let now = self.now();
        let mut effects = Vec::new();
        self.0.lock().bench.core.handle(
            now,
            Input::Job(JobBatch { reply_to: ReplyTo::default(), map, work }),
            &mut effects,
        );
        // The reply to an amendment waits for the delivery of its events.
        loop {
            match effects.remove(0) {
                Effect::WorkReply(_, reply) => return Box::pin(ready(reply)),
                Effect::Exchange { message, .. } => {
                    let core = &mut self.0.lock().bench.core;
                    core.handle(now, Input::Exchange(PartitionId(0), message), &mut effects);
                    core.flush(now, &mut effects);
                }
                _ => {}
            }
        }
    }

    fn has_purged(&self, _: CatalogVersion) -> HostFuture<'_, bool> {
        Box::pin(ready(Ok(true)))
    }

    fn report(&self, part: JobPart) {
        let mut map = self.0.lock();
        let Job { id: job, round, .. } = *map.last_job();
        map.apply(Command::Job(job, JobChange::Progress(round, vec![part]), Timestamp(0)));
    }

    fn rows_per_batch(&self, _: &Compiled) -> Result<usize> {
        unreachable!()
    }

    fn score(&self, _: &MapView, _: &Arc<Compiled>, _: &[Record]) -> Result<Vec<(Record, Result<Scores>)>> {
        unreachable!()
    }
}

impl Payments {
    fn last_job(&self) -> Arc<Job> {
        self.catalog().jobs().last().unwrap().clone()
    }

    fn start_erasure(mut self, kind: &str, value: &str) -> Self {
        let mut subjects = Subjects::default();
        subjects.add(self.catalog().map("payments").unwrap().shape(), kind, &[value.into()]).unwrap();
        self.apply(Command::StartJob(NewJob::new("payments", subjects.into(), Timestamp(0))));
        self
    }

    pub(super) fn run_stages(self, stages: usize) -> Self {
        (0..stages).fold(self, |map, _| {
            let job = map.last_job();
            let view = Arc::new(View::compile(map.catalog()).unwrap());
            let node = Arc::new(Node(Mutex::new(map)));
            let pass = Pass {
                host: node.clone(),
                job,
                view,
                partition_count: 1,
                max_batch_rows: 2,
                budget: usize::MAX,
            };
            assert_eq!(finish(pass.run(vec![PartitionId(0)])), Ok(()));
            Arc::into_inner(node).unwrap().0.into_inner()
        })
    }

    fn recompute_without(mut self, row: &str) -> Self {
        self.write(about(row, Op::Remove { expected: None, want_old: false }));
        let task = JobTask::Backfill { features: Vec::new(), recompute: true };
        self.apply(Command::StartJob(NewJob::new("payments", task, Timestamp(0))));
        self.run_stages(2)
    }

    fn erase(self, kind: &str, value: &str) -> Self {
        let map = self.start_erasure(kind, value).run_stages(4);
        assert!(!map.has(&Tag::of(kind, value.as_bytes()).0), "the hash would confirm a guess");
        map
    }

    fn has_secret(&self) -> bool {
        self.has(b"secret")
    }

    /// Whether any table of the map has these bytes.
    fn has(&self, wanted: &[u8]) -> bool {
        let view = self.bench.core.view().maps[&PAYMENTS].clone();
        let reader = self.bench.core.reader();
        let tables = view.plans().map(|(id, _)| id.window_states()).chain([
            PAYMENTS,
            PAYMENTS.outbox(),
            PAYMENTS.delivery_watermarks(),
        ]);
        let mut records =
            tables.flat_map(|table| reader.read_table(table, |table| table.rows(), || 0).unwrap_or_default());
        records.any(|record| record.bytes().windows(wanted.len()).any(|bytes| bytes == wanted))
    }

    /// A value as text, with a question mark if it is missing.
    fn cell(&self, row: &str, column: &str) -> String {
        let record = self.record(row).unwrap();
        let at = self.schema().require(column).unwrap();
        let row = RowRef::new(self.schema(), record.value()).unwrap();
        let text = row.value(at).as_str().map_or_else(|| row.value(at).to_string(), str::to_owned);
        format!("{text}{}", if row.lacks(at) { "?" } else { "" })
    }
}

#[test]
fn a_full_node_erases_rows_values_and_copies_and_keeps_the_sums() {
    let mut map =
        Payments::new(&["computed = [{ name = 'same', expr = 'first + 0' }]\n", ROLLING, FIRST_AMOUNT]);
    map.pay("a1", &[SECRET_AMOUNT]);
    map.pay("b2", &[]);
    let version = map.record("b2").unwrap().row_version();
    map.input(Input::Full(Arc::new([(NodeId(1), WhenFull::Refuse)].into())));
    assert!(map.has_secret());

    let mut map = map.erase("card", "a");
    assert!(!map.has_secret() && map.record("a1").is_none());
    assert_eq!(["first", "same"].map(|column| map.cell("b2", column)), ["null?", "null?"]);
    assert_eq!(map.record("b2").unwrap().row_version(), version);
    let erasure = map.last_job().erasure().cloned().unwrap();
    assert_eq!(
        erasure.counts,
        ErasureCounts { rows: 1, window_states: 2, copies: 1, later_rows: 0, archived_rows: 0 }
    );
    assert!(erasure.subjects.tags.is_empty(), "the hashes go with the end of the job");

    map.input(Input::Full(Arc::default()));
    map.pay("a3", &[]);
    assert_eq!(["n", "first"].map(|column| map.cell("a3", column)), ["0", "null?"]);
    assert_eq!(map.cell("a3", "sum").parse(), Ok(SECRET as f64 + 1.0));
}

#[test]
fn a_latest_row_goes_with_its_entity_and_with_the_row_that_it_shows() {
    let latest = "[rolling.latest]\nmap = 'newest'\ncolumns = ['amount']\n";
    let mut map = Payments::new(&[ROLLING, latest, SALES]);
    for (row, shop) in [("a1", "x"), ("b2", "y"), ("c3", "y"), ("c4", "x")] {
        map.pay(row, &[("shop", Scalar::Str(shop))]);
    }
    map.write(about("a1", Op::Remove { expected: None, want_old: false }));
    let left = |map: &Payments| ["a", "b", "c"].map(|card| map.bench.read(MapId(4), card).is_some());
    let map = map.erase("card", "a");
    assert_eq!(left(&map), [false, true, true]);
    assert_eq!(left(&map.erase("shop", "y")), [false, false, true]);
}

#[test]
fn a_sequence_of_another_entity_is_missing_while_it_has_an_erased_event() {
    let windows = SALES.replace("'count'", "'sequence', of = ['amount'], n = 2, pad = 0");
    let mut map = Payments::new(&[ROLLING, &windows]);
    let sales = |map: &Payments, row: &str| {
        let record = map.record(row).unwrap();
        let at = map.schema().require("sales").unwrap();
        let row = RowRef::new(map.schema(), record.value()).unwrap();
        format!("{:?}{}", row.value(at), if row.lacks(at) { "?" } else { "" })
    };
    // The events of one time are in the order of their values.
    for (row, amount) in [("b1", 9), ("a2", 7), ("c3", 8)] {
        map.pay(row, &[("amount", Scalar::I64(amount))]);
    }
    assert_eq!(["a2", "c3"].map(|row| sales(&map, row)), ["List([0, 9])", "List([7, 9])"]);

    let mut map = map.erase("card", "b");
    map.pay("d4", &[("amount", Scalar::I64(10))]);
    map.pay("d5", &[("amount", Scalar::I64(11))]);
    map.pay("d6", &[]);
    assert_eq!(["a2", "c3", "d4", "d5"].map(|row| sales(&map, row)), ["Null?"; 4]);
    assert_eq!(sales(&map, "d6"), "List([10, 11])");
}

#[test]
fn values_are_found_without_their_rows_in_a_fallback_and_in_a_retired_series() {
    for is_retired in [false, true] {
        let mut map = Payments::new(&[ROLLING, FIRST_AMOUNT]);
        let long_ago = ("time", at(-40 * 86_400_000));
        map.pay("a1", &[SECRET_AMOUNT, long_ago]);
        map.pay("b2", &[long_ago]);
        map.pay("c3", &[]);
        map.write(about("a1", Op::Remove { expected: None, want_old: false }));
        if is_retired {
            map.apply(payments(&[ROLLING]));
        }
        assert!(map.has_secret() && !map.erase("card", "a").has_secret());
    }
}

#[test]
fn a_value_leaves_the_windows_over_labels_also_when_it_is_folded() {
    for others in [1, 1_100] {
        let windows = FIRST_AMOUNT.replace("features", "on = 'is_fraud'\nfeatures").replace("first", "last");
        let mut map = Payments::new(&[ROLLING, &windows]);
        let fraud = ("is_fraud", Scalar::Bool(true));
        let late = ("time", at(500));
        map.pay("a1", &[SECRET_AMOUNT, fraud]);
        map.wait_until(1_900);
        (0..others).for_each(|id| drop(map.pay(&format!("b{id}"), &[fraud])));
        map.pay("d1", &[late]);
        assert_eq!(map.cell("d1", "last"), SECRET.to_string());
        let mut map = map.erase("card", "a");
        assert!(!map.pay("d2", &[late]).concat().contains("missed"));
        map.pay("c1", &[("time", at(2_000))]);
        assert!(!map.has_secret());
        assert_eq!(map.cell("d2", "last"), "null?");
        assert_eq!(map.cell("c1", "sum").parse(), Ok((SECRET + others) as f64));
    }
}

#[test]
fn an_entity_of_the_context_leaves_the_windows_of_the_cards() {
    let mut map = Payments::new(&[LAST_SHOP, FIRST_AMOUNT]);
    map.pay("a1", &[("shop", Scalar::Str("secret"))]);
    map.pay("a2", &[]);
    map.pay("a3", &[]);
    let map = map.erase("shop", "secret");
    assert!(!map.has_secret());
    assert_eq!([map.cell("a2", "last_shop"), map.cell("a3", "first")], ["null?", "1"]);
}

/// The last shop with a fraud, by amount.
fn last_fraud() -> String {
    FRAUDS.replace("'shop'", "'amount'").replace("'count'", "'last', of = 'shop'")
}

#[test]
fn a_text_that_is_too_long_for_last_is_missing_and_rejects_no_label() {
    let mut map = Payments::new(&[ROLLING, &last_fraud()]);
    map.pay("a1", &[("shop", Scalar::Str(&"x".repeat(300)))]);
    map.update("a1", "SET is_fraud = true");
    map.wait_until(10);
    map.pay("b2", &[]);
    assert_eq!([map.cell("a1", "is_fraud"), map.cell("b2", "frauds")], ["true", "null?"]);
}

#[test]
fn the_value_of_a_label_belongs_to_the_entities_of_its_row() {
    let by_card = "[[context.windows]]\nentity = 'upper(card)'\non = 'is_fraud'\n\
        features = [{ name = 'last', agg = 'last', of = 'amount', over = '10s' }]\n";
    let mut map = Payments::new(&[ROLLING, SALES, by_card]);
    map.pay("a1", &[SECRET_AMOUNT, ("shop", Scalar::Str("x")), ("is_fraud", Scalar::Bool(true))]);
    map.wait_until(10);
    map.pay("a2", &[]);
    assert_eq!(map.cell("a2", "last"), SECRET.to_string());
    assert_eq!(map.erase("shop", "x").cell("a2", "last"), "null?");
}

#[test]
fn a_key_that_only_reads_windows_is_an_entity_too() {
    let mut map =
        Payments::new(&[ROLLING, &FIRST_AMOUNT.replace("'shop'", "'upper(card)'\nread_by = 'shop'")]);
    map.pay("a1", &[SECRET_AMOUNT, ("shop", Scalar::Str("x"))]);
    map.pay("b2", &[("shop", Scalar::Str("A"))]);
    assert_eq!(map.cell("b2", "first"), SECRET.to_string());
    assert!(!map.erase("shop", "x").has_secret());
}

#[test]
fn a_void_announced_event_shows_its_value_to_no_later_row() {
    let [mut lost, mut map] = [(); 2].map(|()| Payments::new(&[ROLLING, FIRST_AMOUNT]));
    lost.request(lost.payment("a1", PutMode::Always, &[SECRET_AMOUNT]));
    map.receive(lost.intercept());
    map.intercept();
    map.pay("b2", &[]);
    assert!(map.has_secret());
    let mut map = map.erase("card", "a");
    map.pay("c3", &[]);
    assert!(!map.has_secret());
}

#[test]
fn the_window_state_that_an_entity_reads_by_another_key_is_its_own() {
    let mut map = Payments::new(&[ROLLING, &SALES.replace("features", "read_by = 'card'\nfeatures")]);
    map.pay("b1", &[("shop", Scalar::Str("a"))]);
    let mut map = map.erase("card", "a");
    map.pay("a2", &[]);
    assert!(map.record("b1").is_some());
    assert_eq!(map.cell("a2", "sales"), "0");
}

#[test]
fn a_later_row_stays_without_its_copies_and_is_counted() {
    let mut map = Payments::new(&[LAST_SHOP]);
    map.pay("a1", &[("shop", Scalar::Str("secret"))]);
    let mut map = map.start_erasure("card", "a").run_stages(1);
    map.pay("a2", &[]);
    let map = map.run_stages(3);
    assert!(!map.has_secret() && map.record("a2").is_some());
    assert_eq!(map.last_job().erasure().unwrap().counts.later_rows, 1);
}

#[test]
fn scores_stay_and_nothing_quotes_the_value() {
    check_quotes(|map| map);
}

#[test]
fn nothing_quotes_a_value_whose_provenance_a_recompute_has_dropped() {
    check_quotes(|map| map.recompute_without("a1"));
}

fn check_quotes(before_erasure: impl FnOnce(Payments) -> Payments) {
    let binding = "format = 1\nname = 'fraud'\nmap = 'payments'\nmodel = 'fraud@champion'\non_deadline = 'store_unscored'\n\
        features = { amount = 'coalesce(first, 0)' }\noutputs = { risk = 'p[0]' }\n[reasons]\ncolumn = 'why'\nwhen = 'risk > 0.25'";
    let explained = |nonce| Input::Explained {
        ticket: Ticket { epoch: Epoch(1), nonce },
        result: Ok(
            r#"{"revision":1,"reasons":[{"name":"amount","contribution":1.0,"values":{"amount":"secret"}}]}"#
                .into(),
        ),
    };
    let mut map = Payments::new(&[ROLLING, FIRST_AMOUNT]);
    map.pay("a1", &[SECRET_AMOUNT]);
    map.apply(Command::apply_binding(&BindingFile::parse("test", binding).unwrap()));
    for (row, nonce, score) in
        [("b2", 1, Err(Error::invalid("secret is unknown"))), ("c3", 2, Ok(0.5)), ("d4", 4, Ok(0.5))]
    {
        map.pay(row, &[]);
        map.score(nonce, score);
    }
    map.input(explained(3));
    let mut map = before_erasure(map).erase("card", "a");
    map.input(explained(5));
    assert!(!map.has_secret());
    for row in ["c3", "d4"] {
        assert!(map.cell(row, "why").contains("contribution") && map.cell(row, "risk").starts_with("0.5"));
    }
}

#[test]
fn a_recompute_leaves_no_copy_without_its_provenance() {
    let mut map =
        Payments::new(&["computed = [{ name = 'same', expr = 'first + 0' }]\n", ROLLING, FIRST_AMOUNT]);
    map.pay("a1", &[SECRET_AMOUNT]);
    map.pay("b2", &[]);
    map.apply(payments(&[ROLLING, FIRST_AMOUNT]));
    assert!(!map.recompute_without("a1").erase("card", "a").has_secret());
}

#[test]
fn the_log_is_purged_also_if_the_map_is_dropped_meanwhile() {
    let mut map = Payments::new(&[]).start_erasure("card", "a");
    map.apply(Command::delete("map", "payments"));
    assert!(map.catalog().purge.is_running());
}

#[test]
fn a_map_without_windows_is_erased_by_affinity_key_or_column() {
    for (kind, value) in [("card", "a"), ("__key", "1"), ("shop", "secret")] {
        let mut map = Payments::new(&[]);
        map.pay("a1", &[("shop", Scalar::Str("secret"))]);
        map.pay("b2", &[]);
        let map = map.erase(kind, value);
        assert!(!map.has_secret() && map.record("b2").is_some(), "{kind}");
    }
}

#[test]
fn a_rejection_quotes_no_value() {
    for (parts, kind, message) in [
        (&[ROLLING][..], "shop", "cannot erase by `shop`: it is not an entity of the map"),
        (&[], "secret", "cannot erase by that name: it is not an entity of the map"),
        (&[], "amount", "value 1 of `amount` is too long, or not of its type"),
    ] {
        let map = Payments::new(parts);
        let added =
            Subjects::default().add(map.catalog().map("payments").unwrap().shape(), kind, &["secret".into()]);
        assert_eq!(added.unwrap_err().message, message);
    }
}

//! Rules 66 and 94: a label counts until it is taken back, and a reversal removes what was counted.

use embergrid_base::row::label::MAX_CHANGES;

use super::{
    labels::{FRAUD, assert_rejected},
    *,
};

const NO_FRAUD: (&str, Scalar<'_>) = ("is_fraud", Scalar::Bool(false));

const IGNORED: &str = "IgnoredReport";

fn losses() -> Payments {
    Payments::new(&[ROLLING, &FRAUDS.replace("'count'", "'sum', of = 'loss'")])
}

fn changes(times: &[i64]) -> String {
    Vec::from_iter(times.iter().map(|ms| Timestamp(WALL + ms).to_string())).join(" ")
}

impl Payments {
    /// The feature `frauds` for a payment at a shop and a time.
    pub(super) fn frauds(&mut self, shop: &str, ms: i64) -> f64 {
        let row = format!("z{}", self.bench.core.end().seq.0);
        self.pay(&row, &[("shop", Scalar::Str(shop)), ("time", at(ms))]);
        self.stored(&row, "frauds", |value| value.as_f64().unwrap())
    }

    pub(super) fn stored<T>(&self, row: &str, column: &str, read: impl Fn(Scalar<'_>) -> T) -> T {
        let record = self.record(row).unwrap();
        read(
            RowRef::new(self.schema(), record.value()).unwrap().value(self.schema().require(column).unwrap()),
        )
    }

    fn text_of(&self, column: &str) -> String {
        self.stored("a1", column, |value| value.as_str().unwrap_or_default().to_owned())
    }

    /// Puts the payment `a1` of the time 0.
    fn report(&mut self, mode: PutMode, values: &[(&str, Scalar<'_>)]) -> Vec<String> {
        self.write(self.payment("a1", mode, &[&[("time", at(0))], values].concat()))
    }
}

#[test]
fn a_label_counts_in_each_of_its_intervals() {
    let mut map = losses();
    map.pay("a1", &[]);
    let updates = ["is_fraud = true, loss = 5", "is_fraud = false", "is_fraud = true", "is_fraud = null"];
    for (step, update) in (1..).zip(updates) {
        map.wait_until(100 * step);
        map.update("a1", &format!("SET {update}"));
    }

    let sums = [99, 100, 199, 200, 300, 399, 400].map(|ms| map.frauds("s", ms));
    assert_eq!(sums, [0.0, 5.0, 5.0, 0.0, 5.0, 5.0, 0.0]);
    assert_eq!(map.text_of("is_fraud_changes"), changes(&[100, 200, 300, 400]));
}

#[test]
fn an_old_report_undoes_no_later_change() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    let reports = [(FRAUD, 10), (NO_FRAUD, 20), (FRAUD, 30), (NO_FRAUD, 40)]
        .map(|(label, ms)| [label, ("is_fraud_at", at(ms)), ("loss", Scalar::I64(ms))]);
    for (index, report) in reports.iter().enumerate() {
        let row = map.report(PutMode::Always, report);
        assert_eq!(map.report(PutMode::Always, report), row);
        for old in &reports[..index] {
            assert_eq!(map.report(PutMode::Always, old), [IGNORED, row[0].as_str()]);
        }
    }
    map.report(PutMode::Always, &[FRAUD, ("is_fraud_changes", Scalar::Str(&changes(&[10, 20, 30])))]);
    assert_eq!([10, 20, 30, 40].map(|ms| map.frauds("s", ms)), [1.0, 0.0, 1.0, 0.0]);
}

#[test]
fn a_redelivered_row_does_not_take_its_label_back() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.report(PutMode::Always, &[NO_FRAUD]);
    let labelled = map.update("a1", "SET is_fraud = true, loss = 5");
    for mode in [PutMode::Always, PutMode::History] {
        assert_eq!(map.report(mode, &[NO_FRAUD, ("loss", Scalar::I64(0))]), [IGNORED, labelled[0].as_str()]);
    }
    assert_eq!(map.frauds("s", 100), 1.0);
}

#[test]
fn a_row_that_is_read_and_written_back_changes_its_label_now() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.report(PutMode::Always, &[FRAUD, ("is_fraud_at", at(10))]);
    map.wait_until(500);
    map.report(PutMode::Always, &[NO_FRAUD, ("is_fraud_at", at(10))]);
    let read = map.text_of("is_fraud_changes");
    map.report(PutMode::Always, &[FRAUD, ("is_fraud_at", at(500)), ("is_fraud_changes", Scalar::Str(&read))]);
    assert_eq!(map.text_of("is_fraud_changes"), changes(&[10, 500, 501]));
}

#[test]
fn changes_that_contradict_the_row_are_rejected() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.report(PutMode::History, &[FRAUD, ("is_fraud_at", at(10))]);
    for (listed, words) in [
        ("soon".to_owned(), "is not a time"),
        (changes(&[10, 10]), "not after the time before it"),
        (changes(&[10, 20, 30]), "does not agree"),
        (changes(&[11, 20]), "never changes"),
        (changes(&[10, 100_000]), "in the future"),
    ] {
        assert_rejected(
            &map.update("a1", &format!("SET is_fraud = false, is_fraud_changes = '{listed}'")),
            words,
        );
    }
    assert_rejected(
        &map.update("a1", &format!("SET is_fraud = false, is_fraud_at = TIMESTAMP '{}'", changes(&[9]))),
        "before it turned true",
    );
    assert_rejected(&map.update("a1", "SET is_fraud = false"), "awaits its replay");
    map.report(PutMode::History, &[("is_fraud_changes", Scalar::Str(&changes(&[10, 20])))]);
    assert!(map.stored("a1", "is_fraud", |value| value.is_null()));
    assert_eq!([19, 20].map(|ms| map.frauds("s", ms)), [1.0, 0.0]);
}

#[test]
fn the_changes_of_a_label_are_protected_like_the_label() {
    let computed = "computed = [{ name = 'leak', expr = 'is_fraud_changes is null' }]\n";
    let window = SALES.replace("over =", "of = 'is_fraud_changes', over =");
    for parts in [[computed, ROLLING], [ROLLING, &window]] {
        assert!(Payments::new(&[]).rejection(&payments(&parts)).contains("not known when the row is scored"));
    }
}

#[test]
fn the_last_change_that_is_allowed_is_a_reversal() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.pay("a1", &[NO_FRAUD]);
    for _ in 0..MAX_CHANGES {
        map.update("a1", "SET is_fraud = not is_fraud");
    }
    assert_rejected(&map.update("a1", "SET is_fraud = true"), "at most 32 times");
    assert_eq!([31, 32].map(|ms| map.frauds("s", ms)), [1.0, 0.0]);
}

#[test]
fn corrected_history_corrects_what_a_label_counts() {
    let mut map = losses();
    for loss in [5, 6] {
        map.report(PutMode::History, &[FRAUD, ("is_fraud_at", at(10)), ("loss", Scalar::I64(loss))]);
        assert_eq!(map.frauds("s", 10), loss as f64);
    }
}

#[test]
fn aggregates_that_cannot_subtract_are_rejected() {
    for (definition, aggregate) in [
        ("'min'", "min"),
        ("'max'", "max"),
        ("'first'", "first"),
        ("'quantile', q = 0.5", "quantile"),
        ("'sequence', n = 2", "sequence"),
        ("'sum', half_life = '1s'", "half_life"),
        ("'sum', events = 3", "events"),
        ("'slope'", "slope"),
    ] {
        let windows = FRAUDS.replace("'count'", &format!("{definition}, of = 'amount'"));
        let rejection = Payments::new(&[]).rejection(&payments(&[ROLLING, &windows]));
        assert!(rejection.contains(&format!("`frauds` cannot use `{aggregate}`")), "{rejection}");
    }
}

#[test]
fn a_value_that_reversals_have_left_unknown_is_reported_as_missed() {
    let windows =
        FRAUDS.replace("}]", "}, { name = 'latest', agg = 'last', of = 'is_fraud_at', over = '10s' }]");
    let mut map = Payments::new(&[ROLLING, &windows]);
    map.pay("a1", &[FRAUD]);
    map.wait_until(1);
    let wrong = Vec::from_iter((0..1_024).map(|id| format!("b{id}")));
    wrong.iter().for_each(|row| drop(map.pay(row, &[FRAUD])));
    wrong.iter().for_each(|row| drop(map.update(row, "SET is_fraud = false")));
    map.wait_until(10);
    assert_eq!(
        map.pay("c1", &[FRAUD]),
        ["MissedRead(\"shop\")", "c1 frauds=1 is_fraud=true is_fraud_at=11 missed:shop n=0"]
    );
    map.wait_until(20);
    assert_eq!(map.pay("d1", &[]), ["d1 frauds=2 latest=11 n=0"]);
}

#[test]
fn a_tick_takes_fewer_labels_for_a_long_window_state() {
    let windows = FRAUDS.replace("'shop'", "'amount'").replace("'count'", "'last', of = 'shop'");
    for (labels, is_taken) in [(0, true), (300, false)] {
        let mut map = Payments::new(&[ROLLING, &windows]);
        let long = "s".repeat(250);
        (0..labels).for_each(|id| drop(map.pay(&format!("b{id}"), &[FRAUD, ("shop", Scalar::Str(&long))])));
        let mut deliver = |row| {
            map.settle();
            map.request(map.payment(row, PutMode::Always, &[FRAUD]));
            map.pass();
            map.pass();
            map.sent.clone()
        };
        let repeat = deliver("a1");
        let new = deliver("c1");
        map.intercept();
        map.receive([vec![repeat; 1_000].concat(), new].concat());
        assert_eq!(map.pass().len(), usize::from(is_taken));
    }
}

#[test]
fn no_rejection_of_a_put_depends_on_the_stored_label() {
    let lists = [changes(&[10]), changes(&[10, 20]), changes(&[11, 20])];
    let mut times = vec![("is_fraud_at", Scalar::Null)];
    times.extend([5, 10, 25].map(|ms| ("is_fraud_at", at(ms))));
    times.extend(lists.iter().map(|list| ("is_fraud_changes", Scalar::Str(list))));
    let stored = [[NO_FRAUD, times[0]], [FRAUD, times[2]], [NO_FRAUD, times[5]]];
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    let mut ids = 0..;
    for (mode, ms) in
        [(PutMode::Always, 0), (PutMode::Always, 15), (PutMode::History, 0), (PutMode::History, 15)]
    {
        for probe in
            times.iter().flat_map(|time| [FRAUD, NO_FRAUD].map(|label| [label, *time, ("time", at(ms))]))
        {
            let [unlabelled, labelled, reversed] = stored.map(|label| {
                let row = format!("a{}", ids.next().unwrap());
                map.write(map.payment(&row, mode, &label));
                map.pay(&row, &probe).into_iter().find(|line| line.starts_with("invalid"))
            });
            assert_eq!([&labelled, &reversed], [&unlabelled; 2], "{probe:?}");
        }
    }
}

#[test]
fn a_put_that_contradicts_the_label_leaves_it_counted() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    let labelled = map.pay("a1", &[FRAUD, ("is_fraud_at", at(10))]);
    assert_eq!(map.pay("a1", &[NO_FRAUD, ("is_fraud_at", at(9))]), [IGNORED, labelled[0].as_str()]);
    assert_eq!(map.pay("a1", &[("time", at(10))]), labelled);
    assert!(map.stored("a1", "time", |time| time == at(0)));
    assert_eq!(map.frauds("s", 10), 1.0);
}

#[test]
fn a_put_that_contradicts_itself_is_rejected_over_a_stored_row() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.pay("a1", &[]);
    let times = changes(&[10, 20]);
    let listed = ("is_fraud_changes", Scalar::Str(&times));
    assert_rejected(&map.pay("a1", &[FRAUD, listed]), "does not agree");
    assert_rejected(&map.pay("a1", &[NO_FRAUD, listed, ("is_fraud_at", at(10))]), "is not the last time");
}

#[test]
fn a_put_that_agrees_with_a_reversal_writes_the_labels_without_times() {
    let mut map = Payments::new(&[ROLLING, FRAUDS]);
    map.pay("a1", &[FRAUD, ("loss", Scalar::I64(5))]);
    map.update("a1", "SET is_fraud = false");
    map.report(PutMode::Always, &[NO_FRAUD, ("loss", Scalar::I64(0))]);
    assert!(map.stored("a1", "loss", |loss| loss == Scalar::I64(0)));
    assert_eq!([1, 2].map(|ms| map.frauds("s", ms)), [1.0, 0.0]);
}

//! Rules 61 and 67: a payment looks up the windows of the map `logins`, live and in a replay.

use embergrid_types::RowVersion;

use super::*;
use crate::{
    job::{
        Pass,
        replay::{results, windows::WindowReplay},
        tests::{Recorder, finish},
    },
    partition::{JobBatch, JobWork, ReplayMode, ReplyTo},
    store::TableReader,
};

const LOGINS: MapId = MapId(4);
/// The windows of users, which are those of the map's own entity, and two sections.
const LOGINS_FILE: &str = "format = 1
    map = 'logins'
    key = { name = 'id', type = 'i64', affinity = 'user' }
    columns = [
        { name = 'user', type = 'str' },
        { name = 'time', type = 'timestamp' },
        { name = 'host', type = 'str' },
        { name = 'is_attack', type = 'bool', nullable = true, label = true },
    ]
    [rolling]
    entity = 'user'
    time = 'time'
    lateness = '2s'
    features = [
        { name = 'tries', agg = 'count', over = '10s' },
        { name = 'is_new', agg = 'unseen', of = 'host', over = '10s' },
    ]
    [[context.windows]]
    entity = 'host'
    features = [{ name = 'visits', agg = 'count', over = '10s' }]
    [[context.windows]]
    entity = 'user'
    on = 'is_attack'
    features = [{ name = 'attacks', agg = 'count', over = '10s' }]";
const TRIES: &str = "{ name = 'tries', agg = 'count', over = '10s' },";
/// An event time, and no feature.
const TIMED: &str = "[rolling]\nentity = 'card'\ntime = 'time'\n";

fn lookup(name: &str, windows: &str, key: &str, columns: &str) -> String {
    format!(
        "[[context.lookups]]\nname = '{name}'\nwindows = '{windows}'\nkey = '{key}'\ncolumns = [{columns}]\n"
    )
}

/// The lookup of the tries of the user who has the payment's card.
fn by_card() -> String {
    lookup("own", "logins.user", "card", "'tries'")
}

fn logins(file: &str) -> Command {
    Command::apply_map(&MapSpec::parse_file("logins.toml", file).unwrap())
}

impl Payments {
    /// Both maps. `parts` ends the schema file of the payments.
    fn with_logins(parts: &[&str]) -> Self {
        let mut map = Payments::new(&[]);
        map.apply(logins(LOGINS_FILE));
        map.apply(payments(parts));
        map
    }

    /// Writes a login such as `a1`, of the user `a`, at the host `s`.
    fn log_in(&mut self, row: &str, time_ms: i64, mode: PutMode) {
        let schema = self.catalog().map("logins").unwrap().schema().unwrap();
        let mut packed = Builder::of(schema, Writer::Grid);
        for (name, value) in
            [("user", Scalar::Str(&row[..1])), ("time", at(time_ms)), ("host", Scalar::Str("s"))]
        {
            packed.set_named(name, value).unwrap();
        }
        let put = Op::Put { value: packed.finish().unwrap().into(), mode, want_old: false, ttl: None };
        assert_eq!(self.write(Request { map: LOGINS, ..about(row, put) }), ["answered"]);
    }

    fn rows_of(&self, map: MapId) -> Vec<Record> {
        self.bench.core.reader().read_table(map, TableReader::rows, || 0).unwrap()
    }

    /// Replays all payments, and returns them. The logins up to `expired_ms` are said to have expired.
    fn replay_with_logins(&mut self, mode: ReplayMode, expired_ms: Option<i64>) -> Vec<String> {
        let (host, pass) = Recorder::with_any_job(&self.bench, "payments");
        host.log().remote_rows = self.rows_of(LOGINS);
        if let Some(ms) = expired_ms {
            host.log().horizons.raise(LOGINS, Timestamp(WALL + ms));
        }

        // The budget is so small that each read and each page of events is spilled.
        let pass = Pass { budget: 1, ..pass };
        let view = pass.view.maps[&PAYMENTS].clone();
        let mut replay = WindowReplay::new(view.clone(), mode).unwrap();
        let after_all = RowVersion(i64::MAX as u64);
        replay.add_partition(PartitionId(0), self.rows_of(PAYMENTS), after_all, self.bench.now().wall);
        let rows = finish(replay.compute(&pass, &[])).unwrap().remove(0);
        finish(results::store(&pass.target(PartitionId(0)).unwrap(), mode, rows)).unwrap();

        let submitted = host.log().submitted.clone();
        for work in submitted.into_iter().filter(|work| !matches!(work, JobWork::Barrier(_))) {
            self.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map: view.clone(), work }));
        }
        let mut shown: Vec<_> = self.rows_of(PAYMENTS).iter().filter_map(|row| self.shown(row)).collect();
        shown.sort();
        shown
    }
}

#[test]
fn a_payment_reads_the_windows_of_its_event_time_and_is_no_event_there() {
    let by_shop = lookup("at", "logins.host", "shop", "'visits'");
    let mut map = Payments::with_logins(&[TIMED, &by_card(), &by_shop]);
    assert_eq!(map.pay("a1", &[]), ["a1 at=true at_visits=0 own=true own_tries=0"]);

    map.log_in("a1", -1_000, PutMode::Always);
    map.log_in("a2", 0, PutMode::Always);
    map.log_in("b3", 0, PutMode::Always);
    assert_eq!(map.pay("a2", &[]), ["a2 at=true at_visits=3 own=true own_tries=2"]);
    assert_eq!(map.pay("a3", &[("time", at(-500))]), ["a3 at=true at_visits=1 own=true own_tries=1"]);
    assert_eq!(map.pay("a4", &[("shop", Scalar::Null)]), ["a4 at=false own=true own_tries=2"]);
    assert_eq!(
        map.write(map.payment("b5", PutMode::DryRun, &[("time", at(10_000))])),
        ["b5 at=true at_visits=0 own=true own_tries=0"]
    );
}

#[test]
fn a_read_that_is_too_late_for_the_other_map_is_missed_until_a_recompute() {
    let mut map = Payments::with_logins(&[TIMED, &by_card()]);
    map.log_in("a1", -3_000, PutMode::Always);
    map.log_in("a2", 0, PutMode::Always);
    map.wait_until(1);
    assert_eq!(map.pay("a1", &[("time", at(-2_001))]), ["MissedRead(\"own\")", "a1 missed:own"]);

    assert_eq!(map.replay_with_logins(ReplayMode::Fill, None), ["a1 missed:own"]);
    assert_eq!(map.replay_with_logins(ReplayMode::Recompute, None), ["a1 own=true own_tries=1 replayed"]);
}

#[test]
fn a_read_that_too_many_events_have_overtaken_is_missed() {
    let mut map = Payments::with_logins(&[TIMED, &by_card()]);
    for login in 0..300 {
        map.log_in(&format!("a{login}"), login - 300, PutMode::Always);
    }
    assert_eq!(map.pay("a1", &[("time", at(-201))]), ["a1 own=true own_tries=100"]);
    assert_eq!(map.pay("a2", &[("time", at(-290))]), ["MissedRead(\"own\")", "a2 missed:own"]);
}

#[test]
fn a_map_without_an_event_time_reads_as_of_now() {
    let mut map = Payments::with_logins(&[&by_card()]);
    map.log_in("a1", 0, PutMode::Always);
    map.log_in("a2", 500, PutMode::Always);
    assert_eq!(map.pay("a1", &[("time", at(-60_000))]), ["a1 own=true own_tries=2"]);

    map.wait_until(10_100);
    assert_eq!(map.pay("a2", &[]), ["a2 own=true own_tries=1"]);
    assert_eq!(map.replay_with_logins(ReplayMode::Fill, None)[0], "a1 own=true own_tries=2");
}

#[test]
fn a_feature_that_awaits_its_backfill_is_missing_and_is_replayed_from_the_rows() {
    let mut map = Payments::with_logins(&[TIMED]);
    map.log_in("a1", 0, PutMode::Always);
    map.wait_until(1);

    let added = format!("{TRIES} {{ name = 'hosts', agg = 'distinct', of = 'host', over = '10s' }},");
    map.apply(logins(&LOGINS_FILE.replace(TRIES, &added)));
    map.apply(payments(&[TIMED, &lookup("own", "logins.user", "card", "'tries', 'hosts'")]));
    assert_eq!(map.pay("a1", &[]), ["a1 own=true own_tries=1"]);
    assert_eq!(map.replay_with_logins(ReplayMode::Fill, None), ["a1 own=true own_hosts=1 own_tries=1"]);
}

#[test]
fn an_added_lookup_sees_what_was_known_strictly_before_each_row() {
    let mut map = Payments::with_logins(&[TIMED]);
    map.log_in("a1", 0, PutMode::Always);
    map.wait_until(1);
    map.pay("a1", &[("shop", Scalar::Str("a"))]);
    // One login becomes known together with the payment, and one after it, though it is dated before it.
    map.log_in("a2", 1, PutMode::Always);
    map.wait_until(2);
    map.log_in("a3", 0, PutMode::Always);
    map.wait_until(3);
    map.pay("a2", &[("shop", Scalar::Str("b"))]);

    // Both lookups read the same windows, and those of `a1` the same entity.
    map.apply(payments(&[TIMED, &by_card(), &lookup("to", "logins.user", "shop", "'tries'")]));
    assert_eq!(
        map.replay_with_logins(ReplayMode::Fill, None),
        [
            "a1 own=true own_tries=1 replayed to=true to_tries=1",
            "a2 own=true own_tries=3 replayed to=true to_tries=0"
        ]
    );
    assert_eq!(
        map.replay_with_logins(ReplayMode::Recompute, None)[0],
        "a1 own=true own_tries=2 replayed to=true to_tries=2"
    );
}

#[test]
fn a_replayed_value_that_would_need_an_expired_login_is_missing() {
    let mut map = Payments::with_logins(&[TIMED, &by_card()]);
    map.log_in("a1", -12_000, PutMode::History);
    for (row, ms) in [("a1", -11_000), ("a2", -5_000)] {
        map.write(map.payment(row, PutMode::History, &[("time", at(ms))]));
    }
    assert_eq!(
        map.replay_with_logins(ReplayMode::Fill, Some(-20_000)),
        ["a1 own=true replayed", "a2 own=true own_tries=1 replayed"]
    );
}

#[test]
fn a_replayed_value_that_would_need_a_column_which_a_login_lacks_is_missing() {
    let mut map = Payments::with_logins(&[TIMED]);
    map.log_in("a1", -15_000, PutMode::History);
    for (row, ms) in [("a1", -14_000), ("a2", -1_000)] {
        map.write(map.payment(row, PutMode::History, &[("time", at(ms))]));
    }

    // The count shares the series of the sum, but does not need the column.
    let added = "{ name = 'recent', agg = 'count', over = '5s' }, { name = 'sum', agg = 'sum', of = 'size', over = '5s' },";
    let host = "{ name = 'host', type = 'str' },";
    let file = LOGINS_FILE
        .replace(host, &format!("{host} {{ name = 'size', type = 'i64', nullable = true }},"))
        .replace(TRIES, &format!("{TRIES} {added}"));
    map.apply(logins(&file));
    map.apply(payments(&[
        TIMED,
        &lookup("own", "logins.user", "card", "'sum'"),
        &lookup("too", "logins.user", "card", "'recent'"),
    ]));
    assert_eq!(
        map.replay_with_logins(ReplayMode::Fill, None),
        [
            "a1 own=true replayed too=true too_recent=1",
            "a2 own=true own_sum=0 replayed too=true too_recent=0"
        ]
    );
}

#[test]
fn history_knows_nothing_of_old_logins_that_were_written_live_until_a_recompute() {
    let mut map = Payments::with_logins(&[TIMED, &by_card()]);
    map.log_in("a1", -100_000, PutMode::Always);
    for (row, ms) in [("a1", -101_000), ("a2", -99_000)] {
        map.write(map.payment(row, PutMode::History, &[("time", at(ms))]));
    }

    // A live payment with the same old time does see the login.
    map.wait_until(1);
    map.pay("a3", &[("time", at(-99_000))]);
    let earlier = "a1 own=true own_tries=0 replayed";
    assert_eq!(
        map.replay_with_logins(ReplayMode::Fill, None),
        [earlier, "a2 own=true replayed", "a3 own=true own_tries=1"]
    );
    assert_eq!(
        map.replay_with_logins(ReplayMode::Recompute, None)[..2],
        [earlier, "a2 own=true own_tries=1 replayed"]
    );
}

#[test]
fn history_lacks_only_the_windows_with_an_old_login_that_was_written_live_after_other_history() {
    let mut map = Payments::with_logins(&[TIMED, &by_card()]);
    map.log_in("a1", -105_000, PutMode::History);
    map.log_in("a2", -100_000, PutMode::Always);
    for (row, ms) in [("a1", -101_000), ("a2", -99_000), ("a3", -90_000), ("b4", -99_000)] {
        map.write(map.payment(row, PutMode::History, &[("time", at(ms))]));
    }

    assert_eq!(
        map.replay_with_logins(ReplayMode::Fill, None),
        [
            "a1 own=true own_tries=1 replayed",
            "a2 own=true replayed",
            "a3 own=true own_tries=0 replayed",
            "b4 own=true own_tries=0 replayed"
        ]
    );
}

#[test]
fn a_lookup_that_cannot_be_read_is_rejected() {
    let map = Payments::with_logins(&[TIMED]);
    let own = |windows, key, columns| lookup("own", windows, key, columns);
    for (table, expected) in [
        (own("logins", "card", "'tries'"), "`logins` is not a name of windows"),
        (own("logins.device", "card", "'tries'"), "it has `logins.user`, `logins.host`"),
        (own("logins.user", "card", "'visits'"), "name one of `tries`, `attacks`"),
        (own("logins.user", "card", "'is_new'"), "only the rows of `logins` can read `is_new`"),
        (own("logins.user", "card", "'tries', 'attacks'"), "use two lookups of `logins.user`"),
        (own("logins.user", "card", ""), "`columns` is empty"),
        (own("logins.user", "amount", "'tries'"), "have entities of the type str, but `amount` is i64"),
        (own("payments.card", "card", "'n'"), "a map cannot look itself up"),
        (by_card() + "static = true", "cannot be `static`"),
        (by_card() + "map = 'logins'", "needs either `map` or `windows`"),
    ] {
        let file = MapSpec::parse_file("payments.toml", &payments_file(&[TIMED, &table]));
        let error =
            file.and_then(|file| map.catalog().clone().apply(&Command::apply_map(&file))).unwrap_err();
        assert!(error.to_string().contains(expected), "{error} lacks {expected}");
    }
}

#[test]
fn what_is_looked_up_can_be_neither_retired_nor_moved_nor_deleted() {
    let map = Payments::with_logins(&[ROLLING, &by_card()]);
    let back = lookup("paid", "payments.card", "user", "'n'");
    for (command, expected) in [
        (logins(&LOGINS_FILE.replace(TRIES, "")), "`tries`"),
        (logins(&format!("{LOGINS_FILE}\n{back}")), "cycle"),
        (Command::delete("map", "logins"), "logins"),
    ] {
        let error = map.catalog().clone().apply(&command).unwrap_err();
        assert!(error.to_string().contains(expected), "{error} lacks {expected}");
    }

    // The feature keeps its name and its type, but counts the logins of hosts.
    let visits = "{ name = 'visits', agg = 'count', over = '10s' }";
    let moved = LOGINS_FILE.replace(TRIES, "").replace(visits, &format!("{TRIES} {visits}"));
    let Command::Apply(mut set) = logins(&moved) else { panic!("a map is applied by a set") };
    set.force = true;
    let error = map.catalog().clone().apply(&Command::Apply(set)).unwrap_err();
    assert!(error.message.contains("a lookup of another map would no longer fit"), "{error}");
}

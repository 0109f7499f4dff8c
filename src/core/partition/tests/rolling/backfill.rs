//! Rule 36: a feature that is added is null until its backfill.

use embergrid_base::row::CREATED;
use embergrid_catalog::{
    JobStage,
    JobStage::{Replay, Seed},
    JobTask,
};

use super::{passes::Running, *};
use crate::job::Pass;

impl Payments {
    fn begin_backfill(&mut self, stage: JobStage) -> Running {
        self.begin(JobTask::Backfill { features: vec!["sum".into()], recompute: false }, stage)
    }

    fn run(&mut self, stage: JobStage) {
        let pass = self.begin_backfill(stage);
        self.finish(pass);
    }

    pub(super) fn backfill(&mut self) {
        self.run(Seed);
        self.run(Replay);
    }

    fn add_sum(&mut self) -> Vec<String> {
        self.apply(payments(&rolling(&[COUNT, SUM])))
    }
}

/// Two payments from before the sum was added.
fn extended() -> Payments {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("a2", 0);
    map.add_sum();
    map
}

#[test]
fn an_added_feature_is_computed_from_the_rows_that_are_left() {
    let mut map = extended();
    assert_eq!(map.pay("a3", 0), ["a3 n=2 sum=null"]);
    map.request(remove("a2"));
    map.correct("a1", 0, 5.0);
    let version = map.record("a3").row_version();
    map.backfill();
    assert_eq!([map.row("a1"), map.row("a3")], ["a1 n=0 sum=0", "a3 n=2 sum=5"]);
    assert_eq!(map.record("a3").row_version(), version);
    assert_eq!(map.pay("a4", 0), ["a4 n=3 sum=6"]);
}

#[test]
fn a_backfill_keeps_the_fallback_of_a_wrong_date_whether_its_row_stays_or_not() {
    let mut map = Payments::new();
    for (row, ms) in [("a1", LAST_YEAR), ("a2", 0), ("a3", LAST_YEAR), ("b1", LAST_YEAR), ("b2", 0)] {
        map.pay(row, ms);
    }
    map.request(remove("b2"));
    map.add_sum();
    map.backfill();
    assert_eq!(map.pay("a5", LAST_YEAR), ["a5 n=2 sum=2"]);
    assert_eq!(map.pay("b3", LAST_YEAR), ["b3 n=1 sum=1"]);
    assert_eq!(map.pay("a6", 1), ["a6 n=1 sum=1"]);
}

#[test]
fn a_corrected_time_does_not_make_a_backfill_lose_the_fallback() {
    let mut map = Payments::new();
    let day = |number: i64| LAST_YEAR + number * DAY_MS;
    for (row, ms) in
        [("a1", day(1)), ("a2", day(2)), ("a3", 0), ("a4", day(3)), ("a5", day(4)), ("a6", day(5))]
    {
        map.pay(row, ms);
    }
    map.pay("a5", day(0));
    map.add_sum();
    map.backfill();
    assert_eq!(map.pay("a7", day(5)), ["a7 n=1 sum=1"]);
}

#[test]
fn two_replaced_times_in_an_old_window_state_stay_outliers_through_a_backfill() {
    let file = |features: &[&str]| rolling(features) + "future = 'now'";
    let mut map = Payments::of(1, &file(&[COUNT]));
    map.pay("a1", LAST_YEAR);
    map.pay("a2", DAY_MS);
    map.pass_until(5_000);
    map.pay("a3", DAY_MS);
    map.apply(payments(&file(&[COUNT, SUM])));
    map.backfill();
    assert_eq!(map.pay("a4", LAST_YEAR), ["a4 n=1 sum=1"]);
}

#[test]
fn a_seed_passes_over_times_that_were_replaced_as_the_writes_did() {
    let file = |features: &[&str]| rolling(features) + "future = 'now'";
    let mut map = Payments::of(1, &file(&[COUNT]));
    for (row, ms) in [("a1", -DAY_MS), ("a2", DAY_MS), ("b1", -DAY_MS), ("b2", DAY_MS), ("b3", -DAY_MS)] {
        map.pay(row, ms);
    }
    map.pass_until(5_000);
    // The time of `a` stays unconfirmed, and that of `b` does not.
    for (row, ms) in [("a3", DAY_MS), ("b4", 5_000), ("b5", -DAY_MS)] {
        map.pay(row, ms);
    }
    map.apply(payments(&file(&[COUNT, SUM])));
    map.backfill();
    assert_eq!(
        ["b3", "b4", "b5"].map(|row| map.row(row)),
        ["b3 n=1 sum=null", "b4 n=1 sum=1", "b5 n=null sum=null"],
        "no row says that its time was replaced, so the replay finds b3 too late"
    );
    assert_eq!(map.pay("a4", -DAY_MS), ["a4 n=1 sum=1"]);
    assert_eq!(map.pay("b6", -DAY_MS), ["too_late", "b6 n=null sum=null"]);
}

#[test]
fn events_during_a_backfill_count_once_whether_committed_or_queued() {
    let mut map = extended().bound();
    let mut seed = map.begin_backfill(Seed);
    map.pay("a3", 0);
    map.score(1, Ok(0.3));
    map.pay("a4", 0);
    assert!(map.holds_up(&mut seed), "a4 lacks its sum");
    assert_eq!(map.pay("a5", 0), ["score 3: a5 n=4 sum=4"]);
    map.score(2, Ok(0.4));
    map.score(3, Ok(0.5));
    assert_eq!(map.pay("a6", 0), ["score 4: a6 n=5 sum=5"]);
    map.finish(seed);
    map.score(4, Ok(0.6));
    map.run(Replay);
    assert_eq!(map.row("a4"), "a4 n=3 sum=3 by 1");
}

#[test]
fn a_backfill_waits_for_events_from_before_the_feature() {
    let mut map = Payments::new().bound();
    map.pay("a1", 0);
    assert_eq!(map.add_sum(), ["score 2: a1 n=0 sum=null"]);
    let mut seed = map.begin_backfill(Seed);
    assert!(map.holds_up(&mut seed));
    map.score(2, Ok(0.1));
    map.finish(seed);
    assert_eq!(map.pay("a2", 0), ["score 3: a2 n=1 sum=1"]);
}

#[test]
fn a_row_that_was_recreated_during_a_replay_is_left_alone() {
    let mut map = extended();
    map.run(Seed);
    let replay = map.begin_backfill(Replay);
    map.request(remove("a1"));
    map.pay("a1", -5_000);
    map.finish(replay);
    assert_eq!([map.row("a1"), map.row("a2")], ["a1 n=null sum=null", "a2 n=1 sum=1"]);
}

#[test]
fn steps_of_an_outdated_job_are_rejected() {
    // The first step only fetches the horizons. The swap and the activation follow.
    for steps in [1, 2] {
        let mut map = extended();
        let mut seed = map.begin_backfill(Seed);
        (0..steps).for_each(|_| map.step(&mut seed));
        map.apply(payments(&rolling(&[COUNT, SUM, &COUNT.replace("'n'", "'m'")])));
        map.step(&mut seed);
        assert!(matches!(seed.end, Some(Err(error)) if Pass::starts_over(&error)));
    }
}

#[test]
fn a_job_that_starts_over_counts_nothing_twice() {
    let mut map = extended();
    let mut seed = map.begin_backfill(Seed);
    map.step(&mut seed);
    map.backfill();
    assert_eq!(map.pay("a3", 0), ["a3 n=2 sum=2"]);
}

#[test]
fn late_rows_get_an_added_feature_as_they_would_have_been_served() {
    let mut map = Payments::new();
    let rows = ["a1", "a2", "a3", "a4"];
    for (row, ms) in rows.into_iter().zip([0, -1_000, -5_000, 0]) {
        map.pay(row, ms);
    }
    map.add_sum();
    map.backfill();
    assert_eq!(
        rows.map(|row| map.row(row)),
        ["a1 n=0 sum=0", "a2 n=0 sum=0", "a3 n=null sum=null", "a4 n=3 sum=3"]
    );
}

#[test]
fn events_of_one_time_keep_the_order_of_their_admission_in_rows_and_in_live_windows() {
    let mut map = Payments::new();
    for (row, amount) in [("a3", 3.0), ("a1", 1.0), ("a2", 2.0)] {
        map.request(map.payment(row, 0, amount));
    }
    let last = "{ name = 'last', agg = 'last', of = 'amount', over = '10s' },";
    map.apply(payments(&rolling(&[COUNT, SUM, last])));
    map.backfill();
    assert_eq!(
        ["a3", "a1", "a2"].map(|row| map.row(row)),
        ["a3 n=0 sum=0 last=null", "a1 n=1 sum=3 last=3", "a2 n=2 sum=4 last=1"]
    );
    assert_eq!(map.pay("a4", 0), ["a4 n=3 sum=6 last=2"]);
}

#[test]
fn a_row_gets_its_place_in_the_replay_before_the_map_has_any_feature() {
    let mut map = Payments::of(1, &rolling(&[]));
    map.pay("a1", 0);
    let version = map.record("a1").row_version();
    assert_eq!(map.integer("a1", "__created"), Some(version.0.cast_signed()));
}

#[test]
fn an_added_feature_is_missing_while_it_would_count_a_row_that_had_expired_before() {
    // A row may have expired before the map had any features.
    for (before, count) in [(rolling(&[COUNT]), Some(1)), (String::new(), None)] {
        let mut map = Payments::of(1, &before);
        let expire = |map: &mut Payments, row, until_ms| {
            map.request(about(row, Op::SetTtl { ttl: Some(Ttl { ms: 1 }) }));
            map.pass_until(until_ms);
        };
        map.pay("a1", 0);
        expire(&mut map, "a1", 9_000);
        map.pay("a2", 9_000);
        map.add_sum();
        map.backfill();
        assert_eq!((map.integer("a2", "n"), map.row("a2").ends_with("sum=null")), (count, true));
        assert!(map.pay("a3", 9_999)[0].ends_with("sum=null"));

        // The live windows keep the events of rows that expire from now on.
        expire(&mut map, "a3", 10_000);
        assert_eq!(map.pay("a4", 10_000), ["a4 n=2 sum=2"]);
    }
}

#[test]
fn a_map_with_rows_gets_its_first_features_in_several_steps() {
    let mut map = Payments::of(1, "");
    (0..600).for_each(|id| drop(map.pay(&format!("a{id}"), 0)));
    let first = map.record("a0").row_version();
    map.apply(payments(&rolling(&[SUM])));
    assert_eq!(map.pay("a0", 0), ["a0 sum=null"]);
    map.backfill();
    assert_eq!([map.row("a0"), map.row("a599")], ["a0 sum=0", "a599 sum=599"]);
    assert_eq!(map.integer("a0", CREATED), Some(first.0 as i64));
    assert_eq!(map.pay("a600", 0), ["a600 sum=600"]);
}

#[test]
fn a_retired_feature_stays_in_its_rows_and_is_backfilled_when_it_returns() {
    let mut map = extended();
    map.backfill();
    map.apply(payments(&rolling(&[COUNT])));
    assert_eq!(map.pay("a3", 0), ["a3 n=2 sum=null"]);
    assert_eq!(map.pay("a2", 0), ["a2 n=1 sum=1"], "an overwrite keeps it");
    assert!(map.bench.catalog.apply(&payments(&rolling(&[COUNT, &SUM.replace("10s", "9s")]))).is_err());

    let before = map.bench.catalog.map("payments").unwrap().clone();
    map.add_sum();
    assert_eq!(map.bench.catalog.map("payments").unwrap().features_added(Some(&before)), ["sum"]);
    assert_eq!(map.pay("a4", 0), ["a4 n=3 sum=null"]);
    map.backfill();
    assert_eq!([map.row("a3"), map.row("a4")], ["a3 n=2 sum=2", "a4 n=3 sum=3"]);
    assert_eq!(map.pay("a5", 0), ["a5 n=4 sum=4"]);
}

#[test]
fn a_feature_that_rejects_every_write_can_be_retired() {
    let wrong = SUM.replace("amount", "cast(card as double)");
    // The count shares the series of the sum.
    let mut map = Payments::of(1, &rolling(&[COUNT, &wrong]));
    assert_eq!(map.pay("a1", 0), ["invalid"]);
    map.apply(payments(&rolling(&[COUNT])));
    assert_eq!([map.pay("a1", 0), map.pay("a2", 0)].concat(), ["a1 n=0 sum=null", "a2 n=1 sum=null"]);

    map.apply(payments(&rolling(&[COUNT, &wrong])));
    assert_eq!(map.pay("a3", 0), ["invalid"]);
    map.apply(payments(""));
    assert_eq!(map.pay("a3", 999_999), ["a3 n=null sum=null"], "it is no event");
    let definition = &map.bench.core.state.window_states.definitions[&PAYMENTS];
    assert_eq!(definition.ready, definition.layout.series(), "nothing awaits a backfill");
}

#[test]
fn a_backfill_voids_the_scores_that_were_computed_without_its_feature() {
    let mut map = Payments::new().bound();
    map.pay("a1", 0);
    map.score(1, Ok(0.1));
    map.add_sum();
    map.bench.deploy_reading(2, "sum");
    map.cut_over();
    map.pay("a2", 0);
    assert_eq!(map.score(2, Ok(0.2)), ["a2 n=1 sum=null by 2"]);
    map.backfill();
    assert_eq!([map.row("a1"), map.row("a2")], ["a1 n=0 sum=0 by 1", "a2 n=1 sum=1 unscored"]);
    map.pass_until(1);
    map.score(3, Ok(0.3));
    assert_eq!(map.pay("a2", 0), ["a2 n=1 sum=1 by 2"]);
    assert_eq!(map.pay("a1", 0), ["a1 n=0 sum=0 by 1"]);
}

#[test]
fn a_backfill_voids_the_scores_of_a_former_definition_by_the_same_rule() {
    let mut map = Payments::new().bound();
    map.pay("a1", 0);
    map.score(1, Ok(0.1));
    map.add_sum();
    map.bench.deploy_reading(2, "sum");
    map.cut_over();
    map.pay("a2", 0);
    map.score(2, Ok(0.2));
    map.apply(binding("on_deadline = 'store_unscored'\nfeatures = { sum = 'sum * 2' }"));
    map.backfill();
    assert_eq!([map.row("a1"), map.row("a2")], ["a1 n=0 sum=0 by 1", "a2 n=1 sum=1 unscored"]);
}

#[test]
fn a_score_that_is_under_way_during_a_backfill_is_requested_again() {
    let mut map = Payments::new();
    map.add_sum();
    map.bench.deploy_reading(2, "sum");
    map.apply(binding("mode = 'async'"));
    map.pay("a1", 0);
    map.backfill();
    map.score(1, Ok(0.1));
    assert_eq!(map.row("a1"), "a1 n=0 sum=0 unscored");
    map.score(2, Ok(0.2));
    assert_eq!(map.row("a1"), "a1 n=0 sum=0 by 2");
}

//! Rule 9: one cut-over, in the partition's own order, never back.

use embergrid_base::row::schema_file::MapFile;
use embergrid_catalog::Command;
use embergrid_types::MapId;

use super::bench::*;
use crate::store::NotServing;

const NOTHING: [&str; 0] = [];

#[test]
fn a_version_takes_effect_through_an_entry_and_once() {
    let mut bench = Bench::new();
    bench.bind("risk", "");
    assert_eq!(bench.cut_over(), ["publish 2 [catalog 5]"]);
    assert_eq!(bench.cut_over(), NOTHING);
    assert_eq!(bench.core.view().version.0, 5);
}

#[test]
fn a_write_in_flight_is_scored_again_by_the_model_after_the_cut_over() {
    let mut bench = Bench::bound("");
    bench.request(card(1, "a", 1.0));
    bench.request(card(2, "a", 2.0));
    bench.deploy(2);
    assert_eq!(bench.cut_over(), ["publish 3 [catalog 6]", "score 2 risk@2 a"]);
    assert_eq!(bench.scored(1, 0.1), NOTHING, "a score of the old model comes too late");
    assert_eq!(
        bench.scored(2, 0.2),
        [
            "reply 1 applied v4 record a=1/0.2/-@4 by 1:2",
            "publish 4 [put none -> a=1/0.2/-@4 by 1:2]",
            "score 3 risk@2 a"
        ]
    );
}

#[test]
fn a_cut_over_of_other_things_leaves_writes_alone() {
    let mut bench = Bench::bound("");
    bench.request(card(1, "a", 1.0));
    bench.apply(Command::apply_map(&MapFile::plain("third")));
    assert_eq!(bench.cut_over(), ["publish 3 [catalog 6]"]);
    assert_eq!(bench.scored(1, 0.1).len(), 2);
}

#[test]
fn without_its_binding_a_write_in_flight_needs_no_score() {
    let mut bench = Bench::bound("");
    bench.request(card(1, "a", 1.0));
    bench.apply(Command::delete("binding", "risk"));
    assert_eq!(
        bench.cut_over(),
        ["publish 3 [catalog 6]", "reply 1 applied v4", "publish 4 [put none -> a=1/-/-@4]"]
    );
}

#[test]
fn a_dropped_map_takes_its_rows_and_its_writes_in_flight() {
    let mut bench = Bench::bound("");
    bench.request(card(1, "a", 1.0));
    bench.scored(1, 0.1);
    bench.request(card(2, "a", 2.0));
    bench.request(card(3, "a", 3.0));
    bench.apply(Command::delete("binding", "risk"));
    bench.apply(Command::delete("map", "cards"));
    assert_eq!(
        bench.cut_over(),
        [
            "publish 4 [catalog 7]",
            "reply 2 not_found: partition 0 has no map 2 at catalog version 7",
            "reply 3 not_found: partition 0 has no map 2 at catalog version 7"
        ]
    );
    assert_eq!(bench.core.reader().read(SCORED, key("a").packed(), || 0), Err(NotServing::NoMap));
}

#[test]
fn the_thousandth_map_takes_as_much_of_the_log_as_the_third() {
    let mut bench = Bench::new();
    let mut grow_by = |maps: std::ops::Range<u32>| {
        let before = bench.core.log().bytes();
        maps.for_each(|map| bench.apply(Command::apply_map(&MapFile::plain(format!("map-{map}")))));
        assert_eq!(bench.cut_over().len(), 1);
        bench.core.log().bytes() - before
    };
    let third = grow_by(0..1);
    assert!(grow_by(1..1_000) > 999, "what an entry lists is counted");
    assert!(grow_by(1_000..1_001) <= third + 8, "only its numbers are longer");
}

#[test]
fn a_partition_that_has_missed_versions_gets_their_changes_in_one_entry() {
    let mut bench = Bench::new();
    bench.request(put(1, "a", "x"));
    for name in ["third", "fourth"] {
        bench.apply(Command::apply_map(&MapFile::plain(name)));
    }
    for name in ["third", "plain"] {
        bench.apply(Command::delete("map", name));
    }
    assert_eq!(bench.cut_over().len(), 1);
    let rows = |map| bench.core.reader().len(MapId(map));
    assert_eq!([1, 2, 3, 4].map(rows), [Err(NotServing::NoMap), Ok(0), Err(NotServing::NoMap), Ok(0)]);
}

#[test]
fn a_debt_follows_the_cut_over() {
    let mut bench = Bench::bound("mode = \"async\"");
    bench.request(card(1, "a", 1.0));
    bench.deploy(2);
    assert_eq!(bench.cut_over(), ["publish 4 [catalog 6]", "score 2 risk@2 a"]);
    assert_eq!(bench.scored(1, 0.1), NOTHING);
    assert_eq!(bench.scored(2, 0.2), ["publish 5 [scored a=1/-/-@3 unscored -> a=1/0.2/-@3 by 1:2]"]);
}

#[test]
fn a_debt_to_a_deleted_binding_is_cancelled_and_the_mark_goes() {
    let mut bench = Bench::bound("mode = \"async\"");
    bench.request(card(1, "a", 1.0));
    bench.apply(Command::delete("binding", "risk"));
    assert_eq!(
        bench.cut_over(),
        ["publish 4 [catalog 6]", "publish 5 [scored a=1/-/-@3 unscored -> a=1/-/-@3]"]
    );
    assert_eq!(bench.core.unscored(), 0);
}

//! Reads that many newer events have overtaken, against a plain list of all events.

use super::*;

const STEP_MS: i64 = 3_000;

/// An entity with one feature `f`, and events of different values that are [`STEP_MS`] apart.
fn busy(feature: &str, window_ms: i64, events: i64) -> Entity {
    let text = format!("{HEAD}features = [{{ name = 'f', {feature}, over = '{window_ms}ms' }}]");
    let mut entity = Entity::of(compile(&text).unwrap());
    for i in 0..events {
        entity.add(i * STEP_MS, Some(i as f64));
    }
    entity
}

/// The value of `f` at a time; none if it is missing. A lookup must be missed in just that case.
fn read(entity: &Entity, time: i64) -> Option<Option<f64>> {
    let Entity { plan, state, .. } = entity;
    let features = plan.features(WindowState(state), usize::MAX, Timestamp(time), None);
    let value = features.get(plan.schema.column("f").unwrap()).map(|value| value.as_f64());

    let looked_up = plan.features_in_time(WindowState(state), usize::MAX, Timestamp(time), None);
    assert_eq!(looked_up.is_some(), value.is_some(), "at {time}");
    value
}

#[test]
fn a_late_read_has_all_events_of_its_window_or_is_missing() {
    const EVENTS: i64 = 400;

    for aggregate in ["count", "sum", "stddev", "distinct", "first", "last", "slope"] {
        let entity = busy(&format!("agg = '{aggregate}', of = 'x'"), 168 * HOUR, EVENTS);
        for newer in 0..EVENTS - 1 {
            let time = (EVENTS - 1 - newer) * STEP_MS + 1;
            let expected = match aggregate {
                "slope" => Some(1_000.0 / STEP_MS as f64),
                _ => entity.expected(aggregate, -1, time, None),
            };
            match read(&entity, time) {
                Some(value) => assert!(is_close(value, expected), "{aggregate} behind {newer}: {value:?}"),
                None => assert!(newer > 256, "{aggregate} is missing behind {newer} events"),
            }
        }
    }
}

#[test]
fn a_window_that_is_shorter_than_a_tile_is_not_taken_for_empty() {
    for aggregate in ["count", "first", "last"] {
        let entity = busy(&format!("agg = '{aggregate}', of = 'x'"), 1_000, 600);
        for i in 0..600 {
            let Some(value) = read(&entity, i * STEP_MS) else { continue };
            // The old edge is rounded to a tile, so a count may include earlier events.
            let is_right = if aggregate == "count" { value >= Some(1.0) } else { value == Some(i as f64) };
            assert!(is_right, "{aggregate} of event {i}: {value:?}");
        }
    }
}

#[test]
fn a_few_values_are_not_estimated_from_the_sample_of_many_newer_ones() {
    let entity = busy("agg = 'distinct', of = 'x'", 24 * HOUR, 1_000);
    assert_eq!(read(&entity, 2 * STEP_MS), None);
    assert!((700.0..900.0).contains(&read(&entity, 799 * STEP_MS).unwrap().unwrap()));
}

#[test]
fn a_raised_keep_does_not_hide_that_last_values_were_dropped() {
    let mut entity = Entity::new(&["last"], &[24]);
    for i in 0..300 {
        entity.add(i * STEP_MS, Some(i as f64));
    }

    entity.plan = Entity::plan(&["last"], &[24], "lateness = '1h'\nkeep = 1000");
    entity.add(1, Some(-1.0));
    assert_eq!(entity.read(20 * STEP_MS, None)("last", 24), None);
    assert_eq!(entity.read(50 * STEP_MS, None)("last", 24), Some(50.0));
}

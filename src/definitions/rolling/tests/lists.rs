//! Sequences that are lists against a plain list of all events.

use super::*;

const N: usize = 3;
/// Neither an `f32` nor an `f64` holds the ids from here on.
const FIRST_ID: i64 = (1 << 60) + 1;

fn entity(features: &str) -> Result<Entity> {
    compile(&format!("{HEAD}features = [{features}]")).map(Entity::of)
}

/// The text of an event, which may be empty.
fn text(x: i64) -> String {
    "é".repeat(x as usize)
}

/// The elements of a list at a time, as texts; none if it is missing.
fn read(entity: &Entity, name: &str, time: i64) -> Option<Vec<String>> {
    let Entity { plan, state, .. } = entity;
    let features = plan.features(WindowState(state), usize::MAX, Timestamp(time), None);
    let Scalar::List(list) = features.get(plan.schema.column(name).unwrap())? else { panic!("{name}") };
    Some(list.integers().map(|id| id.to_string()).chain(list.texts().map(str::to_owned)).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Times are quarters of an hour, so that many are equal, too late, or lie on an edge.
    #[test]
    fn a_list_has_the_exact_values_of_the_newest_events(
        events in prop::collection::vec((-6..6i64, prop::option::weighted(0.8, 0..4i64)), 1..50),
    ) {
        let sequence = format!("agg = 'sequence', n = {N}, over = '2h'");
        let id = format!("of = 'cast(x AS bigint) + {FIRST_ID}'");
        let word = "of = \"substr('ééé', 1, cast(x AS bigint))\"";
        let mut entity = entity(&format!(
            "{{ name = 'ids', {sequence}, {id} }}, {{ name = 'padded_ids', {sequence}, {id}, pad = -1 }},
             {{ name = 'words', {sequence}, {word} }}, {{ name = 'padded_words', {sequence}, {word}, pad = '?' }}"
        ))
        .unwrap();

        // By time, then in the order of admission.
        let mut all = vec![(0, None)];
        entity.add(0, None);
        for (step, x) in events {
            let time = all[all.len() - 1].0 + step * HOUR / 4;
            let within = all.iter().filter(|(at, _)| (0..2 * HOUR).contains(&(time - at)));
            let places = Vec::from_iter([None; N].into_iter().chain(within.map(|event| event.1)));
            let expected = |show: fn(i64) -> String, pad: Option<&str>| {
                let newest = places[places.len() - N..].iter();
                (step >= -4).then(|| newest.filter_map(|x| x.map(show).or(pad.map(str::to_owned))).collect())
            };

            let show_id = |x: i64| (FIRST_ID + x).to_string();
            prop_assert_eq!(read(&entity, "ids", time), expected(show_id, None));
            prop_assert_eq!(read(&entity, "padded_ids", time), expected(show_id, Some("-1")));
            prop_assert_eq!(read(&entity, "words", time), expected(text, None));
            prop_assert_eq!(read(&entity, "padded_words", time), expected(text, Some("?")));

            entity.add(time, x.map(|x| x as f64));
            all.insert(all.partition_point(|event| event.0 <= time), (time, x));
        }
    }
}

#[test]
fn a_vector_rejects_an_integer_that_it_would_round() {
    let event = |of: &str, x: f64| {
        let feature = format!("{{ name = 'f', agg = 'sequence', of = ['x', '{of}'], n = 2, over = '1h' }}");
        let entity = entity(&feature).unwrap();
        entity.with_row(Some(x), |row| entity.plan.event(row, Timestamp(0), false, &mut drop))
    };

    assert!(event("cast(x AS bigint)", 16_777_216.0).is_ok());
    assert!(event("x", 16_777_217.0).is_ok());
    let error = event("cast(x AS bigint)", 16_777_217.0).unwrap_err();
    assert!(error.message.contains("an integer beyond 2^24"), "{error}");
}

#[test]
fn padding_has_the_type_of_the_elements() {
    for (arguments, message) in [
        ("of = 'card', pad = 0", "`pad` is no element of a list<str>"),
        ("of = 'length(card)', pad = 0.5", "`pad` is no element of a list<i64>"),
        ("of = 'length(card)', pad = 9007199254740993", "`pad` is no element of a list<i64>"),
        ("of = 'x', pad = ''", "`pad` is no element of a vector<f32,2>"),
    ] {
        let feature = format!("{{ name = 'f', agg = 'sequence', {arguments}, n = 2, over = '1h' }}");
        let error = entity(&feature).err().unwrap().to_string();
        assert!(error.contains(message), "{arguments}: {error}");
    }
}

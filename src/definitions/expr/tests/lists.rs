//! Lists, in the interpreter and in programs. The expected values are those of DuckDB 2.0.

use embergrid_base::row::{ListKind, Parameter, Parameters, to_json, to_row};
use serde_json::json;

use super::*;
use crate::expr::{Update, bind};

fn schema() -> Schema {
    let columns = [
        ("id", Kind::I64),
        ("absent", Kind::I64),
        ("tag", Kind::Str),
        ("seen", Kind::List(ListKind::I64)),
        ("empty", Kind::List(ListKind::I64)),
        ("gone", Kind::List(ListKind::I64)),
        ("tags", Kind::List(ListKind::Str)),
        ("v", Kind::Vector(2)),
    ];
    Schema::new(SchemaId(1), columns.map(|(name, kind)| Column::new(name, kind).nullable()).into()).unwrap()
}

/// The first two elements of `seen` are one number as `f32`.
fn row(schema: &Schema) -> Vec<u8> {
    let row = json!({
        "id": 108_775_015,
        "tag": "é",
        "seen": [108_775_016, 108_775_015, -3],
        "empty": [],
        "tags": ["a", "", "é"],
    });
    to_row(schema, &row).unwrap()
}

/// The value as JSON, or the rejection.
fn value_with(text: &str, parameters: &Parameters) -> String {
    let schema = schema();
    let bytes = row(&schema);
    let expr = match Expr::parse(text, &Scope::feature(&schema, None).with_parameters(parameters)) {
        Ok(expr) => expr,
        Err(error) => return error.to_string(),
    };
    programs::check_row(&schema, &bytes, &expr);

    let steps = StepBudget::for_row();
    let row_input = RowInput::row(RowRef::new(&schema, &bytes).unwrap(), KeyRef::I64(1), &steps);
    serde_json::to_string(&expr.eval(&row_input).unwrap().scalar()).unwrap()
}

fn value(text: &str) -> String {
    value_with(text, &Parameters::new())
}

#[test]
fn lists_are_searched_indexed_counted_and_compared() {
    for (text, expected) in [
        ("id IN seen AND id + 2 NOT IN seen AND id IN (seen)", "true"),
        ("tag IN tags AND '' IN tags AND 'b' NOT IN tags", "true"),
        ("id IN gone", "null"),
        ("id NOT IN gone", "null"),
        ("id NOT IN coalesce(gone, [])", "true"),
        ("absent NOT IN seen", "null"),
        ("absent IN empty", "false"),
        ("absent NOT IN empty", "true"),
        ("absent NOT IN []", "true"),
        ("id IN [108775016] OR tag IN ['a', 'b']", "false"),
        ("1.5 IN [0.5, 1.5] AND tag IN [tag] AND id IN [absent, id]", "true"),
        ("id IN [1, NULL]", "null"),
        ("seen[2]", "108775015"),
        ("seen[-1]", "-3"),
        ("tags[3] || tags[-3]", "\"éa\""),
        ("coalesce(seen[0], seen[4], seen[-4], seen[absent], gone[1], seen[-9223372036854775808])", "null"),
        ("100 * len(seen) + 10 * length(tags) + len(empty)", "330"),
        ("len(gone)", "null"),
        ("seen = seen AND seen <> empty AND tags = ['a', '', 'é'] AND tags <> [] AND empty = []", "true"),
        ("seen = gone", "null"),
        ("seen IS DISTINCT FROM gone AND gone IS NULL AND empty IS NOT NULL", "true"),
        ("empty < seen AND seen < [108775016, 108775016] AND [-1] < [1] AND tags < ['a', 'a']", "true"),
        ("list_contains(seen, id) AND list_contains(tags, '') AND NOT list_contains([], tag)", "true"),
        ("coalesce(list_contains(gone, id), list_contains(seen, absent), list_contains(NULL, id))", "null"),
        ("list_has_any(tags, ['x', 'é']) AND list_has_any([-3], seen)", "true"),
        ("list_has_any(seen, [108775017]) OR list_has_any([], tags) OR list_has_any(seen, empty)", "false"),
        ("coalesce(list_has_any(empty, gone), list_has_any(NULL, tags))", "null"),
        ("list_intersect(seen, [-3, 7, -3, 108775016])", "[108775016,-3]"),
        ("list_intersect(['é', 'b', 'a', 'é'], tags)", r#"["é","a"]"#),
        ("len(list_intersect(tags, []))", "0"),
        ("list_intersect(gone, seen)", "null"),
        ("CASE WHEN id < 0 THEN [] ELSE tags END", r#"["a","","é"]"#),
        ("[9007199254740993, -1]", "[9007199254740993,-1]"),
        ("coalesce(v, [1, 2])", "[1.0,2.0]"),
    ] {
        assert_eq!(value(text), expected, "{text}");
    }
}

#[test]
fn other_uses_are_rejected() {
    for (text, expected) in [
        ("tag IN seen", "a list<i64> holds no text at column 1"),
        ("id * 1e0 IN seen", "a list<i64> holds no float"),
        ("id IN v", "integer cannot be compared with vector"),
        ("'a' IN tag", "IN takes a list, not a text at column 8"),
        ("tags IN (tags)", "not a list at column 1 (write `list_has_any(a, b)`"),
        ("tags NOT IN ('a', 'b')", "list_has_any"),
        ("tags && tags", "list_has_any"),
        ("list_contains(seen, tag)", "a list<i64> holds no text"),
        ("list_contains(tag, tags)", "takes a list, not text"),
        ("list_has_any(seen, tags)", "two lists of one type, not list<i64> and list<str>"),
        ("list_intersect([1, 2], v)", "not list<i64> and vector"),
        ("list_intersect(seen)", "takes two lists"),
        ("list_sort(seen)", "the functions of lists are"),
        ("unnest(seen)", "the functions of lists are"),
        ("array_length(seen)", "write `len(list)`"),
        ("seen = tags", "list<i64> cannot be compared with list<str>"),
        ("seen + 1", "list<i64>"),
        ("seen || tag", "join text, not list<i64>"),
        ("CAST(seen AS TEXT)", "list<i64> cannot be cast"),
        ("dot(seen, seen)", "two vectors (declare the column as `vector<f32,N>`), not list<i64> and"),
        ("seen[tag]", "not list<i64> and text"),
        ("[tag]", "a vector holds numbers, not text"),
    ] {
        assert!(value(text).contains(expected), "{text}: {}", value(text));
    }
}

#[test]
fn a_parameter_is_a_list_also_if_it_is_empty_or_null() {
    let many = Vec::from_iter((0..500).map(|at| 108_775_015 + 2 * at));
    let parameters = Parameters::from_iter([
        ("ids", many.into()),
        ("no_tags", Parameter::EmptyList(ListKind::Str)),
        ("unknown", Parameter::NullOf(Kind::List(ListKind::I64))),
    ]);

    for (text, expected) in [
        ("id IN :ids AND id IN (:ids) AND id + 1 NOT IN coalesce(:ids, [])", "true"),
        (":ids[1] = id AND len(:ids) = 500", "true"),
        ("tag NOT IN (:no_tags)", "true"),
        ("len(list_intersect(seen, :ids))", "1"),
        ("list_has_any(tags, :no_tags)", "false"),
        // DuckDB gives an empty list if only the second one is null.
        ("list_intersect(seen, :unknown)", "null"),
        (":no_tags[1] = tag", "null"),
        ("id NOT IN (:unknown)", "null"),
        ("id NOT IN coalesce(:unknown, [])", "true"),
    ] {
        assert_eq!(value_with(text, &parameters), expected, "{text}");
    }

    // Sorted constants take fewer steps than there are elements.
    let schema = schema();
    let bytes = row(&schema);
    let scope = Scope::feature(&schema, None).with_parameters(&parameters);
    let steps = StepBudget::new(100);
    let row_input = RowInput::row(RowRef::new(&schema, &bytes).unwrap(), KeyRef::I64(1), &steps);
    let unseen = Predicate::parse("id NOT IN coalesce(:ids, [])", &scope).unwrap();
    assert_eq!(unseen.matches(&row_input), Ok(false));

    // An intersection pays for all elements, even if the first ones match.
    let overlaps = Predicate::parse("list_has_any(seen, :ids)", &scope).unwrap();
    assert!(overlaps.matches(&row_input).is_err() && steps.is_exhausted());
}

#[test]
fn an_update_sets_lists_from_literals_columns_and_parameters() {
    let schema = schema();
    let parameters = Parameters::from_iter([
        ("ids", Parameter::from([i64::MIN, 108_775_015])),
        ("pair", [1, 2].into()),
        ("tags", ["O'Hara"].into()),
    ]);
    let updated = |text: &str| {
        let update = Update::parse(&bind(text, &parameters)?, &Scope::feature(&schema, None))?;
        let bytes = update.apply(RowRef::new(&schema, &row(&schema))?, KeyRef::I64(1))?;
        RowRef::new(&schema, &bytes).map(to_json)
    };

    let after = updated("SET seen = :ids, gone = seen, tags = :tags, v = :pair WHERE id IN :ids").unwrap();
    assert_eq!(after["seen"], json!([i64::MIN, 108_775_015]));
    assert_eq!(after["gone"], json!([108_775_016, 108_775_015, -3]));
    assert_eq!([&after["tags"], &after["v"]], [&json!(["O'Hara"]), &json!([1.0, 2.0])]);
    assert_eq!(updated("SET tags = []").unwrap()["tags"], json!([]));

    let rejection = updated("SET seen = [0.5]").unwrap_err();
    assert_eq!(rejection.message, "the column `seen` is list<i64>, not vector<f32,1> at column 5");
}

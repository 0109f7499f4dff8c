//! Queries over rows in memory. `python/tests/test_sql_duckdb.py` compares generated ones with DuckDB.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::map::MapSpec;
use embergrid_base::row::{Builder, Column, Kind, Parameter, Parameters, Scalar, VectorRef, tuple};
use embergrid_catalog::{Map, MapKind};
use embergrid_definitions::expr::{ParsedSelect, Staged, Statement, StepBudget};
use embergrid_types::{Class, Epoch, Error, JoinId, Key, KeyRef, MapId, PartitionId, Result, SchemaId};
use proptest::prelude::*;

use super::*;
use crate::{
    filter::BatchFilter,
    store::{Record, TableReader, Writer},
};

const MAP: MapId = MapId(1);

/// The map `m`, with these settings of its key.
fn map(key: &str) -> Map {
    let text = format!(
        "format = 1\nmap = 'm'\nkey = {{ name = 'id', type = 'i64'{key} }}\ncolumns = [{{ name = 'card', type = 'str' }},
         {{ name = 'x', type = 'f32', nullable = true }}, {{ name = 'n', type = 'i64' }},
         {{ name = 'v', type = 'vector<f32,2>', nullable = true }}]"
    );
    let file = MapSpec::parse_file("test", &text).unwrap();
    Map {
        id: MAP,
        name: file.map,
        key_name: file.key_name,
        key_kind: file.key_kind,
        has_affinity_index: file.has_affinity_index,
        kind: MapKind::Feature(file.schema.unwrap().into()),
        when_full: file.when_full,
        rolling: None,
        enrichment: file.enrichment,
        expiry: file.expiry,
        events: false,
        archive: None,
        had_expiry: false,
        max_memory: None,
        requires_approval: false,
        erasures: 0,
        erased_at: None,
        copy_of: None,
        freeze: None,
        latest_of: None,
    }
}

fn rows(map: &Map) -> Vec<Record> {
    let rows = [
        ("a", Some(0.1), i64::MAX),
        ("a", Some(f32::NAN), i64::MAX),
        ("a\0", None, -i64::MAX),
        ("b", Some(0.0), -i64::MAX),
        ("b", Some(-0.0), 3),
        ("", Some(-2.0), 3),
    ];
    let record = |((card, x, n), id): ((&str, Option<f32>, i64), i64)| {
        let mut row = Builder::new(map.schema().unwrap());
        let values = [Scalar::Str(card), x.map_or(Scalar::Null, Scalar::F32), Scalar::I64(n)];
        values.into_iter().enumerate().for_each(|(at, value)| row.set(at, value).unwrap());
        Record::of(Key::from(id).packed(), &row.finish().unwrap())
    };
    rows.into_iter().zip(1..).map(record).collect()
}

fn parse(text: &str) -> Result<Arc<ParsedSelect>> {
    match Statement::parse(text)? {
        Statement::Select(parsed) => Ok(parsed),
        _ => Err(Error::invalid("it is no SELECT")),
    }
}

fn plan(map: &Map, text: &str) -> Result<Plan> {
    compile(map, &*parse(text)?)
}

fn compile(map: &Map, parsed: &ParsedSelect) -> Result<Plan> {
    let model = |_: &str| Err(Error::invalid("there are no models"));
    let context =
        Context { map: parsed.map.as_ref().map(|_| map), bindings: &[], joined: &[], model: &model };
    let ids = Parameter::from(Vec::from_iter(5..50));
    let parameters =
        Parameters::from_iter([("two", 2.into()), ("ids", ids), ("none", Parameter::List(Vec::new()))]);
    match Plan::compile(
        parsed,
        &context,
        &Arguments { began_under: Some(SchemaId(0)), parameters, ..Arguments::default() },
    )? {
        Staged::Ready(plan) => Ok(plan),
        Staged::Needs(..) => unreachable!("there are no models"),
    }
}

fn shown(batches: Vec<Batch>, width: usize) -> String {
    let bytes: Vec<u8> = batches.into_iter().flat_map(Batch::into_values).collect();
    let values: Vec<String> = tuple::values(&bytes).unwrap().iter().map(ToString::to_string).collect();
    values.chunks(width).map(|row| row.join(" ")).collect::<Vec<_>>().join("; ").replace('"', "'")
}

fn run(text: &str, page_rows: usize) -> Result<String> {
    let map = map("");
    run_on(&map, &rows(&map), text, page_rows)
}

/// Runs a query on rows that arrive in this order.
fn run_on(map: &Map, rows: &[Record], text: &str, page_rows: usize) -> Result<String> {
    let parsed = parse(text)?;
    let mut rows = rows.to_vec();
    if let Some(subquery) = &parsed.subquery {
        let plan = compile(map, subquery)?;
        let mut keys = Vec::new();
        for batch in merge(&plan, partials(&plan, &rows, page_rows)?)? {
            keys.extend(batch.keys()?);
        }
        rows.retain(|row| keys.contains(&key_of(row)));
    }

    let plan = compile(map, &parsed)?;
    merged(&plan, partials(&plan, &rows, page_rows)?)
}

fn partials(plan: &Plan, rows: &[Record], page_rows: usize) -> Result<Vec<Partial>> {
    let mut partials = Vec::new();
    for page in rows.chunks(page_rows) {
        let mut partial = Partial::default();
        page.iter().try_for_each(|row| plan.add(&mut partial, row, &StepBudget::for_row()))?;
        partials.push(partial);
    }
    Ok(partials)
}

fn merged(plan: &Plan, partials: Vec<Partial>) -> Result<String> {
    Ok(shown(merge(plan, partials)?, plan.select().outputs.len()))
}

fn merge(plan: &Plan, partials: Vec<Partial>) -> Result<Vec<Batch>> {
    let mut merger = Merger::new(plan.clone().into());
    let mut batches = Vec::new();
    for partial in partials {
        batches.push(merger.merge(partial)?);
    }
    while !merger.is_empty() {
        batches.push(merger.drain(1)?);
    }
    assert_eq!(merger.bytes(), 0);
    Ok(batches)
}

/// Asserts that pages of one row each give `expected`, although the rows arrive in another order for each.
fn assert_pages(map: &Map, mut rows: Vec<Record>, text: &str, expected: &str) {
    for page_rows in [1, 2, 6] {
        let mut shown = Vec::new();
        for offset in 0..expected.split("; ").count() {
            rows.rotate_left(1);
            shown.push(run_on(map, &rows, &format!("{text} LIMIT 1 OFFSET {offset}"), page_rows).unwrap());
        }
        assert_eq!(shown.join("; "), expected, "{text}");
        rows.reverse();
    }
}

#[test]
fn the_key_or_the_values_of_the_group_break_ties() {
    let map = map("");
    for (text, expected) in [
        ("SELECT id FROM m ORDER BY n", "3; 4; 5; 6; 1; 2"),
        ("SELECT id FROM m ORDER BY n DESC", "1; 2; 5; 6; 3; 4"),
        ("SELECT id FROM m ORDER BY x", "6; 4; 5; 1; 2; 3"),
        ("SELECT id FROM m ORDER BY dot(v, v)", "1; 2; 3; 4; 5; 6"),
        ("SELECT 3 - id AS g FROM m GROUP BY g ORDER BY count(*) DESC", "-3; -2; -1; 0; 1; 2"),
        (
            "SELECT DISTINCT n > 0 AS p, 3 - id FROM m ORDER BY p",
            "false -1; false 0; true -3; true -2; true 1; true 2",
        ),
        ("SELECT DISTINCT count(*) AS c, n > 0 FROM m GROUP BY n ORDER BY c", "2 false; 2 true"),
    ] {
        assert_pages(&map, rows(&map), text, expected);
    }
}

#[test]
fn the_affinity_breaks_ties_between_equal_keys() {
    let map = map(", affinity = 'card'");
    let record = |(id, card): (i64, &str)| {
        let mut row = Builder::new(map.schema().unwrap());
        row.set(0, Scalar::Str(card)).unwrap();
        row.set(2, Scalar::I64(0)).unwrap();
        let key = Key::new(KeyRef::I64(id), Some(card.as_bytes())).unwrap();
        Record::of(key.packed(), &row.finish().unwrap())
    };
    let rows = [(2, "a"), (1, "b"), (-1, "c"), (1, "aa")].map(record).into();
    assert_pages(&map, rows, "SELECT id, card FROM m ORDER BY n", "-1 'c'; 1 'aa'; 1 'b'; 2 'a'");
}

#[test]
fn results_do_not_depend_on_the_pages() {
    for (text, expected) in [
        ("select * from m where id = 6;", "6 '' -2 3 null"),
        ("SELECT x FROM m LIMIT 3", "0.1; NaN; null"),
        ("SELECT id FROM m ORDER BY x, id", "6; 4; 5; 1; 2; 3"),
        ("SELECT id FROM m ORDER BY x DESC NULLS FIRST, 1 DESC LIMIT 3", "3; 2; 1"),
        ("SELECT id FROM m ORDER BY card DESC, id", "4; 5; 3; 1; 2; 6"),
        ("SELECT -id AS id FROM m ORDER BY id LIMIT 1", "-6"),
        (
            "SELECT count(*), count(x), count(DISTINCT x), min(card), max(x), sum(n), avg(n) FROM m",
            "6 4 3 '' 0.1 6 1",
        ),
        ("SELECT count(*), sum(n), min(x), approx_quantile(x, 1) FROM m WHERE id > 9", "0 null null null"),
        ("SELECT count(*) FROM m WHERE id > 9 GROUP BY card", ""),
        ("SELECT count(*) FROM m LIMIT 0", ""),
        ("SELECT approx_quantile(id, 0.5), sum(1 / 0.0) FROM m", "3 inf"),
        ("SELECT sum(CASE id WHEN 1 THEN 1e30 WHEN 6 THEN -1e30 ELSE 1 END) FROM m", "4"),
        ("SELECT x, count(*) FROM m GROUP BY x ORDER BY x", "-2 1; 0 2; 0.1 1; null 2"),
        ("SELECT (__key % 2) + 1, sum(id) s FROM m GROUP BY \"id\"%2 HAVING s > 9", "1 12"),
        ("SELECT sum(id) / count(*), sum(id * 0.1) FROM m WHERE id IN (1, 2)", "1.5 0.3"),
        ("SELECT id / 4 AS q FROM m GROUP BY q ORDER BY max(id) DESC", "1; 0"),
        ("SELECT card FROM m GROUP BY 1 HAVING max(x) = 0.1", "'a'"),
        ("SELECT DISTINCT length(card) FROM m ORDER BY 1", "0; 1; 2"),
        ("SELECT ALL p.id, p.* FROM m AS p WHERE p.id = 6", "6 6 '' -2 3 null"),
        ("SELECT m.n count FROM m WHERE m.id IN (:ids) GROUP BY m.n ORDER BY count", "3"),
        ("SELECT id FROM m p ORDER BY p.id LIMIT :two OFFSET :two + 1", "4; 5"),
        ("SELECT id FROM m OFFSET 1 LIMIT 3", "2; 3; 4"),
        ("SELECT id FROM m FETCH FIRST ROW ONLY", "1"),
        ("SELECT id FROM m LIMIT ALL OFFSET 5", "6"),
        ("SELECT id FROM m ORDER BY id DESC OFFSET 4 ROWS FETCH FIRST 1 ROW ONLY", "2"),
        ("SELECT id FROM m ORDER BY id LIMIT 9223372036854775807 OFFSET 9223372036854775807", ""),
        ("SELECT DISTINCT count(*) FROM m", "6"),
        ("SELECT DISTINCT count(*) AS c FROM m GROUP BY card ORDER BY c DESC", "2; 1"),
        ("SELECT DISTINCT count(*) FROM m GROUP BY card LIMIT 1 OFFSET 1", "2"),
        ("SELECT length(card), 7, count(*) FROM m GROUP BY ALL ORDER BY 1", "0 7 1; 1 7 4; 2 7 1"),
        ("SELECT n > 0, id FROM m ORDER BY ALL DESC LIMIT 2", "true 6; true 5"),
        ("SELECT id FROM m WHERE id IN (:none)", ""),
        ("SELECT id FROM m WHERE id <> 1 AND 1 / (id - 1) = 1", "2"),
    ] {
        for page_rows in [1, 2, 6] {
            assert_eq!(run(text, page_rows).as_deref(), Ok(expected), "{text}");
        }
    }
}

#[test]
fn aggregates_do_not_depend_on_the_pages() {
    for (list, expected) in [
        ("count(*) FILTER (WHERE x >= 0), sum(6 / (id - 2)) FILTER (WHERE id > 2), count(ALL x)", "3 12 4"),
        (
            "sum(DISTINCT id / 2), avg(DISTINCT id / 2), max(DISTINCT id), median(DISTINCT id / 2)",
            "6 1.5 6 1.5",
        ),
        (
            "count_if(x < 0), bool_and(x < 0), bool_or(x < 0), any_value(x) FILTER (WHERE id = 6)",
            "1 false true -2",
        ),
        (
            "round(variance(id), 9), round(stddev_pop(id / 4), 9), stddev(id) FILTER (WHERE id = 1)",
            "3.5 0.5 null",
        ),
        (
            "median(id), median(x), quantile_cont(id, 0.25), quantile_disc(x, 0), quantile_disc(x, 1)",
            "3.5 0 2.25 -2 0.1",
        ),
        (
            "percentile_disc(0.5) WITHIN GROUP (ORDER BY id DESC), percentile_cont(0.25) WITHIN GROUP (ORDER BY id DESC)",
            "4 4.75",
        ),
        ("median(DATE '2025-01-01' + id)", "2025-01-04T12:00:00Z"),
        (
            "arg_max(card, x), arg_min(id, x), max_by(x, -abs(id - 2)), arg_max(id, x) FILTER (WHERE id = 3)",
            "'a' 6 0.1 null",
        ),
        (
            "string_agg(id, '-' ORDER BY x DESC NULLS FIRST, id), string_agg(id) FILTER (WHERE id > 9)",
            "'2-3-1-4-5-6' null",
        ),
        ("string_agg(DISTINCT card, ', ' ORDER BY card DESC) FILTER (WHERE id <> 3)", "'b, a, '"),
        (
            "sum(NULL), avg(NULL), count(NULL), median(NULL), count(*) FILTER (WHERE x = NULL)",
            "null null 0 null 0",
        ),
        ("sum(id::INT) / 2, sum(id) / 2, sum(CASE WHEN id > 3 THEN 1 END) / count(*)", "10 10.5 0.5"),
    ] {
        for page_rows in [1, 2, 6] {
            assert_eq!(run(&format!("SELECT {list} FROM m"), page_rows).as_deref(), Ok(expected), "{list}");
        }
    }
}

#[test]
fn unsupported_sql_is_rejected() {
    for (text, expected) in [
        ("", "expected SELECT, found the end"),
        ("DELETE FROM m", "expected SELECT, found `DELETE` at column 1"),
        ("CREATE TABLE t (id bigint)", "a table is called a map here"),
        ("DROP TABLE m", "`embergrid map drop`"),
        ("alter table m add column y int", "`embergrid apply`"),
        ("SELECT id, FROM m", "expected an expression, found `FROM`"),
        ("SELECT * FROM m a LEFT JOIN o b ON a.id = b.id", "joins of maps are not supported at column 24"),
        (
            "SELECT * FROM m LEFT JOIN windows('o.x') ON x = id",
            "a join of windows has no condition at column 42",
        ),
        ("SELECT * FROM m INNER JOIN windows('o.x') w USING (x)", "the entity that is its key"),
        ("SELECT * FROM m, o", "grid.duckdb()"),
        ("SELECT * FROM m WHERE id IN (SELECT id FROM m)", "subqueries"),
        ("SELECT id FROM m UNION SELECT id FROM m", "unions"),
        ("SELECT id FROM my-map", "double quotes"),
        ("SELECT id FROM m; SELECT id FROM m", "expected the end"),
        ("SELECT id FROM m OFFSET id", "OFFSET takes a number of rows"),
        ("SELECT m.id FROM m p", "there is no `m.id` at column 8"),
        ("SELECT o.* FROM m", "there is no `o.*`"),
        ("SELECT id", "the statement has no FROM"),
        ("SELECT *", "needs a FROM"),
        ("SELECT x ISNULL FROM m", "found `ISNULL`"),
        ("SELECT __model.b FROM m", "no binding `b`"),
        ("SELECT id FROM m LIMIT -1", "a number of rows"),
        ("SELECT DISTINCT ON (card) id FROM m", "arg_max"),
        ("SELECT DISTINCT card FROM m GROUP BY card ORDER BY sum(id)", "cannot be sorted"),
        ("SELECT abs(x) FILTER (WHERE x > 0) FROM m", "not supported"),
        ("SELECT count(*) FILTER (WHERE max(x) > 0) FROM m", "aggregate functions"),
        ("SELECT sum(x) OVER () FROM m", "grid.duckdb()"),
        ("SELECT sum(x) IGNORE NULLS FROM m", "not supported"),
        ("SELECT sum(x ORDER BY id) FROM m", "no ORDER BY"),
        ("SELECT string_agg(DISTINCT card, ',' ORDER BY id) FROM m", "no order other than"),
        ("SELECT string_agg(card, card) FROM m", "a constant string"),
        ("SELECT percentile_cont(0.5) FROM m", "WITHIN GROUP"),
        ("SELECT median(card) FROM m", "numbers or times"),
        ("SELECT arg_max(id, v) FROM m", "no vector"),
        (
            &format!("SELECT string_agg(replace('{0}', 'a', '{0}'), '') FROM m", "a".repeat(500)),
            "longer than a row",
        ),
        ("SELECT sum() FROM m", "one number"),
        ("SELECT summ(x) FROM m", "did you mean `sum`"),
        ("SELECT count_distinct(x) FROM m", "count(DISTINCT x)"),
        ("SELECT COUNT_IF(x) FROM m", "one condition"),
        ("SELECT approx_quantile(x, 50) FROM m", "from 0 to 1"),
        ("SELECT date_trunc('day', n) FROM m", "a unit in quotes and a timestamp"),
        ("SELECT max(count(*)) FROM m", "aggregate functions are not supported at column 12"),
        ("SELECT id FROM m WHERE count(*) > 1", "aggregate functions"),
        ("SELECT count(*) FROM m GROUP BY 1", "aggregate functions"),
        ("SELECT card FROM m GROUP BY ROLLUP(card)", "no function"),
        ("SELECT x + 1 FROM m GROUP BY card", "in `x + 1` the column `x` is neither"),
        ("SELECT id FROM m ORDER BY 2", "from 1 to 1"),
        ("SELECT id FROM m ORDER BY -1", "from 1 to 1"),
        ("SELECT DISTINCT card FROM m ORDER BY x", "cannot be sorted by `x`"),
        ("SELECT n / 1_000 FROM m", "the number at column 12 is malformed"),
        ("SELECT 5k FROM m", "malformed"),
        ("SELECT 5L FROM m", "malformed"),
        ("SELECT 1e FROM m", "malformed"),
        ("SELECT 0x10 FROM m", "malformed"),
        ("SELECT id FROM m ORDER BY 'id'", "without single quotes"),
        ("SELECT id FROM m ORDER BY v", "vector"),
        ("SELECT id AS a, x AS a FROM m ORDER BY a", "two columns `a`"),
        (
            "SELECT id FROM m WHERE 1 / (id - 2) = 1",
            "row 2: in `1 / (id - 2) = 1` an integer is divided by zero",
        ),
        ("SELECT id FROM m GROUP BY id HAVING 1 / (id - 2) = 1", "divided by zero"),
        ("SELECT 1 / (id - 2) FROM m", "row 2: in `1 / (id - 2)` an integer is divided by zero"),
        ("SELECT sum(n) FROM m GROUP BY card", "in `sum(n)` a sum of integers overflows"),
        (&format!("SELECT id FROM m ORDER BY 1{}", ",1".repeat(64)), "more than 64 times"),
        (&format!("SELECT {}x{} FROM m", "max(".repeat(500), ")".repeat(500)), "nests deeper"),
    ] {
        let error = run(text, 6).expect_err(text);
        assert!(error.class == Class::Invalid && error.to_string().contains(expected), "{text}: {error}");
    }
}

#[test]
fn an_outer_statement_reads_the_rows_and_columns_of_its_subquery() {
    for (text, expected) in [
        ("SELECT * FROM (SELECT card, -id AS a FROM m ORDER BY a LIMIT :two)", "'' -6; 'b' -5"),
        (
            "SELECT s.id FROM (SELECT p.id FROM m p ORDER BY p.n LIMIT 3 OFFSET 1) AS s ORDER BY 1 DESC",
            "6; 5; 4",
        ),
        ("SELECT id FROM (SELECT id FROM m ORDER BY ALL DESC LIMIT 3) LIMIT 1 OFFSET 1", "5"),
        // The outer condition is applied after the inner limit.
        ("SELECT id FROM (SELECT * FROM m WHERE id > 1 ORDER BY id LIMIT 3) WHERE id % 2 = 0", "2; 4"),
        // A name means the map's column inside, and the subquery's outside.
        ("SELECT id, n FROM (SELECT n AS id, id AS n FROM m WHERE id > 4 LIMIT 9) WHERE n = 5", "3 5"),
        ("SELECT a + 1 AS id FROM (SELECT -id AS a FROM m LIMIT 3) ORDER BY id + a", "-2; -1; 0"),
        ("SELECT id, id_1 FROM (SELECT id, -id AS id FROM m LIMIT 1)", "1 -1"),
        (
            "SELECT big, sum(id) FROM (SELECT id, id > 2 AS big FROM m LIMIT 5) GROUP BY big ORDER BY 1",
            "false 3; true 12",
        ),
        ("SELECT DISTINCT card FROM (SELECT * FROM m ORDER BY id LIMIT 2)", "'a'"),
        ("SELECT count(*) FROM (SELECT id FROM m LIMIT 0)", "0"),
        ("SELECT a FROM (SELECT 6 / (id - 1) AS a FROM m ORDER BY id DESC LIMIT 2)", "1; 1"),
    ] {
        for page_rows in [1, 2, 6] {
            assert_eq!(run(text, page_rows).as_deref(), Ok(expected), "{text}");
        }
    }
}

#[test]
fn a_row_that_changes_between_the_phases_must_still_satisfy_the_subquery() {
    let map = map("");
    let outer = plan(&map, "SELECT id FROM (SELECT id FROM m WHERE n = 3 LIMIT 6) WHERE id < 6").unwrap();
    assert_eq!(merged(&outer, partials(&outer, &rows(&map), 6).unwrap()).as_deref(), Ok("5"));
}

#[test]
fn a_subquery_filters_and_sorts_in_batches() {
    let map = map("");
    let parsed = parse("SELECT id FROM (SELECT * FROM m ORDER BY l2_distance(v, [1, 2]) LIMIT 9)").unwrap();
    assert!(compile(&map, parsed.subquery.as_ref().unwrap()).unwrap().batch_values().is_some());
}

#[test]
fn unsupported_subqueries_are_rejected() {
    let long =
        format!("SELECT {} FROM (SELECT '{}' AS a FROM m LIMIT 1)", ["a"; 40].join(","), "a".repeat(8_000));
    for (text, expected) in [
        ("SELECT id FROM (SELECT id FROM m)", "needs a LIMIT"),
        ("SELECT id FROM (SELECT id FROM m LIMIT 10001)", "at most 10000 rows"),
        ("SELECT * FROM (SELECT count(*) FROM m LIMIT 1)", "cannot have aggregates"),
        ("SELECT * FROM (SELECT DISTINCT card FROM m LIMIT 1)", "cannot have aggregates"),
        ("SELECT * FROM (SELECT 1)", "expected FROM, found `)`"),
        ("SELECT * FROM (SELECT id FROM m LIMIT 1", "expected `)` after the subquery"),
        ("SELECT * FROM (SELECT * FROM (SELECT * FROM m LIMIT 2) LIMIT 1)", "not supported at column 31"),
        ("SELECT * FROM (SELECT id FROM m LIMIT 1) WHERE id IN (SELECT id FROM m)", "outside of FROM"),
        ("SELECT * FROM (SELECT id FROM m LIMIT 1), m", "joins"),
        ("SELECT id FROM (SELECT id, absent FROM m LIMIT 1)", "there is no column `absent`"),
        ("SELECT card FROM (SELECT id FROM m LIMIT 1)", "the subquery has no column `card` at column 8"),
        ("SELECT __key FROM (SELECT * FROM m LIMIT 1)", "the subquery has no column `__key`"),
        ("SELECT __model.b FROM (SELECT * FROM m LIMIT 1)", "the subquery has no column `__model.b`"),
        ("SELECT m.id FROM (SELECT id FROM m LIMIT 1)", "there is no `m.id`"),
        ("SELECT 1 FROM (SELECT s.id FROM m LIMIT 1) s", "there is no `s.id`"),
        ("SELECT a, count(*) FROM (SELECT x + 1 AS a FROM m LIMIT 1)", "`a` is neither grouped"),
        ("SELECT random() < 0.5 FROM m GROUP BY random() < 0.5", "give it a name with AS"),
        ("SELECT id FROM m LIMIT random()", "a number of rows"),
        (&long, "bytes of SQL"),
    ] {
        let error = run(text, 6).expect_err(text);
        assert!(error.class == Class::Invalid && error.to_string().contains(expected), "{text}: {error}");
    }
}

#[test]
fn random_numbers_are_uniform_and_differ_for_each_row_and_call() {
    let map = map("");
    let store = store_of(&map, 1, (0..2_000).map(|_| ("", None, 0, None)));
    let run = |text: &str| run_by_rows(&map, &store, text).unwrap();

    // Two independent uniform numbers fall into each cell of a 2 by 5 grid 200 times, give or take 13.
    let cells = "SELECT floor(2 * random()) AS a, floor(5 * random()) AS b, count(*) BETWEEN 150 AND 250 \
                 FROM m GROUP BY a, b ORDER BY a, b";
    let expected = Vec::from_iter((0..10).map(|cell| format!("{} {} true", cell / 5, cell % 5)));
    assert_eq!(run(cells), expected.join("; "));
    assert_eq!(run("SELECT count(DISTINCT random()), count_if(random() = random()) FROM m"), "2000 0");

    // An alias has one value for a row, in both phases.
    assert_eq!(run("SELECT random() < 0.5 AS heads FROM m ORDER BY heads DESC LIMIT 3"), "true; true; true");
    let lowest =
        "SELECT count_if(r = r), max(r) < 0.05 FROM (SELECT random() AS r FROM m ORDER BY r LIMIT 50)";
    assert_eq!(run(lowest), "50 true");
    assert_eq!(run("SELECT count(*) FROM (SELECT id FROM m WHERE random() < 0.5 LIMIT 50)"), "50");
}

#[test]
fn rows_with_one_key_and_different_affinities_draw_different_numbers() {
    let map = map(", affinity = 'card'");
    let record = |card: &str| {
        let mut row = Builder::new(map.schema().unwrap());
        row.set(0, Scalar::Str(card)).unwrap();
        row.set(2, Scalar::I64(0)).unwrap();
        Record::of(Key::new(KeyRef::I64(1), Some(card.as_bytes())).unwrap().packed(), &row.finish().unwrap())
    };
    let rows = ["a", "b", "c"].map(record);
    assert_eq!(run_on(&map, &rows, "SELECT count(DISTINCT random()) FROM m", 1).as_deref(), Ok("3"));
}

#[test]
fn a_select_without_a_map_has_one_row() {
    for (text, expected) in [
        ("SELECT 1, :two", "1 2"),
        ("SELECT DISTINCT count(*), sum(:two) ORDER BY 1", "1 2"),
        ("SELECT count(*) WHERE FALSE", "0"),
        ("SELECT 1 WHERE FALSE", ""),
        ("SELECT 1 OFFSET 1", ""),
        ("SELECT random() BETWEEN 0 AND 1, random() = random()", "true false"),
    ] {
        let plan = plan(&map(""), text).unwrap();
        let width = plan.select().outputs.len();
        assert_eq!(shown(vec![Merger::without_map(plan).unwrap()], width), expected, "{text}");
    }
}

#[test]
fn repeated_names_are_numbered() {
    let plan = plan(&map(""), "SELECT x, m.x, n AS x_1, x FROM m").unwrap();
    assert!(plan.select().outputs.iter().map(|(column, _)| &column.name).eq(["x", "x_2", "x_1", "x_3"]));
}

#[test]
fn a_column_that_is_added_during_a_query_does_not_change_it() {
    let before = map("");
    let schema = before.schema().unwrap();
    let columns = [&[Column::new("q", Kind::I64).nullable()], schema.columns()].concat();
    let schema = schema.evolve(SchemaId(1), columns, &[]).unwrap();
    let after = Map { kind: MapKind::Feature(schema.into()), ..before };
    assert_eq!(plan(&after, "SELECT * FROM m").unwrap().select().outputs.len(), 5);
    plan(&after, "SELECT n / 2 AS q FROM m GROUP BY q").unwrap();
}

#[test]
fn conditions_on_key_and_affinity_narrow_the_access() {
    let by_card = ", affinity = 'card'";
    let indexed = ", affinity = 'card', index = true";
    for (key, condition, expected) in [
        ("", "id = 1 + 1 AND x > 0", "'key lookup' '1 of"),
        ("", "id IN (:ids) AND id IN (1, NULL)", "'key lookup' '1 of"),
        ("", "id IN (:ids)", "'key lookup'"),
        (by_card, "card IN (:none)", "'scan' '0 of"),
        ("", "id = 1.0", "'scan' '271 of"),
        ("", "card = 'a'", "'scan' '271 of"),
        (by_card, "'a' = card", "'scan' '1 of"),
        (by_card, "id = 1", "'scan' '271 of"),
        (by_card, "card = 'a' AND id IN (1, 2)", "'key lookup' '1 of"),
        (", affinity = 'n'", "n = -7", "'scan' '1 of"),
        (indexed, "card IN ('a', 'b') OR card = 'a' AND x > 0", "'index lookup' '2 of"),
        (indexed, "card = 'a' OR x > 0", "'scan' '271 of"),
        (indexed, "NOT card = 'a' AND card NOT IN ('b')", "'scan' '271 of"),
    ] {
        let map = map(key);
        let plan = plan(&map, &format!("SELECT id FROM m WHERE {condition}")).unwrap();
        let steps = shown(vec![explain(&plan, None, Some(&map), 271).1], 2);
        assert!(steps.starts_with(expected), "{condition}: {steps}");
    }
}

fn store(seed: u64) -> Writer {
    let mut store = Writer::new(JoinId::NOBODY, Epoch(0), seed);
    store.create_indexed(&[MAP]);
    store.lease(u64::MAX);
    store
}

fn put(store: &mut Writer, key: &Key, value: u8) {
    store.put(MAP, store.hash(key.packed()), Record::of(key.packed(), &[value]));
}

fn cursor(store: &Writer, access: &Access, after: Option<&Key>) -> ScanCursor {
    let read = |table: &TableReader| match access.read(PartitionId(0), table, usize::MAX).unwrap() {
        Rows::Found(rows) => rows,
        Rows::All(_) => table.rows(),
    };
    ScanCursor::new(store.reader().read_table(MAP, read, || 0).unwrap(), after)
}

fn key_of(row: &Record) -> Key {
    Key::from_packed(row.key()).unwrap()
}

#[test]
fn a_scan_continues_at_another_replica_while_rows_come_and_go() {
    let mut replicas = [store(1), store(2)];
    let mut seen = Vec::new();
    replicas.iter_mut().for_each(|store| (0..200).for_each(|id| put(store, &Key::from(id), 0)));
    for page in 0..50 {
        let rows = cursor(&replicas[page % 2], &Access::Scan, seen.last());
        seen.extend(rows.take(7).map(|row| key_of(&row)));
        for store in &mut replicas {
            let last = seen.last().unwrap().packed();
            store.remove(MAP, store.hash(last), last);
            put(store, &Key::from(200 + page as i64), 0);
        }
    }
    assert_eq!(BTreeSet::from_iter(&seen).len(), seen.len());
    assert!((0..200).all(|id| seen.contains(&Key::from(id))));
}

#[test]
fn the_index_finds_each_row_of_a_large_entity_once() {
    let mut store = store(1);
    let entity = Key::of_entity(b"a").unwrap();
    (0..1_024).for_each(|id| put(&mut store, &Key::new(KeyRef::I64(id), entity.affinity()).unwrap(), 0));
    let access = Access::Entities([(PartitionId(0), [entity].into())].into());
    assert!(cursor(&store, &access, None).eq(cursor(&store, &Access::Scan, None)));
}

/// The values of the columns `card`, `x`, `n` and `v`.
type Values<'a> = (&'a str, Option<f32>, i64, Option<[f32; 2]>);

fn store_of<'a>(map: &Map, seed: u64, rows: impl IntoIterator<Item = Values<'a>>) -> Writer {
    let mut store = store(seed);
    for (id, (card, x, n, v)) in (0..).zip(rows) {
        let vector = v.map(|elements| elements.map(f32::to_le_bytes));
        let vector = vector.as_ref().map(|bytes| VectorRef::from_le_bytes(bytes.as_flattened()));

        let mut row = Builder::new(map.schema().unwrap());
        row.set(0, Scalar::Str(card)).unwrap();
        row.set(1, x.map_or(Scalar::Null, Scalar::F32)).unwrap();
        row.set(2, Scalar::I64(n)).unwrap();
        row.set(3, vector.map_or(Scalar::Null, Scalar::Vector)).unwrap();

        let key = Key::from(id);
        store.put(MAP, store.hash(key.packed()), Record::of(key.packed(), &row.finish().unwrap()));
    }
    store
}

/// Runs a query as a primary does in table order. Returns its result, and the number of rows that the
/// interpreter has got.
fn run_in_batches(map: &Map, store: &Writer, text: &str) -> Result<(String, usize)> {
    let plan = plan(map, text)?;
    let mut filter =
        BatchFilter::new(map.schema(), plan.select().filter.as_ref(), plan.batch_values().as_deref());
    let mut scan = store.reader().read_table(MAP, TableReader::scan, || 0).unwrap();

    let mut partial = Partial::default();
    let mut interpreted = 0;
    while !scan.is_finished() {
        let mut unsettled = Vec::new();
        filter.next_batch(&mut scan, &mut unsettled, &mut |batch| plan.add_batch(&mut partial, batch))?;
        unsettled.iter().try_for_each(|row| plan.add(&mut partial, row, &StepBudget::for_row()))?;
        interpreted += unsettled.len();
    }
    Ok((merged(&plan, vec![partial])?, interpreted))
}

/// Runs a query with the interpreter alone, in scan order.
fn run_by_rows(map: &Map, store: &Writer, text: &str) -> Result<String> {
    run_on(map, &Vec::from_iter(cursor(store, &Access::Scan, None)), text, usize::MAX)
}

#[test]
fn batches_leave_few_rows_to_the_interpreter() {
    let map = map("");
    let row = |id: i64| (["a", "b"][id as usize % 2], Some(id as f32), id % 10, Some([1.0, id as f32]));
    let store = store_of(&map, 1, (0..5_000).map(row));
    for (text, most) in [
        ("SELECT n, count(*), sum(x) FROM m GROUP BY n", 200),
        ("SELECT card, n, min(x), max(card), avg(id) FROM m WHERE x > 7 GROUP BY card, n", 200),
        ("SELECT count(*) FROM m WHERE card LIKE 'a%'", 64),
        ("SELECT id FROM m ORDER BY l2_distance(v, [1, 77]) LIMIT 10", 250),
        ("SELECT id FROM m ORDER BY card LIMIT 10", 250),
        ("SELECT median(x) FROM m WHERE n = 3", 500),
        ("SELECT * FROM m WHERE x = 17", 1),
        ("SELECT id FROM m ORDER BY random() LIMIT 10", 250),
        ("SELECT count(*), max(random()) FROM m WHERE random() < 0.5", 64),
    ] {
        let (result, interpreted) = run_in_batches(&map, &store, text).unwrap();
        assert_eq!(Ok(result), run_by_rows(&map, &store, text), "{text}");
        assert!(interpreted <= most, "{text}: {interpreted}");
    }
}

#[test]
fn rows_that_exceed_the_budget_of_a_batch_are_interpreted() {
    let map = map("");
    let text = "SELECT count(*) FROM m WHERE upper(card) LIKE '%A'";
    for (bytes, rows, expected) in [(1_000, 400, 1..100), (30_000, 20, 20..21)] {
        let card = "a".repeat(bytes);
        let store = store_of(&map, 1, (0..rows).map(|_| (&*card, None, 0, None)));
        let (result, interpreted) = run_in_batches(&map, &store, text).unwrap();
        assert_eq!(result, rows.to_string());
        assert!(expected.contains(&interpreted), "{bytes}: {interpreted}");
    }
}

fn values() -> impl Strategy<Value = Values<'static>> {
    let float = || prop::sample::select(&[0.0, -0.0, 0.5, 2.0, -7.25, f32::INFINITY, f32::NAN]);
    let card = prop::sample::select(&["", "a", "a\0", "b", "four", "7"]);
    let n = prop_oneof![200 => -2..5_i64, 1 => Just(i64::MAX), 1 => Just(i64::MIN)];
    let element = || prop::sample::select(&[0.0, 1.0, -2.5]);
    (card, prop::option::of(float()), n, prop::option::of([element(), element()]))
}

/// A query whose result has one order. Some fail on some rows.
fn statement() -> impl Strategy<Value = String> {
    use prop::sample::select;
    let term = || {
        select(&[
            "card",
            "x",
            "n",
            "id % 3",
            "x * n",
            "n + 1",
            "x > 0",
            "nullif(n, 2)",
            "lower(card)",
            "card || 'x'",
            "epoch_ms(id % 4)",
            "cosine_distance(v, [1, 2])",
            "try(12 / n)",
            "CASE WHEN n > 0 THEN card END",
        ])
    };
    let aggregate = || {
        select(&[
            "count(*)",
            "count(x)",
            "count(card)",
            "sum(n)",
            "sum(x)",
            "avg(n)",
            "avg(x)",
            "min(x)",
            "max(card)",
            "max(n - 1)",
            "bool_or(x < 0)",
            "sum(id) FILTER (WHERE x > 0)",
            "sum(NULL)",
            "count(DISTINCT n)",
            "arg_max(id, x)",
        ])
    };
    let condition = select(&[
        "TRUE",
        "x > 0",
        "x IS NULL OR n < 2",
        "n <> 0 AND 12 / n > 3",
        "x > 100 AND 12 / n > 3",
        "card IN ('a', 'four')",
        "NOT (x < 1 AND id % 2 = 0)",
        "dot(v, v) > 1",
        "NULL",
    ]);
    let direction = select(&["", "DESC", "NULLS FIRST", "DESC NULLS FIRST"]);

    (0..5, [term(), term()], [aggregate(), aggregate()], condition, direction, 1..9).prop_map(
        |(form, [a, b], [f, g], condition, direction, limit)| {
            let rows = format!("FROM m WHERE {condition}");
            match form {
                0 => format!("SELECT {f}, {g} {rows}"),
                1 => format!("SELECT {a}, {f}, {g} {rows} GROUP BY 1"),
                2 => format!("SELECT {a}, {b}, {f} {rows} GROUP BY 1, 2"),
                3 => format!("SELECT id {rows} ORDER BY {a} {direction} LIMIT {limit}"),
                _ => format!("SELECT id {rows} ORDER BY {a}, {b} {direction} LIMIT {limit} OFFSET 2"),
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn batches_give_what_the_interpreter_does(
        seed: u64,
        rows in prop::collection::vec(values(), 0..400),
        statements in prop::collection::vec(statement(), 3),
    ) {
        let map = map("");
        let store = store_of(&map, seed, rows);
        for text in statements {
            prop_assert!(plan(&map, &text).is_ok(), "{text}");

            // An error names the first row that fails, which depends on the order.
            let found = run_in_batches(&map, &store, &text).map(|(result, _)| result);
            let expected = run_by_rows(&map, &store, &text);
            prop_assert_eq!(found.map_err(|error| error.class), expected.map_err(|error| error.class), "{}", text);
        }
    }
}

proptest! {
    #[test]
    fn lookups_find_what_a_scan_finds(changes in prop::collection::vec((0..3_usize, 0..3_i64, any::<Option<u8>>()), 0..40)) {
        let mut store = store(1);
        for (affinity, id, value) in changes {
            let key = Key::new(KeyRef::I64(id), [None, Some(&b""[..]), Some(b"a")][affinity]).unwrap();
            match value {
                Some(value) => put(&mut store, &key, value),
                None => store.remove(MAP, store.hash(key.packed()), key.packed()),
            }
        }
        let only = |key| [(PartitionId(0), [key].into())].into();
        let read = |access| cursor(&store, &access, None);
        let of_entity = read(Access::Scan).filter(|row| key_of(row).affinity() == Some(b""));
        prop_assert!(of_entity.eq(read(Access::Entities(only(Key::of_entity(b"").unwrap())))));
        let has_id = |row: &Record| key_of(row).payload() == KeyRef::I64(1);
        prop_assert!(read(Access::Scan).filter(has_id).eq(read(Access::BareKeys(only(Key::from(1)))).filter(has_id)));
    }

    #[test]
    fn no_statement_panics(words in prop::collection::vec(prop::sample::select(WORDS), 0..8), at in 0..8_usize) {
        let (list, clauses) = words.split_at(at.min(words.len()));
        let outcome = run(&format!("SELECT {} FROM m {}", list.join(" "), clauses.join(" ")), 2);
        prop_assert!(outcome.err().is_none_or(|error| error.class == Class::Invalid));
    }
}

const WORDS: &[&str] = &[
    "*", ",", "x", "v", "1", "NULL", "min(", "sum(n)", ")", "DISTINCT", "GROUP BY", "HAVING", "ORDER BY",
    "LIMIT", "AS", "OFFSET", "ALL", "m.", ":ids", "[", "]", "predict(",
];

//! Missing values in rules: examples, and properties of generated rules.

use embergrid_base::row::Editor;
use proptest::{prelude::*, sample::select};

use super::*;
use crate::expr::Update;

/// The values that a column may have. They include the constants of the generated rules.
const VALUES: [Option<i64>; 5] = [None, Some(-1), Some(0), Some(1), Some(2)];
const KNOWN: &[&str] = &["a", "b"];
const ALL: &[&str] = &["a", "b", "x", "y"];

/// A rule over the columns [`ALL`].
struct Rule(Schema, Predicate);

impl Rule {
    fn new(text: &str) -> Self {
        let schema = Schema::new(
            SchemaId(1),
            ALL.iter().map(|name| Column::new(*name, Kind::I64).nullable()).collect(),
        )
        .unwrap();
        let condition = Predicate::parse(text, &Scope::feature(&schema, None)).unwrap();
        Rule(schema, condition)
    }

    fn on_row<T>(
        &self,
        values: [Option<i64>; 4],
        missing: &[usize],
        test: impl Fn(&Predicate, &RowInput<'_>) -> T,
    ) -> T {
        let mut row = Editor::new(&self.0, &Builder::new(&self.0).finish().unwrap()).unwrap();
        for (at, value) in values.into_iter().enumerate() {
            row.set(at, value.map_or(Scalar::Null, Scalar::I64)).unwrap();
        }
        row.mark(missing.iter().copied());
        let row = row.finish().unwrap();
        let steps = StepBudget::for_row();
        test(&self.1, &RowInput::row(RowRef::new(&self.0, &row).unwrap(), KeyRef::I64(0), &steps))
    }

    /// Its result while `x` is missing and null, and `y` is missing and has a substitute. None is the
    /// fallback.
    fn without_values(&self, [a, b]: [Option<i64>; 2]) -> Option<bool> {
        self.on_row([a, b, None, Some(0)], &[2, 3], Predicate::test_rule)
    }
}

fn numbers(columns: &'static [&'static str], depth: u32) -> BoxedStrategy<String> {
    let leaf = select([columns, &["0", "1", "2"]].concat()).prop_map(String::from);
    if depth == 0 {
        return leaf.boxed();
    }
    let forms = [
        "($1 + $2)",
        "($1 * $2)",
        "($1 / $2)",
        "abs($1)",
        "coalesce($1, $2)",
        "nullif($1, $2)",
        "greatest($1, $2)",
        "least($1, $2)",
        "try_cast($1 as bigint)",
        "length(cast($1 as varchar) || 'a')",
        "case when $p then $1 else $2 end",
        "case when $p then $1 end",
        "case $1 when $2 then 1 else 0 end",
    ];
    prop_oneof![leaf, filled(&forms, columns, depth - 1)].boxed()
}

fn conditions(columns: &'static [&'static str], depth: u32) -> BoxedStrategy<String> {
    if depth == 0 {
        return (select(columns), select(&["> 0", "= 1", "is null"][..]))
            .prop_map(|(name, test)| format!("({name} {test})"))
            .boxed();
    }
    let forms = [
        "($1 < $2)",
        "($1 = $2)",
        "($1 is not null)",
        "($1 in (1, $2))",
        "($1 not between 0 and $2)",
        "($p and $q)",
        "($p or $q)",
        "(not $p)",
        "(not ($p or $q))",
        "($p is true)",
        "($p is not false)",
        "($p is null)",
        "($p = $q)",
        "coalesce($p, $q)",
    ];
    filled(&forms, columns, depth - 1)
}

/// One of the forms, with numbers for `$1` and `$2`, and conditions for `$p` and `$q`.
fn filled(forms: &[&'static str], columns: &'static [&'static str], depth: u32) -> BoxedStrategy<String> {
    let number = numbers(columns, depth);
    let condition = conditions(columns, depth);
    (select(forms.to_vec()), [number.clone(), number, condition.clone(), condition])
        .prop_map(|(form, parts)| {
            ["$1", "$2", "$p", "$q"]
                .iter()
                .zip(parts)
                .fold(form.to_owned(), |text, (hole, part)| text.replace(hole, &part))
        })
        .boxed()
}

fn known_values() -> impl Strategy<Value = [Option<i64>; 2]> {
    [select(&VALUES[..]), select(&VALUES[..])]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn a_rule_falls_back_if_two_fillings_disagree(text in conditions(ALL, 3), [a, b] in known_values()) {
        let rule = Rule::new(&text);
        let result = rule.without_values([a, b]);
        for values in VALUES.into_iter().flat_map(|x| VALUES.map(|y| [a, b, x, y])) {
            let filled = rule.on_row(values, &[], Predicate::test_rule);
            prop_assert!(result.is_none() || result == filled, "{result:?}, but {filled:?} with {values:?}");
            if let Ok(in_sql) = rule.on_row(values, &[], Predicate::test) {
                prop_assert_eq!(filled, Some(in_sql == Some(true)), "{:?}", values);
            }
        }
    }

    #[test]
    fn a_rule_that_known_values_decide_does_not_fall_back(
        known in conditions(KNOWN, 2), other in conditions(ALL, 2), values in known_values(),
    ) {
        let (forms, expected) = match Rule::new(&known).without_values(values) {
            Some(true) => (["$k or $o", "$o or $k", "case when $k then true else $o end"], Some(true)),
            Some(false) => (["$k and $o", "$o and $k", "case when $k then $o end"], Some(false)),
            None => (["$k or x > 0", "x > 0 and $k", "case when $k then $o end"], None),
        };
        for text in forms.map(|form| form.replace("$k", &known).replace("$o", &other)) {
            prop_assert_eq!(Rule::new(&text).without_values(values), expected, "{}", text);
        }
    }
}

#[test]
fn a_missing_value_passes_through_operators_and_functions() {
    for text in [
        "y > 0",
        "x is null",
        "(x > 0) is true",
        "coalesce(x, 0) > 0",
        "coalesce(a, x) > 0",
        "greatest(x, 0) > 0",
        "a in (1, x)",
        "a between 5 and x",
        "case when x > 0 then 1 else 0 end > 0",
        "b + x > 0",
        "try(x) > 0",
        "try(1 / (a - 1) > 0 or x > 0)",
        "try_cast(x as double) > 0",
        "(a - 1.0) / (a - 1.0) > 1",
    ] {
        assert_eq!(Rule::new(text).without_values([Some(1), None]), None, "{text}");
    }
}

#[test]
fn missing_tells_a_missing_value_from_a_null() {
    for (text, expected) in [
        ("missing(x)", true),
        ("missing(a + y)", true),
        ("missing(b)", false),
        ("not missing(x) and x > 0", false),
    ] {
        assert_eq!(Rule::new(text).without_values([Some(1), None]), Some(expected), "{text}");
    }
    assert_eq!(["missing(nan)", "missing(absent)", "missing(score)"].map(value), ["true", "false", "false"]);
}

#[test]
fn an_update_keeps_a_value_missing_until_it_states_one() {
    let columns = ["a", "x", "y", "z"].map(|name| Column::new(name, Kind::I64).nullable());
    let first = Schema::new(SchemaId(1), columns[..1].to_vec()).unwrap();
    let old = Builder::new(&first).finish().unwrap();
    let schema = first.evolve(SchemaId(2), columns.to_vec(), &[]).unwrap();
    let update = Update::parse("SET x = x + 1, y = NULL", &Scope::feature(&schema, None)).unwrap();
    let new = update.apply(RowRef::new(&schema, &old).unwrap(), KeyRef::I64(0)).unwrap();
    assert_eq!(
        [0, 1, 2, 3].map(|at| RowRef::new(&schema, &new).unwrap().is_missing(at)),
        [false, true, false, true]
    );
}

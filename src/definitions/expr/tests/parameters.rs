//! Parameters, as constants of a statement and as literals of a bound text.

use embergrid_base::row::{Parameter, Parameters};
use proptest::prelude::*;

use super::*;
use crate::expr::bind;

fn evaluate(text: &str, parameters: &Parameters) -> Result<String, String> {
    let schema = schema();
    let bytes = row(&schema);
    let steps = StepBudget::for_row();
    let row_input = RowInput::row(RowRef::new(&schema, &bytes).unwrap(), KeyRef::I64(42), &steps);
    let scope = Scope::feature(&schema, Some(KeyKind::I64)).with_parameters(parameters);
    let expr = Expr::parse(text, &scope).map_err(|error| error.to_string())?;
    expr.eval(&row_input).map(|value| format!("{value:?}")).map_err(|error| error.to_string())
}

/// The value of `text` with the parameter `x`, which must be the same both ways.
fn with(text: &str, x: impl Into<Parameter>) -> Result<String, String> {
    let parameters = Parameters::from_iter([("x", x.into())]);
    let bound = bind(text, &parameters).map_err(|error| error.to_string());
    let direct = evaluate(text, &parameters);
    let bound = bound.and_then(|text| evaluate(&text, &Parameters::new()));
    assert_eq!(direct.as_ref().ok(), bound.as_ref().ok(), "{text}: {direct:?}, {bound:?}");
    direct
}

#[test]
fn a_parameter_means_what_its_literal_means() {
    let cases: [(&str, Parameter); 21] = [
        ("single = :x", 0.1.into()),
        ("single = :x", 0.1_f32.into()),
        ("3 -:x = 8", (-5).into()),
        (":x < 0 AND :x::BIGINT = :x", i64::MIN.into()),
        ("double < :x", f64::INFINITY.into()),
        ("(small = :x) IS NULL", Parameter::Null),
        ("name <> :x", "Ann' OR 'a' = 'a".into()),
        ("name LIKE :x", "A%".into()),
        ("name LIKE 'A!nn' ESCAPE :x", "!".into()),
        ("name ~ :x", "^A".into()),
        ("length(':x') = 2 /* :y */ AND 'é\n' <> :x -- :z", "".into()),
        ("blob = :x", Parameter::Bytes(vec![0, 255])),
        ("at = :x", Timestamp(1_709_251_198_250).into()),
        ("at > :x", "2024-02-29".into()),
        ("at + :x < at", Parameter::Interval(-1)),
        ("small IN (:x)", [6, 7].into()),
        ("small IN (:x)", 7.into()),
        ("absent NOT IN ( :x )", Parameter::List(Vec::new())),
        ("l2_distance(embedding, :x) = 5", [3, 4].into()),
        (":x[1] IS NULL AND :x[2] IS NULL", Parameter::List(vec![Parameter::Null, "NaN".into()])),
        (":x[1536] = 0.5", Parameter::Vector(vec![0.5; 1_536])),
    ];
    for (text, x) in cases {
        assert_eq!(with(text, x).as_deref(), Ok("Bool(true)"), "{text}");
    }
}

#[test]
fn a_long_list_has_the_truth_of_a_short_one() {
    let numbers = || (0..100).rev().map(|number| Parameter::Int(3 * number + 1));
    let with_null = || Parameter::List(numbers().chain([Parameter::Null]).collect());
    let texts = Vec::from_iter((0..100).map(|number| format!("A{}", "n".repeat(number))));
    for (text, list, expected) in [
        ("small IN (:x)", with_null(), "Bool(true)"),
        ("zero NOT IN (:x)", Parameter::List(numbers().collect()), "Bool(true)"),
        ("zero NOT IN (:x)", with_null(), "Null"),
        ("double + 1.5 IN (:x)", with_null(), "Bool(true)"),
        ("nan IN (:x)", Parameter::List(numbers().collect()), "Null"),
        ("absent IN (:x)", Parameter::List(numbers().collect()), "Null"),
        ("double IN (:x)", Parameter::List(numbers().chain([2.5.into()]).collect()), "Bool(true)"),
        ("name IN (:x)", texts.into(), "Bool(true)"),
    ] {
        assert_eq!(with(text, list).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn what_does_not_fit_is_rejected() {
    let cases: [(&str, Parameter, &str); 7] = [
        ("small = :xx", 1.into(), "the parameter `xx` at column 9 has no value (did you mean `:x`?)"),
        ("small = ?", 1.into(), "write it as `:name`"),
        ("small = :x", "7".into(), "cannot be compared"),
        ("small = :x", [7].into(), "cannot be compared"),
        ("dot(embedding, :x)", ["a", "b"].into(), "not vector and list<str>"),
        ("dot(embedding, :x)", [1e300, 1.0].into(), "the list is not a vector"),
        ("name ~ :x", "a".repeat(20_000).into(), "64 KiB"),
    ];
    for (text, x, expected) in cases {
        assert!(with(text, x).as_ref().is_err_and(|error| error.contains(expected)), "{text}");
    }
    let long = Parameters::from_iter([("x", Vec::from_iter(0..60_000))]);
    assert!(bind("small IN (:x)", &long).unwrap_err().message.contains("with its parameters"));
    assert_eq!(evaluate("small IN (:x)", &long).as_deref(), Ok("Bool(true)"));
    assert!(evaluate(&["small IN (:x)"; 20].join(" AND "), &long).unwrap_err().contains("fewer times"));
    let pattern = Parameters::from_iter([("x", "%a".repeat(8_000))]);
    assert!(evaluate(&["name LIKE :x"; 30].join(" OR "), &pattern).unwrap_err().contains("fewer times"));
    let path = Parameters::from_iter([("x", format!("${}", ".a".repeat(100_000)))]);
    assert!(evaluate("name ->> :x", &path).unwrap_err().contains("JSON path"));
}

#[test]
fn a_value_cannot_name_a_column() {
    let parameters = Parameters::from_iter([("x", "small")]);
    let schema = schema();
    let update = bind("SET :x = 1", &parameters).unwrap();
    assert!(crate::expr::Update::parse(&update, &Scope::feature(&schema, None)).is_err());
}

proptest! {
    #[test]
    fn any_text_is_only_a_value(text in "['\"\\\\:x;/*\\-\n\0é a-c]{0,12}") {
        prop_assert_eq!(with("/* é */ :x", text.as_str()), Ok(format!("{:?}", Value::Str(text.as_str().into()))));
    }

    #[test]
    fn any_float_keeps_its_value(number in prop::num::f64::NORMAL | prop::num::f64::SUBNORMAL, cents in any::<i32>()) {
        for number in [number, f64::from(cents) / 100.0] {
            prop_assert_eq!(with(":x", number), Ok(format!("{:?}", Value::Float(number))));
        }
    }
}

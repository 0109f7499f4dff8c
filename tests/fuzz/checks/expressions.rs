//! SQL expressions, conditions and updates, as users write them: parsed, checked, and run on two rows.

use std::sync::LazyLock;

use embergrid_base::row::{
    Builder, Column, Kind, ListBuf, ListKind, Parameter, Parameters, RowRef, Scalar, Schema, VectorRef,
};
use embergrid_definitions::expr::{
    Argument, Expr, Models, Predicate, RecordExpr, RowInput, Scope, Select, SelectContext, Statement,
    StepBudget, Update, bind,
};
use embergrid_types::{KeyKind, KeyRef, SchemaId, Timestamp};

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let columns = vec![
        Column::new("flag", Kind::Bool).nullable(),
        Column::new("small", Kind::I32).nullable(),
        Column::new("big", Kind::I64).nullable(),
        Column::new("single", Kind::F32).nullable(),
        Column::new("double", Kind::F64).nullable(),
        Column::new("name", Kind::Str).nullable(),
        Column::new("blob", Kind::Bytes).nullable(),
        Column::new("at", Kind::Timestamp).nullable(),
        Column::new("embedding", Kind::Vector(3)).nullable(),
        Column::new("ids", Kind::List(ListKind::I64)).nullable(),
        Column::new("tags", Kind::List(ListKind::Str)).nullable(),
        Column::score("score", Kind::F32),
    ];
    Schema::new(SchemaId(7), columns).expect("a schema")
});

/// One row of nulls, one of values at the ends of their ranges.
static ROWS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let ids = ListBuf::of(ListKind::I64, [i64::MIN, i64::MAX].map(Scalar::I64)).expect("integers");
    let tags = ListBuf::of(ListKind::Str, ["", "zw\u{f6}lf"].map(Scalar::Str)).expect("texts");
    let values = [
        Scalar::Bool(true),
        Scalar::I32(i32::MIN),
        Scalar::I64(i64::MAX),
        Scalar::F32(-0.0),
        Scalar::F64(f64::MAX),
        Scalar::Str("zw\u{f6}lf 2024-02-29T23:59:59Z"),
        Scalar::Bytes(&[0, 0xff]),
        Scalar::Timestamp(Timestamp(1_709_251_199_999)),
        Scalar::Vector(VectorRef::from_le_bytes(&[0; 12])),
        ids.scalar(),
        tags.scalar(),
    ];
    let mut full = Builder::new(&SCHEMA);
    for (i, value) in values.into_iter().enumerate() {
        full.set(i, value).expect("a value of the column's kind");
    }
    [Builder::new(&SCHEMA).finish().expect("nulls"), full.finish().expect("values")]
});

/// Evaluates the text over records, in which each field has a value of every type in turn.
fn over_records(text: &str) {
    let Ok(expression) = RecordExpr::parse(text) else { return };
    let row = RowRef::new(&SCHEMA, &ROWS[1]).expect("a row");
    let others =
        [None, Some(Scalar::Null), Some(Scalar::Str("-1.50")), Some(Scalar::Str("2024-02-29 12:00"))];
    let values = Vec::from_iter(row.values().map(Some).chain(others));
    for first in 0..values.len() {
        let fields = values.iter().cycle().skip(first).take(expression.fields().len());
        let _ = expression.eval(&Vec::from_iter(fields.copied().map(Argument::new)), &StepBudget::for_row());
    }
}

/// Gives every name a model of two features, and a binding.
struct AnyModel;

impl Models for AnyModel {
    fn signature(&self, _: &str, _: &str) -> embergrid_types::Result<(Vec<String>, Kind)> {
        Ok((vec!["small".into(), "x".into()], Kind::F32))
    }

    fn require_binding(&self, _: &str) -> embergrid_types::Result<()> {
        Ok(())
    }
}

/// Reads the text as each kind of expression.
pub fn read(text: &str) {
    let scope = Scope::feature(&SCHEMA, Some(KeyKind::Str));
    let expression = Expr::parse(text, &scope);
    let condition = Predicate::parse(text, &scope);
    let update = Update::parse(text, &scope.with_now(Some(Default::default())));
    let parameters = Parameters::from_iter([("x", Parameter::from(text)), ("list", [1, 2].into())]);
    let _ = bind(text, &parameters);
    for text in [
        text,
        &format!("SELECT {text} FROM m GROUP BY name"),
        &format!("SELECT c, c FROM (SELECT {text} AS c FROM m ORDER BY c LIMIT 1)"),
    ] {
        if let Ok(Statement::Select(parsed)) = Statement::parse(text) {
            let context = SelectContext {
                began_under: Some(SCHEMA.id()),
                models: &AnyModel,
                predicted: &[],
                seed: 0,
                joined: &[],
            };
            let _ = Select::compile(&parsed, &scope.with_parameters(&parameters), &context);
        }
    }
    over_records(text);
    let key = KeyRef::Str("{a}b");
    for row in ROWS.iter().map(|row| RowRef::new(&SCHEMA, row).expect("a row")) {
        let steps = StepBudget::for_row();
        let row_input = RowInput::row(row, key, &steps);
        let _ = expression.as_ref().map(|expression| expression.eval(&row_input).map(|value| value.as_f64()));
        let _ = condition.as_ref().map(|condition| condition.matches(&row_input));
        if let Ok(Ok(row)) = update.as_ref().map(|update| update.apply(row, key)) {
            RowRef::new(&SCHEMA, &row).expect("an update gives a row");
        }
    }
    if let Ok(expression) = Expr::parse(text, &Scope::plain(None)) {
        let _ = expression.eval(&RowInput::plain(b"value", KeyRef::I64(-1), &StepBudget::for_row()));
    }
}

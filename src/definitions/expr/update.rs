//! `SET a = a + 1, b = .. [WHERE ..]`: an update run on one row.

use std::{mem, sync::Arc};

use embergrid_base::row::{Builder, Column, Kind, RowRef, check_rounding, keep_missing};
use embergrid_types::{Error, KeyRef, Result, SchemaId};
use sqlparser::ast;

use super::{
    Expr, Predicate, Scope, Source, StepBudget,
    cast::Target,
    compile::{compile, converted},
    parse,
    parse::position,
    regex,
    value::{Type, Value},
};

/// Assignments to columns of a feature map. All right sides see the row as it was.
#[derive(Clone, Debug)]
pub struct Update {
    text: Arc<str>,
    schema: SchemaId,
    assignments: Vec<Assignment>,
    condition: Option<Predicate>,
    /// By column: whether it is assigned.
    assigned: Box<[bool]>,
}

#[derive(Clone, Debug)]
struct Assignment {
    column: usize,
    name: Box<str>,
    value: Expr,
}

impl Update {
    /// Parses and type-checks `SET column = expression, .. [WHERE condition]`.
    pub fn parse(text: &str, scope: &Scope<'_>) -> Result<Update> {
        let schema = scope.schema.ok_or_else(|| Error::invalid("a plain map has no columns to update"))?;
        let whole: Arc<str> = text.into();
        let trees = parse::update(text)?;
        let predicate =
            |tree| Predicate::new(Expr::new(whole.clone(), compile(tree, scope)?, Some(schema.id())));
        let condition = trees.condition.as_ref().map(predicate).transpose()?;
        let mut regex_bytes = condition.as_ref().map_or(0, |condition| regex::bytes_in(condition.0.node()));
        let mut assignments = Vec::new();
        let mut assigned = vec![false; schema.columns().len()].into_boxed_slice();
        for (name, tree) in trees.assignments {
            let at = position(name.span.start);
            let column = schema
                .require(&name.value)
                .map_err(|error| Error { message: format!("{}{at}", error.message).into(), ..error })?;
            let typed = match compile(&tree, scope)? {
                (text, Type::Str) if schema.columns()[column].kind == Kind::Timestamp => {
                    (converted(text, Type::Str, Target::Time(Type::Timestamp)), Type::Timestamp)
                }
                typed => typed,
            };
            assignable(&schema.columns()[column], typed.1, &at)?;
            check_literal(&schema.columns()[column], &tree)?;
            let value = Expr::new(whole.clone(), typed, Some(schema.id()));
            regex_bytes += regex::bytes_in(value.node());
            if regex_bytes > regex::MAX_BYTES {
                return Err(Error::invalid(format!("the update is too large{at}: {}", regex::TOO_LARGE)));
            }
            if mem::replace(&mut assigned[column], true) {
                return Err(Error::invalid(format!("the column `{}` is set twice{at}", name.value)));
            }
            assignments.push(Assignment { column, name: name.value.into(), value });
        }
        Ok(Update { text: whole, schema: schema.id(), assignments, condition, assigned })
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether it has a `WHERE` clause.
    pub fn is_conditional(&self) -> bool {
        self.condition.is_some()
    }

    /// Whether it sets the column with this index in its schema.
    pub fn assigns(&self, column: usize) -> bool {
        self.assigned.get(column) == Some(&true)
    }

    /// The schema it was checked against: it runs on rows read through that one.
    pub fn schema(&self) -> SchemaId {
        self.schema
    }

    /// The row as it is after the update, under the schema that reads `row`. Its scores are null: they
    /// belonged to the row as it was.
    ///
    /// # Errors
    /// `conflict` if the condition is false or null; `invalid` if an expression fails, or a value does not
    /// fit its column.
    pub fn apply(&self, row: RowRef<'_>, key: KeyRef<'_>) -> Result<Vec<u8>> {
        let schema = row.schema();
        if schema.id() != self.schema {
            return Err(Error::internal(format!(
                "`{}` was parsed for another schema than the row's",
                self.text
            )));
        }
        let steps = StepBudget::for_row();
        let source = Source::row(row, key, &steps);
        if let Some(condition) = &self.condition
            && !condition.matches(&source)?
        {
            return Err(Error::conflict("the row does not satisfy the condition of the update")
                .hint("nothing was changed"));
        }
        let mut builder = Builder::new(schema);
        for (i, value) in row.values().enumerate().take(schema.data_columns()) {
            if !value.is_null() && !self.assigned[i] {
                builder.set(i, value)?;
            }
        }
        for assignment in &self.assignments {
            let value: Value<'_> = assignment.value.eval(&source)?;
            builder
                .set(assignment.column, value.scalar())
                .map_err(|error| error.within(format_args!("SET {}", assignment.name)))?;
        }
        keep_missing(row, builder.finish()?, |at| {
            match self.assignments.iter().find(|assignment| assignment.column == at) {
                Some(assignment) => assignment.value.columns().any(|read| row.lacks(read)),
                None => row.lacks(at),
            }
        })
    }
}

/// Refuses an integer literal that the column would round. One beyond `i64` is a float once it is compiled.
fn check_literal(column: &Column, tree: &ast::Expr) -> Result<()> {
    match tree {
        ast::Expr::Nested(inner) | ast::Expr::UnaryOp { expr: inner, .. } => check_literal(column, inner),
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. }) => digits
            .parse()
            .map_or(Ok(()), |nearest| check_rounding(&column.name, column.kind, digits, nearest)),
        _ => Ok(()),
    }
}

/// Refuses an assignment that can never fit the column. Values that may fit are checked row by row.
fn assignable(column: &Column, value: Type, at: &str) -> Result<()> {
    if column.is_score {
        return Err(Error::invalid(format!(
            "the column `{}` is a score, which clients cannot write{at}",
            column.name
        )));
    }
    if column.is_derived {
        return Err(Error::invalid(format!(
            "the column `{}` is computed by the grid, and clients cannot write it{at}",
            column.name
        )));
    }
    if column.is_affinity {
        return Err(Error::invalid(format!(
            "the column `{}` is the affinity, a part of the key{at}",
            column.name
        ))
        .hint("remove the row, and write another one"));
    }
    let fits = match (column.kind, value) {
        (_, Type::Null) => column.nullable,
        (Kind::Timestamp, Type::Int | Type::Whole) => true,
        (kind, value) => {
            let column = Type::of_column(kind);
            column == value.base() || column.is_numeric() && value.is_numeric()
        }
    };
    if fits {
        return Ok(());
    }
    let value = if let Type::Vector(len) = value { Kind::Vector(len).to_string() } else { value.to_string() };
    Err(Error::invalid(format!("the column `{}` is {}, not {value}{at}", column.name, column.kind)))
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::Schema;

    use super::*;

    #[test]
    fn assignments_share_the_text() {
        let columns: Vec<Column> =
            (0..100).map(|column| Column::new(format!("c{column}"), Kind::I64)).collect();
        let schema = Schema::new(SchemaId(1), columns).unwrap();
        let assignments: Vec<String> = (0..100).map(|column| format!("c{column} = 1")).collect();
        let update =
            Update::parse(&format!("SET {}", assignments.join(", ")), &Scope::feature(&schema, None))
                .unwrap();
        let texts: Vec<&str> = update.assignments.iter().map(|assignment| assignment.value.text()).collect();
        assert!(texts.len() == 100 && texts.iter().all(|text| std::ptr::eq(*text, update.text())));
    }
}

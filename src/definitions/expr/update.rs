//! Updates of one row, written as `SET a = a + 1, b = .. [WHERE ..]`.
//!
//! [`Update::parse`] checks an update once against the schema of a map, and rejects assignments that could
//! never succeed. [`Update::apply`] then builds the new row from the old one. The write path calls it under
//! the lock of the key, both for a client's update and for each row of an update job.

use std::sync::Arc;

use embergrid_base::row::{Builder, Column, Kind, Patch, RowRef, Schema, check_rounding, keep_missing};
use embergrid_types::{Error, KeyRef, Result, SchemaId};
use sqlparser::ast;

use super::{
    Expr, Predicate, RowInput, Scope, StepBudget,
    cast::Target,
    compile::{adapted_list, compile, converted},
    parse,
    parse::position,
    regex,
    value::{Type, Value},
};

/// Assignments to the columns of a row. All right-hand sides see the row as it was before the update.
#[derive(Clone, Debug)]
pub struct Update {
    text: Arc<str>,
    schema: SchemaId,
    assignments: Vec<Assignment>,
    condition: Option<Predicate>,
    /// For each column of the schema, whether it is assigned.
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
        let trees = parse::update(text)?;
        // Every expression keeps the text of the whole update, for its errors. They share one copy.
        let whole: Arc<str> = text.into();

        let mut condition = None;
        let mut regex_bytes = 0;
        if let Some(tree) = &trees.condition {
            let expr = Expr::new(whole.clone(), compile(tree, scope)?, Some(schema.id()));
            regex_bytes += regex::bytes_in(expr.node());
            condition = Some(Predicate::new(expr)?);
        }

        let mut assignments = Vec::new();
        let mut assigned = vec![false; schema.columns().len()].into_boxed_slice();
        for (name, tree) in trees.assignments {
            // The end of each error message, such as " at column 5".
            let at = position(name.span.start);
            let index = schema
                .require(&name.value)
                .map_err(|error| Error { message: format!("{}{at}", error.message).into(), ..error })?;
            let column = &schema.columns()[index];

            // A text is cast for a timestamp column, as in `SET paid = '2024-01-31'`.
            let (node, value_type) = match compile(&tree, scope)? {
                (text, Type::Str) if column.kind == Kind::Timestamp => {
                    (converted(text, Type::Str, Target::Time(Type::Timestamp)), Type::Timestamp)
                }
                typed => adapted_list(typed, Type::of_column(column.kind)),
            };
            check_assignable(column, value_type, &at)?;
            check_literal(column, &tree)?;
            let value = Expr::new(whole.clone(), (node, value_type), Some(schema.id()));

            // The limit on regular expressions is for the whole update.
            regex_bytes += regex::bytes_in(value.node());
            if regex_bytes > regex::MAX_BYTES {
                return Err(Error::invalid(format!("the update is too large{at}: {}", regex::TOO_LARGE)));
            }

            if assigned[index] {
                return Err(Error::invalid(format!("the column `{}` is set twice{at}", name.value)));
            }
            assigned[index] = true;
            assignments.push(Assignment { column: index, name: name.value.into(), value });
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

    /// The schema that it was checked against. It applies only to rows that are read with that schema.
    pub fn schema(&self) -> SchemaId {
        self.schema
    }

    /// Returns the packed row as it is after the update, under the schema that reads `row`. Its scores (the
    /// columns that models fill) are null, because they belonged to the old values.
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
        let row_input = RowInput::row(row, key, &steps);
        if let Some(condition) = &self.condition
            && !condition.matches(&row_input)?
        {
            return Err(Error::conflict("the row does not satisfy the condition of the update")
                .hint("nothing was changed"));
        }

        // Copy the columns that are not assigned, and then compute the others.
        let mut builder = Builder::new(schema);
        for (column, value) in row.values().enumerate().take(schema.data_columns()) {
            if !value.is_null() && !self.assigned[column] {
                builder.set(column, value)?;
            }
        }
        self.assign(&row_input, &mut builder)?;

        // A missing value, one that should be there but could not be had, reads as null. It must not become
        // an ordinary null by being copied or computed with, because rules tell the two apart.
        keep_missing(row, builder.finish()?, |column| self.comes_from_missing(row, column))
    }

    /// The patch that has the same effect on the row with this key, or `None` if the update has a condition
    /// or reads a column. `schema` must be the one that it was checked against.
    ///
    /// # Errors
    /// `invalid` if an expression fails, or a value does not fit its column.
    pub fn to_patch(&self, schema: &Schema, key: KeyRef<'_>) -> Result<Option<Patch>> {
        let reads_row = |assignment: &Assignment| assignment.value.columns().next().is_some();
        if self.condition.is_some() || self.assignments.iter().any(reads_row) {
            return Ok(None);
        }

        let blank = Builder::new(schema).finish_partial()?;
        let steps = StepBudget::for_row();
        let mut values = Builder::new(schema);
        self.assign(&RowInput::row(RowRef::trusted(schema, &blank)?, key, &steps), &mut values)?;

        let columns = self.assignments.iter().map(|assignment| assignment.column);
        Patch::new(schema, columns, values.finish_partial()?).map(Some)
    }

    /// Evaluates the assignments, and sets their columns in `builder`.
    fn assign(&self, row_input: &RowInput<'_>, builder: &mut Builder<'_>) -> Result<()> {
        for assignment in &self.assignments {
            let value: Value<'_> = assignment.value.eval(row_input)?;
            builder
                .set(assignment.column, value.scalar())
                .map_err(|error| error.within(format_args!("SET {}", assignment.name)))?;
        }
        Ok(())
    }

    /// Whether the new value of a column comes from a value that is missing in the old `row`.
    fn comes_from_missing(&self, row: RowRef<'_>, column: usize) -> bool {
        match self.assignments.iter().find(|assignment| assignment.column == column) {
            Some(assignment) => assignment.value.columns().any(|input| row.lacks(input)),
            None => row.lacks(column),
        }
    }
}

/// Rejects an integer literal that the column would round. This needs the digits in the syntax tree, because
/// an integer beyond `i64` is already a float once it is compiled.
fn check_literal(column: &Column, tree: &ast::Expr) -> Result<()> {
    match tree {
        ast::Expr::Nested(inner) | ast::Expr::UnaryOp { expr: inner, .. } => check_literal(column, inner),
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. }) => {
            let Ok(nearest) = digits.parse::<f64>() else { return Ok(()) };
            check_rounding(&column.name, column.kind, digits, nearest)
        }
        _ => Ok(()),
    }
}

/// Rejects an assignment to a column that clients cannot write, or of a type that can never fit the column.
/// Values that may fit are checked row by row. `at` is the position for the error message.
fn check_assignable(column: &Column, value_type: Type, at: &str) -> Result<()> {
    if column.is_score {
        return Err(Error::invalid(format!(
            "the column `{}` is a score, which clients cannot write{at}",
            column.name
        )));
    }
    if column.is_derived {
        return Err(Error::invalid(format!(
            "the column `{}` is computed by Embergrid, and clients cannot write it{at}",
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

    let fits = match (column.kind, value_type) {
        (_, Type::Null) => column.nullable,
        // An integer is taken as milliseconds since 1970.
        (Kind::Timestamp, Type::Int | Type::Whole) => true,
        (kind, _) => {
            let column_type = Type::of_column(kind);
            column_type == value_type.base() || (column_type.is_numeric() && value_type.is_numeric())
        }
    };
    if fits {
        return Ok(());
    }

    // Only the text of a `Kind` shows the length of a vector, which may be all that differs.
    let value = match value_type {
        Type::Vector(len) => Kind::Vector(len).to_string(),
        other => other.to_string(),
    };
    Err(Error::invalid(format!("the column `{}` is {}, not {value}{at}", column.name, column.kind)))
}

#[cfg(test)]
mod tests {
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

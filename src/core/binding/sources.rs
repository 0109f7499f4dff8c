//! Resolves the `[features]` of a binding file.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    codes::Codes,
    compiled::{FeaturePlan, Source},
};
use crate::{
    catalog::ElementKind,
    expr::{Expr, Scope},
};
use embergrid_base::{
    row::{CREATED, Kind, Schema},
    types::{Categories, Error, ErrorDetail, KeyKind, Result},
};

/// Finds the source of a feature: its expression, or the column of the same name.
pub(super) fn plan(
    name: &str,
    element: ElementKind,
    categories: Option<&Categories>,
    expressions: &BTreeMap<String, String>,
    (key, schema): (Option<KeyKind>, &Schema),
) -> Result<FeaturePlan> {
    let codes = categories.map(Codes::new);
    let element = Element { kind: element, codes: codes.as_ref() };
    let text = expressions.get(name).map(|text| text.trim());
    let source = match text {
        // The name of another column is no expression, and that column may be a vector.
        Some(text) if schema.column(text).is_none() => expression(text, element, key, schema),
        _ => column(text.unwrap_or(name), element, schema),
    };
    let source = source.map_err(|error| error.within(format_args!("feature `{name}`")))?;
    let source = match codes {
        Some(codes) => Source::Category { of: Box::new(source), codes: Arc::new(codes) },
        None => source,
    };
    Ok(FeaturePlan { name: Arc::from(name), source })
}

fn column(name: &str, element: Element<'_>, schema: &Schema) -> Result<Source> {
    let at = schema.require(name)?;
    check_written(at, schema)?;
    match schema.columns()[at].kind {
        kind if element.takes(kind) => Ok(Source::Column(at)),
        Kind::Vector(len) if element.kind != ElementKind::Str && element.codes.is_none() => {
            Ok(Source::Vector { column: at, len: len as usize })
        }
        kind => Err(misfit(format_args!("the column `{name}`"), kind, element)
            .detail(ErrorDetail::ColumnType(name.to_owned()))
            .hint(format!(
                "give the feature an expression that makes it {}, under [features]",
                element.wanted()
            ))),
    }
}

fn expression(text: &str, element: Element<'_>, key: Option<KeyKind>, schema: &Schema) -> Result<Source> {
    let expression = Expr::parse(text, &Scope::feature(schema, key))?;
    expression.columns().try_for_each(|column| check_written(column, schema))?;
    match expression.kind() {
        Some(kind) if element.takes(kind) => Ok(Source::Expression(Arc::new(expression))),
        Some(kind) => Err(misfit(format_args!("`{text}`"), kind, element)),
        None => Err(Error::invalid(format!("`{text}` is always null"))),
    }
}

/// The values that one element of an input accepts.
#[derive(Clone, Copy)]
struct Element<'a> {
    kind: ElementKind,
    /// The codes that stand for its values.
    codes: Option<&'a Codes>,
}

impl Element<'_> {
    /// Whether it takes the values of a column type: they have codes, or can be cast.
    fn takes(self, kind: Kind) -> bool {
        if let Some(codes) = self.codes {
            return codes.fit(kind);
        }
        match kind {
            Kind::Bool | Kind::I32 | Kind::I64 => true,
            Kind::F32 | Kind::F64 | Kind::Timestamp => self.kind != ElementKind::Str,
            Kind::Str => self.kind == ElementKind::Str,
            Kind::Bytes | Kind::Vector(_) => false,
        }
    }

    fn wanted(self) -> &'static str {
        match self.codes {
            Some(codes) => codes.kind(),
            None if self.kind == ElementKind::Str => "text",
            None => "a number",
        }
    }
}

fn misfit(what: std::fmt::Arguments<'_>, kind: Kind, element: Element<'_>) -> Error {
    Error::invalid(format!("{what} is {kind}, not {}", element.wanted()))
}

/// Refuses score columns as features: at a write they hold null, or the scores of the previous row.
fn check_written(column: usize, schema: &Schema) -> Result<()> {
    let column = &schema.columns()[column];
    if column.name == CREATED {
        return Err(Error::invalid(format!("the column `{CREATED}` is null until the row is committed")));
    }
    if column.is_hidden() {
        return Err(Error::invalid(format!("the column `{}` is hidden", column.name)).hint(
            "it differs between rows that were served and rows that were loaded: a model may not read it",
        ));
    }
    if !column.is_score {
        return Ok(());
    }
    Err(Error::invalid(format!("the column `{}` is a score, which is null until scored", column.name))
        .hint("features are read from columns that clients write"))
}

impl Source {
    /// The expression that it evaluates.
    pub(super) fn expression(&self) -> Option<&Expr> {
        match self {
            Source::Column(_) | Source::Vector { .. } => None,
            Source::Expression(expression) => Some(expression),
            Source::Category { of, .. } => of.expression(),
        }
    }

    /// The columns that it reads.
    pub(super) fn columns(&self) -> Vec<usize> {
        match self {
            Source::Column(column) | Source::Vector { column, .. } => vec![*column],
            Source::Expression(expression) => expression.columns().collect(),
            Source::Category { of, .. } => of.columns(),
        }
    }
}

impl FeaturePlan {
    /// Elements per row.
    pub(super) fn width(&self) -> usize {
        match self.source {
            Source::Column(_) | Source::Expression(_) | Source::Category { .. } => 1,
            Source::Vector { len, .. } => len,
        }
    }
}

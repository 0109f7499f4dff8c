//! Resolves the `[features]` of a binding file.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::{CREATED, Kind, Schema};
use embergrid_catalog::ElementKind;
use embergrid_definitions::expr::{Expr, Scope};
use embergrid_types::{Categories, Error, ErrorDetail, KeyKind, Result};

use super::{
    codes::Codes,
    compiled::{FeaturePlan, Source},
};

/// Plans a feature whose values come from `source`.
pub(super) fn plan(
    name: &str,
    element: ElementKind,
    categories: Option<&Categories>,
    source: impl FnOnce(Element<'_>) -> Result<Source>,
) -> Result<FeaturePlan> {
    let codes = categories.map(Codes::new);
    let source = source(Element { kind: element, codes: codes.as_ref() });
    let source = source.map_err(|error| error.within(format_args!("feature `{name}`")))?;
    let source = match codes {
        Some(codes) => Source::Category { of: Box::new(source), codes: Arc::new(codes) },
        None => source,
    };
    Ok(FeaturePlan { name: Arc::from(name), source })
}

/// Finds the source of a binding's feature: its expression, or the column of the same name.
pub(super) fn find(
    name: &str,
    element: Element<'_>,
    expressions: &BTreeMap<String, String>,
    (key, schema): (Option<KeyKind>, &Schema),
) -> Result<Source> {
    match expressions.get(name).map(|text| text.trim()) {
        // The name of another column is no expression, and needs no quotes.
        Some(text) if schema.column(text).is_none() => expression(text, element, key, schema),
        text => column(text.unwrap_or(name), element, schema),
    }
}

/// The source that evaluates an expression, or reads the column that it is.
pub(super) fn compiled(expression: Expr, element: Element<'_>, schema: &Schema) -> Result<Source> {
    let column = expression.as_column();
    match (column, column.map(|at| schema.columns()[at].kind).or(expression.kind())) {
        (_, Some(kind)) if !element.takes(kind) && !element.takes_vector(kind) => {
            Err(misfit(format_args!("`{}`", expression.text()), kind, element))
        }
        (Some(column), Some(Kind::Vector(len))) => Ok(Source::Vector { column, len: len as usize }),
        (Some(column), _) => Ok(Source::Column(column)),
        (None, _) => Ok(Source::Expression(Arc::new(expression))),
    }
}

fn column(name: &str, element: Element<'_>, schema: &Schema) -> Result<Source> {
    let at = schema.require(name)?;
    check_visible(at, schema)?;
    match schema.columns()[at].kind {
        kind if element.takes(kind) => Ok(Source::Column(at)),
        kind @ Kind::Vector(len) if element.takes_vector(kind) => {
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
    expression.columns().try_for_each(|column| check_visible(column, schema))?;
    match expression.kind() {
        Some(kind) if element.takes(kind) || element.takes_vector(kind) => {
            Ok(Source::Expression(Arc::new(expression)))
        }
        Some(kind) => Err(misfit(format_args!("`{text}`"), kind, element)),
        None => Err(Error::invalid(format!("`{text}` is always null"))),
    }
}

/// The values that one element of an input accepts.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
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
            _ if self.kind == ElementKind::Bytes => kind == Kind::Bytes,
            Kind::Bool | Kind::I32 | Kind::I64 => true,
            Kind::F32 | Kind::F64 | Kind::Timestamp => self.kind != ElementKind::Str,
            Kind::Str => self.kind == ElementKind::Str,
            Kind::Bytes | Kind::Vector(_) => false,
        }
    }

    /// Whether the type is a vector, whose elements can fill it and the next ones.
    fn takes_vector(self, kind: Kind) -> bool {
        matches!(kind, Kind::Vector(_))
            && !matches!(self.kind, ElementKind::Str | ElementKind::Bytes)
            && self.codes.is_none()
    }

    fn wanted(self) -> &'static str {
        match self.codes {
            Some(codes) => codes.kind(),
            None if self.kind == ElementKind::Str => "text",
            None if self.kind == ElementKind::Bytes => "bytes",
            None => "a number",
        }
    }
}

fn misfit(what: std::fmt::Arguments<'_>, kind: Kind, element: Element<'_>) -> Error {
    Error::invalid(format!("{what} is {kind}, not {}", element.wanted()))
}

/// Refuses the grid's own columns as features.
fn check_visible(column: usize, schema: &Schema) -> Result<()> {
    let column = &schema.columns()[column];
    if column.name == CREATED {
        return Err(Error::invalid(format!("the column `{CREATED}` is null until the row is committed")));
    }
    if column.is_hidden() {
        return Err(Error::invalid(format!("the column `{}` is hidden", column.name)).hint(
            "it differs between rows that were served and rows that were loaded: a model may not read it",
        ));
    }
    Ok(())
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
        match &self.source {
            Source::Vector { len, .. } => *len,
            Source::Expression(expression) if let Some(Kind::Vector(len)) = expression.kind() => len as usize,
            Source::Column(_) | Source::Expression(_) | Source::Category { .. } => 1,
        }
    }
}

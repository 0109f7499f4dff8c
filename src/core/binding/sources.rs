//! Finds the [`Computation`] of each feature of a model: the column or the expression that gives its values.
//!
//! A binding, which ties the model to a map, may list an expression for a feature under `[features]`. Any
//! other feature is read from the column of the same name. In both cases, the type of the values must suit
//! the elements of the model's input.
//!
//! The length of a list is not part of its type. So a list fills the elements of its input that the other
//! features leave, and a row whose list has another length is rejected. Nothing is padded or cut.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::{CREATED, Kind, Scalar, Schema};
use embergrid_catalog::ElementKind;
use embergrid_definitions::expr::{Expr, Scope};
use embergrid_types::{Categories, Error, ErrorDetail, KeyKind, Result};

use super::{
    codes::Codes,
    compiled::{Computation, FeaturePlan},
};

/// Plans a feature of an input whose elements have the type `element_kind`.
///
/// `find_source` finds the feature's values. If the feature has `categories`, the model gets the codes of
/// those values.
pub(super) fn plan(
    name: &str,
    element_kind: ElementKind,
    categories: Option<&Categories>,
    find_source: impl FnOnce(Element<'_>) -> Result<Computation>,
) -> Result<FeaturePlan> {
    let codes = categories.map(Codes::new);
    let element = Element { kind: element_kind, codes: codes.as_ref() };
    let values = find_source(element).map_err(|error| error.within(format_args!("feature `{name}`")))?;

    let source = match codes {
        Some(codes) => Computation::Category { of: Box::new(values), codes: Arc::new(codes) },
        None => values,
    };
    Ok(FeaturePlan { name: Arc::from(name), source })
}

/// Finds the values of a binding's feature: its entry in `expressions`, or else the column of the same name.
pub(super) fn find(
    name: &str,
    element: Element<'_>,
    expressions: &BTreeMap<String, String>,
    key_kind: Option<KeyKind>,
    schema: &Schema,
) -> Result<Computation> {
    let Some(text) = expressions.get(name) else {
        if let Err(error) = schema.require(name) {
            let example = format!("`features = {{ {name} = \"SQL\" }}`");
            let columns = error.hint.clone().unwrap_or_default();
            return Err(error.hint(format!("add it to the map, or to the binding as {example}; {columns}")));
        }
        return from_column(name, element, schema);
    };

    // The name of another column is not parsed, so it needs no quotes even if it is no SQL identifier.
    let text = text.trim();
    if schema.column(text).is_some() {
        return from_column(text, element, schema);
    }
    from_text(text, element, key_kind, schema)
}

/// Plans an expression that is already parsed, as an argument of `predict` in a query is. If it is just a
/// column, that column is read directly.
pub(super) fn from_parsed(expression: Expr, element: Element<'_>, schema: &Schema) -> Result<Computation> {
    let column = expression.as_column();
    let kind = match column {
        Some(column) => Some(schema.columns()[column].kind),
        None => expression.kind(),
    };
    if let Some(kind) = kind
        && !element.takes(kind)
        && !element.takes_several(kind)
    {
        return Err(wrong_type(format_args!("`{}`", expression.text()), kind, element));
    }

    Ok(match (column, kind) {
        (Some(column), Some(Kind::Vector(len))) => Computation::Vector { column, len: len as usize },
        (Some(column), Some(Kind::List(_))) => Computation::list(Computation::Column(column)),
        (Some(column), _) => Computation::Column(column),
        (None, _) => Computation::of_expression(expression),
    })
}

/// Gives the list among the features of an input its length: the elements of `width` that the others leave.
pub(super) fn size_list(features: &mut [FeaturePlan], width: usize) -> Result<()> {
    let others: usize = features.iter().map(FeaturePlan::width).sum();

    let mut lists = features.iter_mut().filter_map(|feature| match &mut feature.source {
        Computation::List { len, .. } if *len == 0 => Some((&feature.name, len)),
        _ => None,
    });
    let Some((name, len)) = lists.next() else { return Ok(()) };
    if let Some((other, _)) = lists.next() {
        return Err(Error::invalid(format!("the features `{name}` and `{other}` are both lists")).hint(
            "a list fills the elements that the other features leave, so an input can have only one: declare \
             the others as `vector<f32,N>`, or give each an input of its own",
        ));
    }

    // If the others leave nothing, the input is too narrow, which the caller reports.
    *len = width.saturating_sub(others).max(1);
    Ok(())
}

/// Plans to read the column `name`.
fn from_column(name: &str, element: Element<'_>, schema: &Schema) -> Result<Computation> {
    let column = schema.require(name)?;
    check_visible(column, schema)?;

    match schema.columns()[column].kind {
        kind if element.takes(kind) => Ok(Computation::Column(column)),
        kind @ Kind::Vector(len) if element.takes_several(kind) => {
            Ok(Computation::Vector { column, len: len as usize })
        }
        kind @ Kind::List(_) if element.takes_several(kind) => {
            Ok(Computation::list(Computation::Column(column)))
        }
        kind => Err(wrong_type(format_args!("the column `{name}`"), kind, element)
            .detail(ErrorDetail::ColumnType(name.to_owned()))
            .hint(format!(
                "give the feature an expression that makes it {}, under [features]",
                element.wanted()
            ))),
    }
}

/// Parses and plans the expression `text`.
fn from_text(
    text: &str,
    element: Element<'_>,
    key_kind: Option<KeyKind>,
    schema: &Schema,
) -> Result<Computation> {
    let expression = Expr::parse(text, &Scope::feature(schema, key_kind))?;
    for column in expression.columns() {
        check_visible(column, schema)?;
    }

    match expression.kind() {
        Some(kind) if element.takes(kind) || element.takes_several(kind) => {
            Ok(Computation::of_expression(expression))
        }
        Some(kind) => Err(wrong_type(format_args!("`{text}`"), kind, element)),
        None => Err(Error::invalid(format!("`{text}` is always null"))),
    }
}

/// The values that one element of an input accepts.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    kind: ElementKind,
    /// The codes of its categories, if the feature is categorical.
    codes: Option<&'a Codes>,
}

impl Element<'_> {
    /// Whether the element takes single values of this type: they have codes, or can be cast.
    fn takes(self, kind: Kind) -> bool {
        if let Some(codes) = self.codes {
            return codes.fit(kind);
        }
        if self.kind == ElementKind::Bytes {
            return kind == Kind::Bytes;
        }

        match kind {
            // These can also become texts, because each value has only one spelling.
            Kind::Bool | Kind::I32 | Kind::I64 => true,
            Kind::F32 | Kind::F64 | Kind::Timestamp => self.kind != ElementKind::Str,
            Kind::Str => self.kind == ElementKind::Str,
            Kind::Bytes | Kind::Vector(_) | Kind::List(_) => false,
        }
    }

    /// Whether the type is a vector or a list that can fill this element and the next ones.
    fn takes_several(self, kind: Kind) -> bool {
        match kind {
            _ if self.codes.is_some() => false,
            Kind::Vector(_) => self.takes(Kind::F32),
            Kind::List(list) => self.takes(list.element()),
            _ => false,
        }
    }

    /// The type that the element takes, for error messages.
    fn wanted(self) -> &'static str {
        match self.codes {
            Some(codes) => codes.kind(),
            None if self.kind == ElementKind::Str => "text",
            None if self.kind == ElementKind::Bytes => "bytes",
            None => "a number",
        }
    }
}

/// The error for a column or an expression of a type that the element does not take.
fn wrong_type(what: std::fmt::Arguments<'_>, kind: Kind, element: Element<'_>) -> Error {
    Error::invalid(format!("{what} is {kind}, not {}", element.wanted()))
}

/// Rejects the hidden columns, which the grid keeps for itself, as features.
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

impl Computation {
    /// Plans to evaluate an expression of any type.
    fn of_expression(expression: Expr) -> Computation {
        let is_list = matches!(expression.kind(), Some(Kind::List(_)));
        let values = Computation::Expression(Arc::new(expression));
        if is_list { Computation::list(values) } else { values }
    }

    /// Plans to read the lists that `of` gives. A constant has its own length. That of any other list is 0
    /// until [`size_list`] sets it.
    fn list(of: Computation) -> Computation {
        let len = match of.expression().and_then(Expr::as_constant) {
            Some(Scalar::List(list)) => list.len(),
            _ => 0,
        };
        Computation::List { of: Box::new(of), len }
    }

    /// The expression that computes the feature, unless it is read from a column.
    pub(super) fn expression(&self) -> Option<&Expr> {
        match self {
            Computation::Column(_) | Computation::Vector { .. } => None,
            Computation::Expression(expression) => Some(expression),
            Computation::Category { of, .. } | Computation::List { of, .. } => of.expression(),
        }
    }

    /// The columns that the feature reads.
    pub(super) fn columns(&self) -> Vec<usize> {
        match self {
            Computation::Column(column) | Computation::Vector { column, .. } => vec![*column],
            Computation::Expression(expression) => expression.columns().collect(),
            Computation::Category { of, .. } | Computation::List { of, .. } => of.columns(),
        }
    }
}

impl FeaturePlan {
    /// The number of elements that the feature fills in each row of its input.
    pub(super) fn width(&self) -> usize {
        match &self.source {
            Computation::Vector { len, .. } | Computation::List { len, .. } => *len,
            Computation::Expression(expression) if let Some(Kind::Vector(len)) = expression.kind() => {
                len as usize
            }
            Computation::Column(_) | Computation::Expression(_) | Computation::Category { .. } => 1,
        }
    }
}

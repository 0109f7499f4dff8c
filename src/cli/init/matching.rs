//! Finds the columns of the sample file that fill each input (*port*) of a model, for `embergrid init`.
//!
//! If the model file or the user lists the columns, [`by_list`] distributes them over the inputs. Otherwise
//! [`by_port`] gives each scalar input the column of its name, and fills the remaining inputs in the order of
//! the file, which is a guess.

use embergrid_catalog::ElementKind;
use embergrid_engine::{Dim, Port};
use embergrid_node::scoring::find_feature;
use embergrid_types::{Categories, CategoryValues, Error, Result, nearest};

use super::{
    features::{Found, Input, Trained},
    order,
    table::{ColumnStats, Table},
};

/// The names that pandas, XGBoost or LightGBM generate for the columns of a matrix, if the file has them all.
pub(super) fn numbered(table: &Table, ports: &[Port]) -> Option<Vec<String>> {
    let [port] = ports else { return None };
    let known = |name: String| table.columns.iter().any(|column| column.name == name).then_some(name);
    ["", "f", "Column_"]
        .iter()
        .find_map(|prefix| (0..width(port)?).map(|at| known(format!("{prefix}{at}"))).collect())
}

/// The inputs of a model whose columns are listed. A column of vectors fills as many elements as it has.
pub(super) fn by_list(
    table: &Table,
    ports: &[Port],
    kinds: &[ElementKind],
    trained: Trained<'_>,
) -> Result<Vec<Input>> {
    let mut left = trained.columns;
    let takes_numbers = kinds.iter().any(|kind| !matches!(kind, ElementKind::Str | ElementKind::Bytes));
    let elements = |name: &String| match find(name, table.columns.iter()).and_then(|column| column.vector_len)
    {
        Some(len) if takes_numbers => len as usize,
        _ => 1,
    };

    let named: usize = left.iter().map(&elements).sum();
    if let Some(wanted) = ports.iter().map(width).sum::<Option<usize>>().filter(|wanted| *wanted != named) {
        return Err(Error::invalid(format!("the model takes {wanted} features, and {named} are named")));
    }

    // Each input takes as many of the remaining columns as fit its width.
    let input = |(port, kind): (&Port, &ElementKind)| {
        let mut filled = 0;
        let fitting = left.iter().take_while(|name| {
            filled += elements(name);
            width(port).is_none_or(|width| filled <= width)
        });
        let (columns, rest) = left.split_at(fitting.count());
        left = rest;
        Input::trained(port, *kind, table, Trained { columns, ..trained })
    };
    ports.iter().zip(kinds).map(input).collect()
}

/// The inputs of a model that does not name its columns: by the names of its ports, or by their order.
pub(super) fn by_port(
    table: &Table,
    ports: &[Port],
    kinds: Vec<ElementKind>,
    expected: &[String],
) -> Result<Vec<Input>> {
    let mut free: Vec<&ColumnStats> =
        table.columns.iter().filter(|column| !expected.contains(&column.name)).collect();
    let mut named = Vec::new();
    for (port, kind) in ports.iter().zip(&kinds) {
        named.push(take_named(&mut free, table, port, *kind)?);
    }

    // If other inputs matched by name, an unmatched one must not take a leftover column: it may be the label.
    let nameless = ports.iter().zip(&named).find(|(port, named)| named.is_none() && width(port) == Some(1));
    if let Some((port, _)) = nameless
        && named.iter().any(Option::is_some)
    {
        return Err(no_column(&format!("the model takes `{}`, which is", port.name), &port.name, table));
    }

    // The total width of the text inputs, or of the numeric inputs, that did not match by name.
    let open = |texts: bool| -> Option<usize> {
        let all = ports.iter().zip(&kinds).zip(&named);
        let open = all.filter(|((_, kind), named)| named.is_none() && (**kind == ElementKind::Str) == texts);
        open.map(|((port, _), _)| width(port)).sum()
    };
    let mut texts = order::choose(&free, true, open(true), table)?;
    free.retain(|column| texts.0.iter().all(|text| text.name != column.name));
    let mut numbers = order::choose(&free, false, open(false), table)?;

    let inputs = ports.iter().zip(kinds).zip(named).map(|((port, kind), named)| {
        if let Some(column) = named {
            return Input::new(port, kind, &[column], Found::ByName);
        }
        let (left, found) = if kind == ElementKind::Str { &mut texts } else { &mut numbers };
        let taken: Vec<&ColumnStats> =
            left.drain(..width(port).unwrap_or(usize::MAX).min(left.len())).collect();
        Input::new(port, kind, &taken, *found)
    });
    Ok(inputs.collect())
}

/// Removes from `free` the column named like a scalar input, which may be the key. Fails if its type does not
/// fit.
fn take_named<'t>(
    free: &mut Vec<&'t ColumnStats>,
    table: &'t Table,
    port: &Port,
    kind: ElementKind,
) -> Result<Option<&'t ColumnStats>> {
    if width(port) != Some(1) {
        return Ok(None);
    }
    // TensorFlow's exporter calls the input `amount` `serving_default_amount:0`.
    let bare = port.name.trim_start_matches("serving_default_").trim_end_matches(":0");
    let candidates = free.iter().copied().chain(&table.key_column);
    let Some(found) = find(&port.name, candidates.clone()).or_else(|| find(bare, candidates)) else {
        return Ok(None);
    };

    if !found.mostly_fills(kind) {
        return Err(misfit(&format!("the model takes `{}` as {kind}, which is", port.name), found));
    }
    free.retain(|column| !std::ptr::eq(*column, found));
    Ok(Some(found))
}

/// The column that the model was trained with under that name; it may be the key.
pub(super) fn trained_column<'t>(
    name: &str,
    kind: ElementKind,
    categories: Option<&Categories>,
    table: &'t Table,
) -> Result<&'t ColumnStats> {
    let what = format!("the model was trained with `{name}`, which is");
    let Some(column) = find(name, table.columns.iter().chain(&table.key_column)) else {
        return Err(no_column(&what, name, table));
    };
    if !are_texts(categories) && column.vector_len.is_none() && !column.mostly_fills(kind) {
        return Err(misfit(&what, column));
    }
    Ok(column)
}

/// Whether the categories are strings.
pub(super) fn are_texts(categories: Option<&Categories>) -> bool {
    categories.is_some_and(|known| matches!(known.values, CategoryValues::Texts(_)))
}

/// The error for a feature without a column. `what` begins the sentence, and ends in "which is".
fn no_column(what: &str, name: &str, table: &Table) -> Error {
    if table.ignored.iter().any(|ignored| ignored == name) {
        return Error::invalid(format!("{what} not a valid column name"))
            .hint("rename it in the file, and list the columns in order with `--features`");
    }
    let error = Error::invalid(format!("{what} not a column of the file"));
    match nearest(name, table.columns.iter().map(|column| column.name.as_str())) {
        Some(near) => error.hint(format!("the nearest is `{near}`")),
        None => error.hint("the file needs a column for each feature"),
    }
}

/// The error for a column of text where the model takes numbers. `what` begins the sentence.
fn misfit(what: &str, column: &ColumnStats) -> Error {
    let cell = column.first_text.as_deref().unwrap_or_default();
    let error = Error::invalid(format!("{what} {} here, not a number: it has `{cell:.40}`", column.kind()));
    error.hint(
        "give `--null` for missing values or `--decimal` for the decimal separator; this model takes \
         categories as numeric codes",
    )
}

fn find<'t>(
    name: &str,
    mut columns: impl Iterator<Item = &'t ColumnStats> + Clone,
) -> Option<&'t ColumnStats> {
    columns.nth(find_feature(name, columns.clone().map(|column| column.name.as_str()))?)
}

/// The number of elements per row, if the shape is fixed.
fn width(port: &Port) -> Option<usize> {
    port.shape.iter().skip(1).try_fold(1, |product: usize, dim| match dim {
        Dim::Fixed(size) => product.checked_mul(*size),
        Dim::Named(_) | Dim::Unknown => None,
    })
}

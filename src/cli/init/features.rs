//! Which columns feed which inputs of the model.

use super::table::{Seen, Table};
use embergrid_base::{
    row::Kind,
    types::{Categories, CategoryValues, Error, Result, nearest},
};
use embergrid_core::catalog::{ElementKind, InputFile, Manifest, NullPolicy};
use embergrid_engine::{Dim, Format, Missing, Model, Port};
use embergrid_node::scoring::{element_kind, kind_of};

/// Which columns feed which inputs of the model.
#[derive(Debug)]
pub(super) struct Features {
    pub(super) inputs: Vec<Input>,
    /// The feature that is the key of the rows, if the model reads it.
    pub(super) key: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Input {
    /// The graph's name.
    pub(super) name: String,
    pub(super) kind: ElementKind,
    /// Columns in tensor order.
    pub(super) columns: Vec<String>,
    pub(super) found: Found,
    /// By column: whether its values are texts that the model knows by codes. Empty: there are no categories.
    text_categories: Vec<bool>,
    /// Whether a missing number is passed on: the model knows them, or the file has some.
    passes_missing: bool,
    /// The text that stands for a missing one.
    pub(super) missing: Option<String>,
}

/// What a model's file says beside its ports.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trained<'a> {
    /// What it calls the columns of its one input.
    pub(super) columns: &'a [String],
    /// What it knows of their categories.
    pub(super) categories: &'a [Option<Categories>],
    /// By input: the value that it takes for a missing one.
    pub(super) missing: &'a [Option<Missing>],
}

impl<'a> Trained<'a> {
    pub(super) fn of(model: &'a Model) -> Self {
        let summary = model.summary();
        Trained { columns: &summary.features, categories: &summary.categories, missing: &summary.missing }
    }
}

/// How the columns of an input were found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The input is named like the column.
    ByName,
    /// The file has as many numbers as the model takes.
    ByOrder,
    /// The file has more numbers than the model takes: these came first, or are not named like a target.
    First,
}

/// Names that people give to what a model predicts.
const TARGETS: [&str; 14] = [
    "target",
    "label",
    "y",
    "class",
    "outcome",
    "diagnosis",
    "response",
    "is_fraud",
    "fraud",
    "churn",
    "churned",
    "default",
    "price",
    "survived",
];

impl Features {
    /// Matches columns to inputs, by name where the names agree, then by order.
    pub(super) fn find(table: &Table, ports: &[Port], trained: Trained<'_>) -> Result<Features> {
        let kinds = ports.iter().map(element_kind).collect::<Result<Vec<ElementKind>>>()?;
        let mut inputs = match (ports, &kinds[..], trained.columns) {
            ([port], [kind], [_, ..]) => vec![Input::trained(port, *kind, table, trained)?],
            _ => by_port(table, ports, kinds)?,
        };
        for (input, missing) in inputs.iter_mut().zip(trained.missing) {
            match missing {
                Some(Missing::Nan) => input.passes_missing = true,
                Some(Missing::Text(text)) => input.missing = Some((*text).to_owned()),
                None => {}
            }
        }
        inputs.iter().try_for_each(|input| input.check_missing(table))?;
        let key = table.key.name();
        let reads_key = inputs.iter().any(|input| input.columns.iter().any(|column| column == key));
        Ok(Features { inputs, key: reads_key.then(|| key.to_owned()) })
    }

    /// What the schema says of a column: what the model reads it as, whatever the sample happens to hold.
    pub(super) fn kind_of(&self, column: &Seen) -> Kind {
        let Some((input, at)) = self.reader(column) else { return column.kind() };
        match input.text_categories.get(at) {
            Some(true) => Kind::Str,
            // Codes stand for whole numbers.
            Some(false) if matches!(column.kind(), Kind::I64 | Kind::Bool) => column.kind(),
            _ if input.kind == ElementKind::Str => Kind::Str,
            _ if matches!(input.kind, ElementKind::F32 | ElementKind::F64) || column.kind() == Kind::Str => {
                column.number_kind()
            }
            _ => column.kind(),
        }
    }

    /// Whether a cell of the column may be empty.
    pub(super) fn is_nullable(&self, column: &Seen) -> bool {
        let takes_null = |(input, _): (&Input, _)| input.passes_missing || input.missing.is_some();
        column.empty > 0 || self.reader(column).is_none_or(takes_null)
    }

    /// The input that reads a column, and the column's place in it.
    fn reader(&self, column: &Seen) -> Option<(&Input, usize)> {
        let place = |input: &Input| input.columns.iter().position(|name| *name == column.name);
        self.inputs.iter().find_map(|input| Some((input, place(input)?)))
    }

    /// Whether columns were matched by order alone.
    pub(super) fn are_guessed(&self) -> bool {
        self.inputs.iter().any(|input| input.found != Found::ByName)
    }

    /// The manifest that says so, without what the outputs are called.
    pub(super) fn manifest(&self, name: &str, format: Format) -> Manifest {
        let inputs = self.inputs.iter().map(|input| InputFile {
            name: input.name.clone(),
            kind: input.kind,
            features: input.columns.clone(),
            null: input.null(),
            missing: input.missing.clone(),
        });
        Manifest {
            format: 1,
            name: name.to_owned(),
            version: 1,
            file: format.files()[0].to_owned(),
            kind: kind_of(format),
            inputs: inputs.collect(),
            outputs: Vec::new(),
            golden: None,
            training: None,
        }
    }
}

/// The inputs of a model that does not name its columns: by the names of its ports, or by their order.
fn by_port(table: &Table, ports: &[Port], kinds: Vec<ElementKind>) -> Result<Vec<Input>> {
    let mut free: Vec<&Seen> = table.columns.iter().collect();
    let mut named = Vec::new();
    for (port, kind) in ports.iter().zip(&kinds) {
        named.push(take_named(&mut free, table, port, *kind)?);
    }
    // Where names mean something, an input without a column must not take whatever is left: that may be the label.
    let nameless = ports.iter().zip(&named).find(|(port, named)| named.is_none() && width(port) == Some(1));
    if let Some((port, _)) = nameless.filter(|_| named.iter().any(Option::is_some)) {
        return Err(no_column(&format!("the model takes `{}`, which is", port.name), &port.name, table));
    }
    // Elements of the inputs that no column is named like.
    let open = |texts: bool| -> Option<usize> {
        let all = ports.iter().zip(&kinds).zip(&named);
        let open = all.filter(|((_, kind), named)| named.is_none() && (**kind == ElementKind::Str) == texts);
        open.map(|((port, _), _)| width(port)).sum()
    };
    let (texts, numbers): (Vec<&Seen>, Vec<&Seen>) =
        free.into_iter().partition(|column| column.kind() == Kind::Str);
    let numbers = numbers.into_iter().filter(|column| column.fills(ElementKind::F64)).collect();
    let mut texts = InOrder::new(texts, open(true), table, "texts")?;
    let mut numbers = InOrder::new(numbers, open(false), table, "numbers")?;
    let inputs = ports.iter().zip(kinds).zip(named).map(|((port, kind), named)| match (named, kind) {
        (Some(column), _) => Input::new(port, kind, &[column], Found::ByName),
        (None, ElementKind::Str) => texts.fill(port, kind),
        (None, _) => numbers.fill(port, kind),
    });
    Ok(inputs.collect())
}

/// The column that a scalar input is named like, no longer free; it may be the key. One of another type is refused.
fn take_named<'t>(
    free: &mut Vec<&'t Seen>,
    table: &'t Table,
    port: &Port,
    kind: ElementKind,
) -> Result<Option<&'t Seen>> {
    if width(port) != Some(1) {
        return Ok(None);
    }
    let key = || table.key_column.as_ref().filter(|key| alike(&key.name, &port.name));
    let Some(found) = find(&port.name, free).copied().or_else(key) else { return Ok(None) };
    if !found.fills(kind) {
        return Err(misfit(&format!("the model takes `{}` as {kind}, which is", port.name), found));
    }
    free.retain(|column| !std::ptr::eq(*column, found));
    Ok(Some(found))
}

/// Columns that inputs take in their order.
struct InOrder<'t> {
    columns: std::vec::IntoIter<&'t Seen>,
    found: Found,
}

impl<'t> InOrder<'t> {
    /// The first `wanted` of the columns, preferably without what looks like a target.
    fn new(free: Vec<&'t Seen>, wanted: Option<usize>, table: &Table, what: &str) -> Result<Self> {
        let is_target = |column: &&Seen| TARGETS.iter().any(|target| alike(&column.name, target));
        let wanted = wanted.unwrap_or_else(|| free.iter().filter(|column| !is_target(column)).count());
        if free.len() < wanted {
            let shown = if table.key.is_made_up() {
                String::new()
            } else {
                format!(" beside the key `{}`", table.key.name())
            };
            return Err(Error::invalid(format!(
                "the model takes {wanted} {what} a row, the file has {} columns of {what}{shown}",
                free.len()
            ))
            .hint("the file needs a column for each feature; `--key` names another key"));
        }
        if free.len() == wanted {
            return Ok(InOrder { columns: free.into_iter(), found: Found::ByOrder });
        }
        let likely: Vec<&Seen> = free.iter().copied().filter(|column| !is_target(column)).collect();
        let mut chosen = if likely.len() < wanted { free } else { likely };
        chosen.truncate(wanted);
        Ok(InOrder { columns: chosen.into_iter(), found: Found::First })
    }

    /// An input of the next ones.
    fn fill(&mut self, port: &Port, kind: ElementKind) -> Input {
        let taken: Vec<&Seen> = self.columns.by_ref().take(width(port).unwrap_or(usize::MAX)).collect();
        Input::new(port, kind, &taken, self.found)
    }
}

/// The column that the model was trained with under that name; it may be the key.
fn trained_column<'t>(
    name: &str,
    kind: ElementKind,
    categories: Option<&Categories>,
    table: &'t Table,
) -> Result<&'t Seen> {
    let what = format!("the model was trained with `{name}`, which is");
    let key = || table.key_column.as_ref().filter(|key| alike(&key.name, name));
    let Some(column) = find(name, &table.columns).or_else(key) else {
        return Err(no_column(&what, name, table));
    };
    if !are_texts(categories) && !column.fills(kind) {
        return Err(misfit(&what, column));
    }
    Ok(column)
}

/// Whether the model knows texts by codes.
fn are_texts(categories: Option<&Categories>) -> bool {
    categories.is_some_and(|known| matches!(known.values, CategoryValues::Texts(_)))
}

fn no_column(what: &str, name: &str, table: &Table) -> Error {
    let error = Error::invalid(format!("{what} no column of the file"));
    match nearest(name, table.columns.iter().map(|column| column.name.as_str())) {
        Some(near) => error.hint(format!("the nearest is `{near}`")),
        None => error.hint("the file needs a column for each feature"),
    }
}

fn misfit(what: &str, column: &Seen) -> Error {
    Error::invalid(format!("{what} {} here, not a number", column.kind()))
        .hint("of a column of categories the model takes their codes")
}

/// The column of a name; else the only one whose letters and digits are the same.
fn find<'t, C: std::borrow::Borrow<Seen>>(name: &str, columns: &'t [C]) -> Option<&'t C> {
    let exact = columns.iter().find(|column| (*column).borrow().name == name);
    exact.or_else(|| {
        let mut near = columns.iter().filter(|column| alike(&(*column).borrow().name, name));
        near.next().filter(|_| near.next().is_none())
    })
}

/// Elements a row, if the shape says so.
fn width(port: &Port) -> Option<usize> {
    port.shape.iter().skip(1).try_fold(1, |product: usize, dim| match dim {
        Dim::Fixed(size) => product.checked_mul(*size),
        Dim::Named(_) | Dim::Unknown => None,
    })
}

fn alike(a: &str, b: &str) -> bool {
    let plain = |name: &str| -> String {
        name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
    };
    plain(a) == plain(b)
}

impl Input {
    fn new(port: &Port, kind: ElementKind, columns: &[&Seen], found: Found) -> Self {
        let is_float = matches!(kind, ElementKind::F32 | ElementKind::F64);
        let has_nulls = columns.iter().any(|column| column.empty > 0);
        Input {
            name: port.name.clone(),
            kind,
            columns: columns.iter().map(|column| column.name.clone()).collect(),
            found,
            text_categories: Vec::new(),
            passes_missing: is_float && has_nulls,
            missing: None,
        }
    }

    /// The one input of a model that names its columns.
    fn trained(port: &Port, kind: ElementKind, table: &Table, trained: Trained<'_>) -> Result<Self> {
        let categories = |at: usize| trained.categories.get(at).and_then(Option::as_ref);
        let column = |(at, name): (usize, &String)| trained_column(name, kind, categories(at), table);
        let columns = trained.columns.iter().enumerate().map(column).collect::<Result<Vec<&Seen>>>()?;
        let text_categories = match trained.categories.iter().any(Option::is_some) {
            true => trained.categories.iter().map(|known| are_texts(known.as_ref())).collect(),
            false => Vec::new(),
        };
        Ok(Input { text_categories, ..Input::new(port, kind, &columns, Found::ByName) })
    }

    /// Null becomes NaN where the model or the rows know missing numbers.
    pub(super) fn null(&self) -> NullPolicy {
        if self.passes_missing { NullPolicy::Nan } else { NullPolicy::Reject }
    }

    /// Refuses a file whose own rows the model could not take.
    fn check_missing(&self, table: &Table) -> Result<()> {
        let is_missing = |column: &&Seen| column.empty > 0 && self.columns.contains(&column.name);
        match table.columns.iter().find(is_missing) {
            Some(column) if !self.passes_missing && self.missing.is_none() => Err(Error::invalid(format!(
                "the column `{}` has {} empty cells, and the model has no {} for a missing one",
                column.name,
                column.empty,
                if self.kind == ElementKind::Str { "category" } else { "number" }
            ))
            .hint("fill them as the model's training did, or leave these rows out")),
            _ => Ok(()),
        }
    }
}

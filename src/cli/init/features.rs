//! Assigns the columns of the sample file to the inputs of the model, for `embergrid init`.
//!
//! A *feature* is a column that the model reads. The `matching` module finds the columns. This one keeps the
//! result, with how certain it is and how each input treats a missing value, and derives from it the column
//! types of the schema and the inputs of the *manifest*, the file that describes a model for a deploy.

use embergrid_base::row::{Kind, Schema};
use embergrid_catalog::{ElementKind, InputFile, Manifest, NullPolicy};
use embergrid_engine::{Format, Missing, Model, Port};
use embergrid_node::scoring::{element_kind, kind_of};
use embergrid_types::{Categories, CategoryValues, Error, Result};

use super::{
    matching::{are_texts, by_list, by_port, numbered, trained_column},
    table::{ColumnStats, Table},
};

/// The columns of each model input.
#[derive(Debug)]
pub(super) struct Features {
    pub(super) inputs: Vec<Input>,
    /// The feature that is the key of the rows, if the model reads it.
    pub(super) key: Option<String>,
    /// The columns of lists that share an input of floats with another. An input takes only one list, so
    /// these become vectors if they can.
    crowded_lists: Vec<String>,
}

/// One input tensor of the model, and the columns that fill it.
#[derive(Debug, PartialEq)]
pub(super) struct Input {
    /// The input's name in the graph.
    pub(super) name: String,
    pub(super) kind: ElementKind,
    /// Columns in tensor order.
    pub(super) columns: Vec<String>,
    pub(super) found: Found,
    /// For each column, whether its categories are strings (or else integers); `None` if it has no
    /// categories.
    text_categories: Vec<Option<bool>>,
    /// Whether null is passed to the model as NaN: the model supports it, or the file has empty cells.
    passes_missing: bool,
    /// The string that replaces a missing value.
    pub(super) missing: Option<String>,
}

/// Training metadata from the model file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trained<'a> {
    /// The columns of its inputs in order, if the file or the user names them.
    pub(super) columns: &'a [String],
    /// The categories of each column, if known.
    pub(super) categories: &'a [Option<Categories>],
    /// The columns of `--expect` and the map's labels, which are not features.
    pub(super) expected: &'a [String],
    /// The placeholder for a missing value, for each input.
    pub(super) missing: &'a [Option<Missing>],
}

impl<'a> Trained<'a> {
    pub(super) fn of(model: &'a Model) -> Self {
        let summary = model.summary();
        Trained {
            columns: &summary.features,
            categories: &summary.categories,
            expected: &[],
            missing: &summary.missing,
        }
    }
}

/// The rule that matched columns to an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The input is named like the column.
    ByName,
    /// The file has exactly as many numeric columns as the model takes.
    ByOrder,
    /// The file has more: these are the first that are not named like a label.
    First,
    /// They are the features of the previous version.
    Inherited,
}

impl Features {
    /// Matches columns to inputs, by name where the names agree, then by order.
    pub(super) fn find(table: &Table, ports: &[Port], trained: Trained<'_>) -> Result<Features> {
        let kinds = ports.iter().map(element_kind).collect::<Result<Vec<ElementKind>>>()?;
        let mut inputs = match (trained.columns, numbered(table, ports)) {
            ([], None) => by_port(table, ports, kinds, trained.expected)?,
            ([], Some(columns)) => by_list(table, ports, &kinds, Trained { columns: &columns, ..trained })?,
            _ => by_list(table, ports, &kinds, trained)?,
        };

        for (input, missing) in inputs.iter_mut().zip(trained.missing) {
            match missing {
                Some(Missing::Nan) => input.passes_missing = true,
                Some(Missing::Text(text)) => input.missing = Some((*text).to_owned()),
                None => {}
            }
        }

        for input in &inputs {
            input.reject_fractions(table, ColumnStats::is_mostly_fractions)?;
        }

        let key = table.key.name();
        let reads_key = inputs.iter().any(|input| input.columns.iter().any(|column| column == key));
        let crowded_lists = inputs.iter().flat_map(|input| input.crowded_lists(table)).collect();
        Ok(Features { inputs, key: reads_key.then(|| key.to_owned()), crowded_lists })
    }

    /// Rejects any fraction for an integer input if the map already stores the column as floats: it would be
    /// truncated.
    pub(super) fn check_existing(&self, table: &Table, schema: &Schema) -> Result<()> {
        let is_cut = |seen: &ColumnStats| {
            seen.fractions > 0
                && schema.named(&seen.name).is_some_and(|column| matches!(column.kind, Kind::F32 | Kind::F64))
        };
        self.inputs.iter().try_for_each(|input| input.reject_fractions(table, is_cut))
    }

    /// The type of a column in the schema. The model's input takes precedence over the sample.
    pub(super) fn kind_of(&self, column: &ColumnStats) -> Kind {
        let Some((input, at)) = self.reader(column) else {
            return if column.is_epoch { Kind::Timestamp } else { column.kind() };
        };

        if self.crowded_lists.contains(&column.name)
            && let Some(vector) = column.exact_vector()
        {
            return vector;
        }
        if column.vector_len.is_some() && !matches!(input.kind, ElementKind::Str | ElementKind::Bytes) {
            return column.kind();
        }

        let read_as = match input.text_categories.get(at).copied().flatten() {
            Some(true) => Kind::Str,
            Some(false) if column.kind() == Kind::I64 => Kind::I64,
            _ => input.kind.column_kind(),
        };
        column.values.text_feature_kind(read_as)
    }

    /// Whether a cell of the column may be empty.
    pub(super) fn is_nullable(&self, column: &ColumnStats) -> bool {
        let takes_null = |(input, _): (&Input, _)| input.passes_missing || input.missing.is_some();
        column.empty > 0 || self.reader(column).is_none_or(takes_null)
    }

    /// The input that reads a column, and the column's index in it.
    fn reader(&self, column: &ColumnStats) -> Option<(&Input, usize)> {
        let index = |input: &Input| input.columns.iter().position(|name| *name == column.name);
        self.inputs.iter().find_map(|input| Some((input, index(input)?)))
    }

    /// The columns to read verbatim, because one of the null markers, such as `NA`, is a category of the
    /// model.
    pub(super) fn verbatim(&self, categories: &[Option<Categories>], nulls: &[String]) -> Vec<String> {
        let is_word = |known: &Categories| match &known.values {
            CategoryValues::Texts(texts) => texts.iter().any(|text| nulls.contains(text)),
            _ => false,
        };
        let columns = self.columns().into_iter().zip(categories);
        columns.filter(|(_, known)| known.as_ref().is_some_and(is_word)).map(|(name, _)| name).collect()
    }

    /// The columns of all inputs, in order.
    pub(super) fn columns(&self) -> Vec<String> {
        self.inputs.iter().flat_map(|input| input.columns.clone()).collect()
    }

    /// Marks the columns as inherited from the previous version.
    pub(super) fn inherited(mut self) -> Self {
        for input in &mut self.inputs {
            input.found = Found::Inherited;
        }
        self
    }

    /// Whether the columns of any input were found other than by name.
    pub(super) fn are_guessed(&self) -> bool {
        self.inputs.iter().any(|input| input.found != Found::ByName)
    }

    /// A manifest with these inputs and no outputs.
    pub(super) fn manifest(&self, name: &str, format: Format) -> Manifest {
        let inputs = self.inputs.iter().map(|input| InputFile {
            name: input.name.clone(),
            kind: input.kind,
            shape: Vec::new(),
            features: input.columns.clone(),
            null: input.null(),
            missing: input.missing.clone(),
        });
        Manifest { inputs: inputs.collect(), ..Manifest::new(name, format.files()[0], kind_of(format)) }
    }
}

impl Input {
    /// The list columns of the input, if it takes floats and has more than one.
    fn crowded_lists(&self, table: &Table) -> Vec<String> {
        let is_own_list = |column: &&ColumnStats| {
            matches!(column.kind(), Kind::List(_)) && self.columns.contains(&column.name)
        };
        let lists =
            Vec::from_iter(table.columns.iter().filter(is_own_list).map(|column| column.name.clone()));

        let takes_floats = matches!(self.kind.column_kind(), Kind::F32 | Kind::F64);
        if takes_floats && lists.len() > 1 { lists } else { Vec::new() }
    }

    pub(super) fn new(port: &Port, kind: ElementKind, columns: &[&ColumnStats], found: Found) -> Self {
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

    /// Creates an input that reads the columns listed in `trained`.
    pub(super) fn trained(
        port: &Port,
        kind: ElementKind,
        table: &Table,
        trained: Trained<'_>,
    ) -> Result<Self> {
        let categories = |at: usize| trained.categories.get(at).and_then(Option::as_ref);
        let column = |(at, name): (usize, &String)| trained_column(name, kind, categories(at), table);
        let columns =
            trained.columns.iter().enumerate().map(column).collect::<Result<Vec<&ColumnStats>>>()?;

        let text_categories = trained
            .categories
            .iter()
            .map(|known| known.as_ref().map(|known| are_texts(Some(known))))
            .collect();
        Ok(Input { text_categories, ..Input::new(port, kind, &columns, Found::ByName) })
    }

    /// The null policy for the manifest.
    pub(super) fn null(&self) -> NullPolicy {
        if self.passes_missing { NullPolicy::Nan } else { NullPolicy::Reject }
    }

    fn takes_integers(&self) -> bool {
        matches!(self.kind, ElementKind::I32 | ElementKind::I64)
    }

    /// Rejects the columns that `has_fractions` picks, if this input takes integers.
    fn reject_fractions(&self, table: &Table, has_fractions: impl Fn(&ColumnStats) -> bool) -> Result<()> {
        if !self.takes_integers() {
            return Ok(());
        }

        let is_cut = |column: &&ColumnStats| has_fractions(column) && self.columns.contains(&column.name);
        if let Some(column) = table.columns.iter().find(is_cut) {
            return Err(Error::invalid(format!(
                "the column `{}` has fractions, but the input `{}` takes integers",
                column.name, self.name
            ))
            .hint("export the model with a float input, or round the column as in training"));
        }
        Ok(())
    }
}

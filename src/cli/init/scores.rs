//! Chooses and names the score columns, in which a map stores the model's outputs, for `embergrid init`.
//!
//! A model often gives more than is worth storing, such as a class and the probabilities of both classes. The
//! useful elements become columns, and the others appear as comments in the generated files, for the user to
//! enable.

use embergrid_base::row::Kind;
use embergrid_catalog::{ElementKind, OutputSignature, Quantity};
use embergrid_engine::processing::{CONFIDENCE, EMBEDDING, LABEL};
use embergrid_types::{Error, Result, label_words, positive_class};

use super::{existing::Existing, table::Table};

/// Outputs with more elements than this get no columns.
const MAX_ELEMENTS: usize = 64;

/// The score columns of the schema and the binding.
#[derive(Debug)]
pub(super) struct Scores {
    pub(super) columns: Vec<Score>,
    /// Outputs with named elements, for the manifest.
    pub(super) labelled: Vec<(String, Vec<String>)>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Score {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The output element, as a binding names it.
    pub(super) element: String,
    /// Whether it is stored, or only offered in a comment.
    pub(super) stored: bool,
}

/// The elements of an output that are stored.
#[derive(Clone, Copy, PartialEq)]
enum Stored {
    None,
    /// The positive class of a binary classifier, by its index among the labels.
    Positive(usize),
    All,
}

impl Scores {
    /// Chooses the outputs to store:
    ///
    /// - An embedding becomes one vector column.
    /// - Of a softmax head, the label and its confidence are stored.
    /// - Otherwise the float outputs are stored, or the labels if there are no floats. Of two classes, only
    ///   the positive one is stored if their labels tell which that is.
    pub(super) fn choose(table: &Table, outputs: &[OutputSignature]) -> Result<Scores> {
        let mut scores = Scores { columns: Vec::new(), labelled: Vec::new() };
        let is_number = |output: &OutputSignature| matches!(output.kind, ElementKind::F32 | ElementKind::F64);
        let (vectors, mut few): (Vec<_>, Vec<_>) =
            outputs.iter().partition(|output| output.name == EMBEDDING && is_number(output));
        few.retain(|output| (1..=MAX_ELEMENTS).contains(&output.elements.len()));

        for OutputSignature { name, elements, .. } in vectors {
            let column = scores.free_name(table, name.clone());
            let kind = Kind::Vector(elements.len() as u32);
            scores.columns.push(Score { name: column, kind, element: name.clone(), stored: true });
        }

        let has_numbers = few.iter().any(|output| is_number(output));
        let has_label = outputs.iter().any(|output| !is_number(output) && output.elements.len() == 1);
        let best_class = [LABEL, CONFIDENCE];
        let has_best_class = best_class.iter().all(|name| outputs.iter().any(|output| output.name == *name));
        for output in few {
            let is_classifier = has_label || !output.is_numbered() || output.negative_class.is_some();
            let stored = match positive_class(&Vec::from_iter(output.labels()), None) {
                _ if has_best_class && best_class.contains(&output.name.as_str()) => Stored::All,
                _ if has_best_class => Stored::None,
                _ if has_numbers && !is_number(output) => Stored::None,
                Some(0) if output.lacks_complement(outputs) => Stored::All,
                Some(at) if is_classifier => Stored::Positive(at),
                _ => Stored::All,
            };
            scores.add(table, output, outputs, stored);
        }

        if !scores.columns.is_empty() {
            return Ok(scores);
        }
        let shown = outputs.iter().map(|output| format!("`{}` gives {}", output.name, output.elements.len()));
        Err(Error::invalid(format!(
            "no output of the model can be a score: for one row {}",
            shown.collect::<Vec<_>>().join(", ")
        ))
        .hint(format!(
            "a score is one number or label; outputs of more than {MAX_ELEMENTS} elements are skipped"
        )))
    }

    /// The score columns that the map's binding in the cluster fills now; `None` if there is no such binding.
    /// A binding ties a model's outputs to the columns of a map.
    pub(super) fn held(&self, existing: &Existing) -> Option<Scores> {
        let schema = existing.map.as_ref()?.schema.as_ref()?;
        let score = |(name, element): (&String, &String)| {
            let kind = schema.columns().iter().find(|column| column.name == *name)?.kind;
            Some(Score { name: name.clone(), kind, element: element.clone(), stored: true })
        };
        let columns = existing.held.iter().map(score).collect::<Option<Vec<_>>>()?;
        (!columns.is_empty()).then(|| Scores { columns, labelled: self.labelled.clone() })
    }

    /// Adds a column for each element of `output`, which is one of `outputs`.
    fn add(&mut self, table: &Table, output: &OutputSignature, outputs: &[OutputSignature], stored: Stored) {
        // A binary classifier may output only the positive class. The negative class, which is the first
        // label, then gets a column only if it is stored and can be computed.
        let is_implied = output.negative_class.is_some() && stored == Stored::Positive(1);
        let first = usize::from(is_implied || output.lacks_complement(outputs));
        let output_name = &output.name;
        let elements = Vec::from_iter(output.labels().skip(first));

        for (at, word) in label_words(&elements).into_iter().enumerate() {
            let name = match elements[at].starts_with(char::is_alphabetic) {
                _ if is_implied || output.labels().count() == 1 => plain(single_name(output_name)),
                true => word,
                false => format!("{}_{word}", plain(output_name)),
            };
            self.columns.push(Score {
                name: self.free_name(table, name),
                kind: column_kind(output.kind),
                element: Quantity::new(output, first + at, outputs).to_string(),
                stored: stored == Stored::All || stored == Stored::Positive(first + at),
            });
        }

        if output.negative_class.is_some() || (elements.len() > 1 && !output.is_numbered()) {
            self.labelled.push((output_name.clone(), output.labels().map(str::to_owned).collect()));
        }
    }

    /// Prefixes `name` with `score_` until it is unique, and is not the reserved name `this`.
    fn free_name(&self, table: &Table, mut name: String) -> String {
        let taken = |name: &str| {
            table.key.name() == name
                || name == "this"
                || table.columns.iter().any(|column| column.name == name)
                || self.columns.iter().any(|score| score.name == name)
        };
        while taken(&name) {
            name = format!("score_{name}");
        }
        name
    }
}

/// An output's name in letters, digits and `_`.
fn plain(name: &str) -> String {
    let plain: String = name.chars().map(|c| if c.is_alphanumeric() { c } else { '_' }).take(48).collect();
    match plain.trim_matches('_') {
        "" => "score".to_owned(),
        plain => plain.to_owned(),
    }
}

/// The output's name, or `prediction` for an exporter's default name.
fn single_name(output: &str) -> &str {
    match output.to_lowercase().as_str() {
        "variable" | "output" | "output_0" | "y" => "prediction",
        _ => output,
    }
}

fn column_kind(kind: ElementKind) -> Kind {
    if kind == ElementKind::I32 { Kind::I32 } else { kind.column_kind() }
}

//! The meaning of a score column, independent of the model's version.
//!
//! The text in a binding file is resolved once, when the binding is applied. From then on the column follows
//! the class label and the role of the output, wherever a version has them.

use std::fmt;

use embergrid_types::{Error, Result, canonical_label, class_number, is_same_class, named_class, nearest};
use serde::{Deserialize, Serialize};

use crate::{
    change::listing,
    model::{
        ElementKind, ModelVersion,
        output::{OutputRole, OutputSignature},
    },
};

/// One value that a model gives for a row, such as the probability of the class `fraud`, or an embedding. It
/// is displayed as a binding file names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quantity {
    role: OutputRole,
    /// The output's name in the version that the quantity was selected from.
    output: String,
    /// Whether the output has a standard name, under which other versions may have it.
    is_standard: bool,
    element: Element,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Element {
    Label {
        label: String,
        /// The [`numbering`] of its output. A number stands for the same class only among the same numbers.
        numbering: Option<usize>,
    },
    /// An element without a label. Its position means nothing in an output of another width.
    Position { at: usize, width: usize },
    /// All elements, as a vector.
    All { width: usize },
}

/// The location of a quantity in the outputs of one model version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The index of the output.
    pub output: usize,
    /// The index of the element in a row of that output; of a vector, the first.
    pub element: usize,
    /// Whether the quantity is one minus that element. A vector then has both: the complement, and the
    /// element.
    pub is_complement: bool,
    /// The length of the quantity, if it is a vector.
    pub vector_len: Option<u32>,
}

impl Quantity {
    /// The quantity at this position among the [labels](OutputSignature::labels) of one of a model's
    /// `outputs`.
    pub fn new(output: &OutputSignature, at: usize, outputs: &[OutputSignature]) -> Quantity {
        let has_labels = output.role == OutputRole::Probabilities || !output.is_numbered();
        let element = match output.labels().nth(at) {
            Some(label) if has_labels => {
                Element::Label { label: label.to_owned(), numbering: numbering(output) }
            }
            _ => Element::Position { at, width: output.elements.len() },
        };
        let is_standard = output.standard_name(outputs).is_some();
        Quantity { role: output.role, output: output.name.clone(), is_standard, element }
    }

    /// Resolves `output.label`, `output[index]`, or `output` alone where it has one element. The output goes
    /// by its standard name or by its name in the graph.
    pub fn select(text: &str, model: &ModelVersion) -> Result<Quantity> {
        let views = View::all(&model.outputs);
        let select = |view: &View<'_>| {
            let at = view.skipped + view.position(text)?;
            Some(Quantity::new(view.output, at, &model.outputs))
        };
        views.iter().find_map(select).ok_or_else(|| unknown(text, &views, model))
    }

    /// Resolves the name of an output of several floats to all of them, as a vector, and any other text as
    /// [`select`](Self::select) does.
    pub fn select_any(text: &str, model: &ModelVersion) -> Result<Quantity> {
        let is_vector = |view: &View<'_>| {
            let has_floats = matches!(view.output.kind, ElementKind::F32 | ElementKind::F64);
            // A sigmoid's own name stands for its one number, even if that is also the standard name of both
            // classes.
            let is_one_number = view.output.name == text && view.output.elements.len() == 1;
            view.name == text && has_floats && view.labels().nth(1).is_some() && !is_one_number
        };
        let Some(view) = View::all(&model.outputs).into_iter().find(is_vector) else {
            return Quantity::select(text, model);
        };
        Ok(Quantity {
            role: view.output.role,
            output: view.output.name.clone(),
            is_standard: view.output.standard_name(&model.outputs) == Some(text),
            element: Element::All { width: view.labels().count() },
        })
    }

    /// As [`select_any`](Self::select_any), for a score column. Refuses a position if the column is named
    /// like another class.
    pub(crate) fn select_for(column: &str, text: &str, model: &ModelVersion) -> Result<Quantity> {
        let quantity = Quantity::select_any(text, model)?;
        if !quantity.is_text_by_position(text) {
            return Ok(quantity);
        }
        let output = &model.outputs[quantity.locate(model)?.output];
        let named = named_class(&Vec::from_iter(output.labels()), column);
        match named.map(|at| Quantity::new(output, at, &model.outputs)).filter(|named| *named != quantity) {
            Some(named) => Err(Error::invalid(format!(
                "`{text}` is `{quantity}`, but the column is named like another class"
            ))
            .hint(match output.lacks_complement(&model.outputs) {
                true => "the output scores only this class: name the column after it".to_owned(),
                false => format!("name the class: `{named}`"),
            })),
            None => Ok(quantity),
        }
    }

    /// Whether it is a class whose label is a text, and `selector` has chosen it without that label.
    pub(crate) fn is_text_by_position(&self, selector: &str) -> bool {
        let Element::Label { label, .. } = &self.element else { return false };
        let is_text = canonical_label(label).parse::<f64>().is_err();
        let is_class = matches!(self.role, OutputRole::Probabilities | OutputRole::Other);
        is_class && is_text && !selector.ends_with(&format!(".{label}"))
    }

    /// Finds the quantity in a version. Fails if that lacks the class, or gives another kind of output.
    pub fn locate(&self, model: &ModelVersion) -> Result<Location> {
        let outputs = &model.outputs;
        let is_named = |output: &OutputSignature| output.role == self.role && output.name == self.output;
        let is_standard = |output: &OutputSignature| {
            self.is_standard && output.role == self.role && output.standard_name(outputs).is_some()
        };
        let at = outputs.iter().position(is_named).or_else(|| outputs.iter().position(is_standard));
        let at = at.ok_or_else(|| self.lacks_output(model))?;
        let output = &outputs[at];
        let label = self.element.position(output).ok_or_else(|| self.lacks_element(output, model))?;
        let element = label.checked_sub(output.negative_class.iter().len());
        let vector_len = if let Element::All { width } = self.element { Some(width as u32) } else { None };
        Ok(Location {
            output: at,
            element: element.unwrap_or(0),
            is_complement: element.is_none(),
            vector_len,
        })
    }

    fn lacks_output(&self, model: &ModelVersion) -> Error {
        let given: Vec<_> =
            model.outputs.iter().map(|output| format!("{} in `{}`", output.role, output.name)).collect();
        Error::invalid(format!(
            "the column holds `{self}`, {}, and `{}@{}` gives {}",
            self.role,
            model.name,
            model.version,
            given.join(", ")
        ))
        .hint("if it is a classifier, name its classes with `labels` in its manifest; to store something else, delete the binding first")
    }

    fn lacks_element(&self, output: &OutputSignature, model: &ModelVersion) -> Error {
        let version = format!("{}@{}", model.name, model.version);
        let labels = listing(output.labels());
        let lacks = match &self.element {
            Element::Label { label, .. } if find_label(output.labels(), label).is_none() => {
                format!("has no label `{label}`, only {labels}")
            }
            Element::Label { label, .. } => {
                format!(
                    "has other classes, {labels}, among which the label `{label}` may stand for another one"
                )
            }
            Element::Position { width, .. } | Element::All { width } => {
                format!("has {} elements there, not {width}", output.elements.len())
            }
        };
        let error = Error::invalid(format!("the column holds `{self}`, and `{version}` {lacks}"));
        error.hint(match (&self.element, output.is_numbered()) {
            (Element::Label { numbering: Some(_), .. }, _) => {
                "name the classes with `labels` in the manifest, or `classes=` in Python, and bind the column to a name; or delete the binding first"
            }
            (Element::Label { .. }, true) => {
                "if these numbers stand for the same classes, name them with `labels` in the manifest, or `classes=` in Python"
            }
            (Element::All { .. }, _) => "declare a score column of the new length, and bind the version to that",
            _ => "apply a binding without this column first, or delete the binding",
        })
    }
}

impl Element {
    /// Its position among the labels of an output; of a vector, the first.
    fn position(&self, output: &OutputSignature) -> Option<usize> {
        match self {
            Element::Label { label, numbering: bound } => {
                find_label(output.labels(), label).filter(|_| *bound == numbering(output))
            }
            Element::Position { at, width } => (output.elements.len() == *width).then_some(*at),
            Element::All { width } => {
                output.labels().count().checked_sub(*width).filter(|_| *width >= output.elements.len())
            }
        }
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_standard { self.role.name() } else { &self.output })?;
        match &self.element {
            Element::Label { label, .. } => write!(f, ".{label}"),
            Element::Position { width: 1, .. } | Element::All { .. } => Ok(()),
            Element::Position { at, .. } => write!(f, "[{at}]"),
        }
    }
}

/// An output under one of its names. The standard name has all classes, the name in the graph only the
/// elements of the tensor.
struct View<'a> {
    name: &'a str,
    output: &'a OutputSignature,
    /// The number of leading labels that it lacks.
    skipped: usize,
}

impl<'a> View<'a> {
    /// The standard names first.
    fn all(outputs: &'a [OutputSignature]) -> Vec<View<'a>> {
        let standard = |output: &'a OutputSignature| {
            Some(View { name: output.standard_name(outputs)?, output, skipped: 0 })
        };
        let own = |output: &'a OutputSignature| View {
            name: &output.name,
            output,
            skipped: output.negative_class.iter().len(),
        };
        outputs.iter().filter_map(standard).chain(outputs.iter().map(own)).collect()
    }

    fn labels(&self) -> impl Iterator<Item = &'a str> + Clone + use<'a> {
        self.output.labels().skip(self.skipped)
    }

    /// The position of the label that `text` selects.
    fn position(&self, text: &str) -> Option<usize> {
        // Compared as a prefix instead of parsed, since the name of an output may contain dots and brackets.
        let rest = text.strip_prefix(self.name)?;
        if rest.is_empty() {
            return (self.labels().count() == 1).then_some(0);
        }
        if let Some(label) = rest.strip_prefix('.') {
            return find_label(self.labels(), label);
        }
        let index = rest.strip_prefix('[')?.strip_suffix(']')?.parse().ok()?;
        (index < self.labels().count()).then_some(index)
    }
}

/// The number of labels, if they only count from 0, as boosters, networks and label encoders do whatever the
/// classes are.
fn numbering(output: &OutputSignature) -> Option<usize> {
    let count = output.labels().count();
    output.labels().all(|label| class_number(label).is_some_and(|number| number < count)).then_some(count)
}

fn find_label<'a>(mut labels: impl Iterator<Item = &'a str> + Clone, wanted: &str) -> Option<usize> {
    let exact = labels.clone().position(|label| label == wanted);
    exact.or_else(|| labels.position(|label| is_same_class(label, wanted)))
}

/// The error for a text that selects nothing.
fn unknown(text: &str, views: &[View<'_>], model: &ModelVersion) -> Error {
    let shown = text.escape_debug();
    let of_output = views.iter().filter(|view| text.starts_with(view.name));
    let Some(view) = of_output.rev().max_by_key(|view| view.name.len()) else {
        let mut names: Vec<&str> = views.iter().map(|view| view.name).collect();
        names.sort_unstable();
        names.dedup();
        let head = text.split(['.', '[']).next().unwrap_or(text);
        let error = Error::invalid(format!("the model `{}` has no output `{shown}`", model.name));
        return match nearest(head, names.iter().copied()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => error.hint(format!("its outputs are {}", listing(names.into_iter()))),
        };
    };
    let error = Error::invalid(format!("the output `{}` has no element `{shown}`", view.name));
    match nearest(text[view.name.len()..].trim_start_matches('.'), view.labels()) {
        Some(near) => error.hint(format!("did you mean `{}.{near}`?", view.name)),
        None => error.hint(format!("its elements are {}", listing(view.labels()))),
    }
}

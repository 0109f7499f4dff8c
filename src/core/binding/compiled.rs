//! A compiled binding: a plan without names.

use std::{ops::Range, sync::Arc};

use embergrid_api::resource::binding::{Mode, Nan, OnDeadline};
use embergrid_base::row::Kind;
use embergrid_catalog::{ElementKind, LoadKey, ModelVersion, NullPolicy};
use embergrid_definitions::expr::{Expr, Program};
use embergrid_types::{BindingId, Digest, MapId, SchemaId};

use super::{codes::Codes, former::Former, reads::ReadSet, reasons::ReasonsPlan};

/// A compiled binding.
#[derive(Clone, Debug)]
pub struct Compiled {
    /// The binding's id.
    pub id: BindingId,
    /// The binding's name.
    pub name: Arc<str>,
    /// The binding's revision.
    pub revision: u32,
    /// The map whose rows it scores.
    pub map: MapId,
    /// The schema that it was compiled for. All column indices refer to it.
    pub schema: SchemaId,
    /// The version of the model.
    pub model: ModelKey,
    /// Whether a write waits for its score.
    pub mode: Mode,
    /// The scoring deadline: the time that a write allows for its score after the earlier ones, in
    /// microseconds.
    pub deadline_us: u64,
    /// The treatment of a write whose score is late.
    pub on_deadline: OnDeadline,
    /// The treatment of NaN in a feature.
    pub nan: Nan,
    /// The source of each score column.
    pub outputs: Vec<OutputPlan>,
    /// The scores of other bindings that its features read, in ascending order.
    pub score_inputs: Vec<usize>,
    /// The columns of the map's sequences, in which NaN stands for null.
    pub(super) sequences: Vec<usize>,
    /// The reasons that it stores.
    pub reasons: Option<ReasonsPlan>,
    /// The source of each input of the model, in the model's order.
    pub(super) inputs: Vec<InputPlan>,
    /// The columns that stored scores depend on.
    pub(super) reads: ReadSet,
    /// The definitions that it has replaced.
    pub(super) former: Vec<Former>,
}

/// Identifies one version of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ModelKey {
    /// The model's name.
    pub name: Arc<str>,
    /// The version's number.
    pub version: u32,
    /// The loaded model that runs it.
    pub load_key: LoadKey,
    /// The digest of the reference data that it was deployed with.
    pub reference: Option<Digest>,
}

impl From<&ModelVersion> for ModelKey {
    fn from(model: &ModelVersion) -> Self {
        ModelKey {
            name: model.name.as_str().into(),
            version: model.version,
            load_key: model.load_key(),
            reference: model.reference.map(|blob| blob.digest),
        }
    }
}

/// Maps one element of the model's outputs to a score column, or a range of them to a vector column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputPlan {
    /// The index of the score column, in the schema that the binding was compiled for.
    pub column: usize,
    /// The type of the column.
    pub kind: Kind,
    /// The index of the output.
    pub output: usize,
    /// The index of the element in a row of that output; of a vector, the first.
    pub element: usize,
    /// Whether the column holds one minus the element: the other class of a binary classifier. A vector then
    /// has both classes: the complement, and the element.
    pub is_complement: bool,
}

impl OutputPlan {
    /// The elements that it reads, in a row of its output.
    pub fn elements(&self) -> Range<usize> {
        match self.kind {
            Kind::Vector(len) if !self.is_complement => self.element..self.element + len as usize,
            _ => self.element..self.element + 1,
        }
    }
}

/// The source of one input of the model.
#[derive(Clone, Debug)]
pub(super) struct InputPlan {
    pub(super) kind: ElementKind,
    /// Elements per row.
    pub(super) width: usize,
    pub(super) shape: Vec<usize>,
    pub(super) null: NullPolicy,
    /// The text that stands for null.
    pub(super) missing: Option<String>,
    /// In the order of the tensor.
    pub(super) features: Vec<FeaturePlan>,
    /// An entry for each feature with an expression, in the same order.
    pub(super) program: Program,
}

/// The source of one feature.
#[derive(Clone, Debug)]
pub(super) struct FeaturePlan {
    pub(super) name: Arc<str>,
    pub(super) source: Source,
}

/// The way a feature is computed.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// A column with numbers or bools: one element.
    Column(usize),
    /// A vector column: all its elements.
    Vector { column: usize, len: usize },
    /// An expression over the row and its key: one element, or all of a vector.
    Expression(Arc<Expr>),
    /// The code of what a column or an expression gives: one element.
    Category { of: Box<Source>, codes: Arc<Codes> },
}

impl Compiled {
    /// The [shape](embergrid_catalog::InputSignature::shape) of a row in each input of the model.
    pub fn input_shapes(&self) -> impl Iterator<Item = &[usize]> {
        self.inputs.iter().map(|input| &input.shape[..])
    }

    /// The names of its features, in the model's order.
    pub fn feature_names(&self) -> impl Iterator<Item = &str> {
        self.inputs.iter().flat_map(|input| &input.features).map(|feature| &*feature.name)
    }

    /// The columns that its features read. A column may come several times.
    pub fn input_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.inputs.iter().flat_map(|input| &input.features).flat_map(|feature| feature.source.columns())
    }
}

//! The compiled form of a binding, which connects the columns of a map to the inputs and outputs of a model.
//!
//! All names are resolved to indices. A [`Compiled`] has an [`InputPlan`] for each input tensor of the model,
//! which has a [`FeaturePlan`] for each of its features, and an [`OutputPlan`] for each score column. The
//! other files of this directory add its methods, by subject.

use std::{ops::Range, sync::Arc};

use embergrid_api::resource::binding::{Mode, Nan, OnDeadline};
use embergrid_base::row::Kind;
use embergrid_catalog::{ElementKind, LoadKey, ModelVersion, NullPolicy};
use embergrid_definitions::expr::{Expr, Program};
use embergrid_types::{BindingId, Digest, MapId, SchemaId};

use super::{codes::Codes, former::Former, reads::ReadSet, reasons::ReasonsPlan};

/// One revision of a binding, compiled for one schema of its map and one version of its model.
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
    /// The time that a write allows for this score, in microseconds. If the binding reads the scores of
    /// others, this is added to their time.
    pub deadline_us: u64,
    /// The treatment of a write whose score is late.
    pub on_deadline: OnDeadline,
    /// The treatment of NaN in a feature.
    pub(super) nan: Nan,
    /// The output element that fills each score column.
    pub outputs: Vec<OutputPlan>,
    /// The score columns of other bindings that the features read, in ascending order.
    pub score_inputs: Vec<usize>,
    /// The columns that the features read, and that stored rows lack, in ascending order.
    pub(crate) unstored_inputs: Vec<usize>,
    /// The plan for storing the reasons of a score, if the binding has `[reasons]`.
    pub reasons: Option<ReasonsPlan>,
    /// The plan for each input of the model, in the model's order.
    pub(super) inputs: Vec<InputPlan>,
    /// The columns that stored scores depend on, including the scores of other versions of the model.
    pub(super) reads: ReadSet,
    /// The definitions that this one has replaced, whose scores rows may still have.
    pub(super) former: Vec<Former>,
}

/// Identifies one version of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ModelKey {
    /// The model's name.
    pub name: Arc<str>,
    /// The version's number.
    pub version: u32,
    /// The key of the loaded model that runs this version.
    pub load_key: LoadKey,
    /// The digest of the reference data, for drift and explanations, that the version was deployed with.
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
    /// The index of the model's output.
    pub output: usize,
    /// The index of the element in a row of that output. For a vector column, this is the first element.
    pub element: usize,
    /// Whether the column holds one minus the element: the other class of a binary classifier. A vector
    /// column then has both classes: first the complement, then the element.
    pub is_complement: bool,
}

impl OutputPlan {
    /// The elements of an output row that the score is computed from.
    pub fn elements(&self) -> Range<usize> {
        match self.kind {
            Kind::Vector(len) if !self.is_complement => self.element..self.element + len as usize,
            _ => self.element..self.element + 1,
        }
    }
}

/// The plan for filling one input tensor of the model.
#[derive(Clone, Debug)]
pub(super) struct InputPlan {
    pub(super) kind: ElementKind,
    /// The number of elements per row.
    pub(super) width: usize,
    /// The shape of one row.
    pub(super) shape: Vec<usize>,
    /// Whether a null is passed to the model as NaN, or rejects the row.
    pub(super) null: NullPolicy,
    /// The text that the model takes in place of null, in an input of texts.
    pub(super) missing: Option<String>,
    /// The features, in the order of their elements in the tensor.
    pub(super) features: Vec<FeaturePlan>,
    /// The compiled expressions. The program has an entry point for each feature with an expression, in the
    /// same order.
    pub(super) program: Program,
}

/// The plan for one named feature of the model.
#[derive(Clone, Debug)]
pub(super) struct FeaturePlan {
    pub(super) name: Arc<str>,
    pub(super) source: Computation,
}

/// The way a feature is computed from a row.
#[derive(Clone, Debug)]
pub(super) enum Computation {
    /// A column that is not a vector. It gives one element.
    Column(usize),
    /// A vector column. It gives all its `len` elements.
    Vector { column: usize, len: usize },
    /// An expression over the row and its key. It gives one element, or all those of a vector.
    Expression(Arc<Expr>),
    /// The value of the column or expression `of`, translated to the model's code for that category. It gives
    /// one element.
    Category { of: Box<Computation>, codes: Arc<Codes> },
    /// The list that the column or expression `of` gives. It must have `len` elements in every row.
    List { of: Box<Computation>, len: usize },
}

impl Compiled {
    /// The [shape](embergrid_catalog::InputSignature::shape) of a row in each input of the model.
    pub fn input_shapes(&self) -> impl Iterator<Item = &[usize]> {
        self.inputs.iter().map(|input| &input.shape[..])
    }

    /// The names of the features, in the model's order.
    pub fn feature_names(&self) -> impl Iterator<Item = &str> {
        self.inputs.iter().flat_map(|input| &input.features).map(|feature| &*feature.name)
    }

    /// The columns that the features read. A column may occur several times.
    pub fn input_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.inputs.iter().flat_map(|input| &input.features).flat_map(|feature| feature.source.columns())
    }
}

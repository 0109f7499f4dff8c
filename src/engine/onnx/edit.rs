//! Adds nodes, inputs and outputs to the graph of an ONNX file, to embed preprocessing and postprocessing
//! such as a tokenizer.
//!
//! An [`Editor`] works on the protobuf messages, in which a value is identified by its name. The caller takes
//! original inputs and outputs away, connects new nodes to them, and calls [`Editor::finish`] for the new
//! file.
//!
//! New values get generated names with a private prefix, so that they do not collide with the model's. New
//! inputs and outputs receive their public names only at the end, after any inner value with such a name has
//! been renamed: PyTorch's exporter, for one, calls a value `embedding`.

use std::{collections::HashSet, fmt};

use embergrid_types as types;
use prost::Message;

use super::{
    element_name,
    port::shape,
    proto::{
        AttributeProto, DimensionKind, DimensionProto, GraphProto, ModelProto, NodeProto, OperatorSetIdProto,
        TensorProto, TensorShapeProto, TensorTypeProto, TypeKind, TypeProto, ValueInfoProto, attribute,
    },
    scan::scan,
    unreadable,
};
use crate::{Dim, Error, Limits, foreign};

const PREFIX: &str = "embergrid/";

/// An input or output, as the file declares it.
pub(crate) struct Declared {
    pub(crate) name: String,
    /// A `TensorProto.DataType`; 0 if it is not a tensor.
    pub(crate) element: i32,
    /// Empty if it is unknown.
    pub(crate) shape: Vec<Dim>,
}

/// A model that is being changed. The engine sorts nodes when it loads them, so new ones are appended.
pub(crate) struct Editor {
    /// The model without its graph.
    model: ModelProto,
    /// The graph. Its lists of inputs and outputs hold only those that have been added or kept so far.
    graph: GraphProto,
    /// The original inputs and outputs that have not been taken.
    inputs: Vec<(Declared, ValueInfoProto)>,
    outputs: Vec<Declared>,
    /// The private and the public name of each new input and output.
    published: Vec<(String, &'static str)>,
    /// The number of value names generated so far.
    values: usize,
}

impl Editor {
    pub(crate) fn open(bytes: &[u8], limits: &Limits) -> Result<Editor, Error> {
        if let Some(what) = foreign::recognize(bytes) {
            return Err(unreadable(what));
        }

        scan(bytes, limits)?;
        let mut model = ModelProto::decode(bytes).map_err(|error| unreadable(error.to_string()))?;
        let mut graph = model.graph.take().ok_or_else(|| unreadable("it holds no graph"))?;

        // Old exporters list the weights among the inputs.
        let weights: HashSet<&str> = graph.initializer.iter().map(|tensor| &*tensor.name).collect();
        let inputs = graph.input.drain(..).filter(|info| !weights.contains(&*info.name));
        let inputs = inputs.map(|info| Ok((Declared::of(&info, limits)?, info)));
        let inputs = inputs.collect::<Result<_, Error>>()?;
        let outputs = graph.output.drain(..).map(|info| Declared::of(&info, limits));
        let outputs = outputs.collect::<Result<_, _>>()?;

        Ok(Editor { model, graph, inputs, outputs, published: Vec::new(), values: 0 })
    }

    pub(crate) fn graph(&self) -> &GraphProto {
        &self.graph
    }

    /// The original inputs that are left.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &Declared> {
        self.inputs.iter().map(|(input, _)| input)
    }

    pub(crate) fn describe_inputs(&self) -> String {
        self.inputs().map(Declared::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Removes an input. The caller must [feed](Self::feed) it.
    pub(crate) fn take_input(&mut self, name: &str) -> Option<Declared> {
        let at = self.inputs().position(|input| input.name == name)?;
        Some(self.inputs.remove(at).0)
    }

    /// Defines a former input as `value`, cast to its type.
    pub(crate) fn feed(&mut self, input: &Declared, value: &str) {
        self.push("Cast", &[value], input.name.clone(), vec![int("to", input.element.into())]);
    }

    /// Adds an input, and returns its value.
    pub(crate) fn add_input(&mut self, name: &'static str, element: i32, shape: Vec<Dim>) -> String {
        let value = self.new_value();
        self.graph.input.push(Declared { name: value.clone(), element, shape }.into());
        self.published.push((value.clone(), name));
        value
    }

    /// Removes all original outputs.
    pub(crate) fn take_outputs(&mut self) -> Vec<Declared> {
        std::mem::take(&mut self.outputs)
    }

    pub(crate) fn keep_output(&mut self, output: Declared) {
        self.graph.output.push(output.into());
    }

    /// Makes a new value an output.
    pub(crate) fn add_output(&mut self, name: &'static str, value: String, element: i32, shape: Vec<Dim>) {
        self.graph.output.push(Declared { name: value.clone(), element, shape }.into());
        self.published.push((value, name));
    }

    /// Adds a standard operator, and returns its output.
    pub(crate) fn node(
        &mut self,
        operator: &str,
        inputs: &[&str],
        attributes: Vec<AttributeProto>,
    ) -> String {
        let output = self.new_value();
        self.push(operator, inputs, output.clone(), attributes);
        output
    }

    pub(crate) fn cast(&mut self, value: &str, element: i32) -> String {
        self.node("Cast", &[value], vec![int("to", element.into())])
    }

    /// Adds an operator of version 1 of another domain, and returns its outputs. `name` identifies it in
    /// errors.
    pub(crate) fn custom<const N: usize>(
        &mut self,
        (domain, operator): (&str, &str),
        name: &str,
        input: &str,
        attribute: Vec<AttributeProto>,
    ) -> [String; N] {
        self.model.opset_import.retain(|import| import.domain != domain);
        self.model.opset_import.push(OperatorSetIdProto { domain: domain.to_owned(), version: 1 });

        let outputs: [String; N] = std::array::from_fn(|_| self.new_value());
        self.graph.node.push(NodeProto {
            input: vec![input.to_owned()],
            output: outputs.to_vec(),
            name: name.to_owned(),
            op_type: operator.to_owned(),
            domain: domain.to_owned(),
            attribute,
            ..NodeProto::default()
        });
        outputs
    }

    /// Adds an initializer, and returns its value.
    pub(crate) fn constant(&mut self, tensor: TensorProto) -> String {
        let name = self.new_value();
        self.graph.initializer.push(TensorProto { name: name.clone(), ..tensor });
        name
    }

    /// Encodes the file. Fails if two of its inputs and outputs would have the same name.
    pub(crate) fn finish(self) -> types::Result<Vec<u8>> {
        let Editor { model, mut graph, inputs, published, .. } = self;
        graph.input.extend(inputs.into_iter().map(|(_, info)| info));

        for (private, public) in published {
            if graph.input.iter().chain(&graph.output).any(|port| port.name == public) {
                return Err(types::Error::invalid(format!(
                    "two inputs or outputs would be named `{public}`"
                ))
                .hint("leave one of them out, or rename it in the export"));
            }

            rename(&mut graph, public, &format!("{PREFIX}{public}"));
            rename(&mut graph, &private, public);
        }

        Ok(ModelProto { graph: Some(graph), ..model }.encode_to_vec())
    }

    fn new_value(&mut self) -> String {
        self.values += 1;
        format!("{PREFIX}{}", self.values)
    }

    fn push(&mut self, operator: &str, inputs: &[&str], output: String, attribute: Vec<AttributeProto>) {
        self.graph.node.push(NodeProto {
            input: inputs.iter().map(ToString::to_string).collect(),
            name: output.clone(),
            output: vec![output],
            op_type: operator.to_owned(),
            attribute,
            ..NodeProto::default()
        });
    }
}

/// Renames a value in a graph and its subgraphs, whose depth the scan has bounded.
fn rename(graph: &mut GraphProto, from: &str, to: &str) {
    let replace = |name: &mut String| {
        if name == from {
            to.clone_into(name);
        }
    };

    for port in graph.input.iter_mut().chain(&mut graph.output) {
        replace(&mut port.name);
    }
    for tensor in &mut graph.initializer {
        replace(&mut tensor.name);
    }
    for node in &mut graph.node {
        for name in node.input.iter_mut().chain(&mut node.output) {
            replace(name);
        }
        for body in node.attribute.iter_mut().filter_map(|attribute| attribute.g.as_deref_mut()) {
            rename(body, from, to);
        }
    }
}

impl Declared {
    fn of(info: &ValueInfoProto, limits: &Limits) -> Result<Declared, Error> {
        let element = match &info.r#type {
            Some(TypeProto { kind: Some(TypeKind::Tensor(tensor)) }) => tensor.elem_type,
            _ => 0,
        };
        Ok(Declared { name: info.name.clone(), element, shape: shape(info, limits)? })
    }
}

impl From<Declared> for ValueInfoProto {
    fn from(Declared { name, element, shape }: Declared) -> Self {
        let dimension = |dim| DimensionProto {
            kind: match dim {
                Dim::Fixed(size) => Some(DimensionKind::Value(size as i64)),
                Dim::Named(name) => Some(DimensionKind::Param(name)),
                Dim::Unknown => None,
            },
        };
        let shape = Some(TensorShapeProto { dim: shape.into_iter().map(dimension).collect() });
        let tensor = TensorTypeProto { elem_type: element, shape };
        ValueInfoProto { name, r#type: Some(TypeProto { kind: Some(TypeKind::Tensor(tensor)) }) }
    }
}

impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dims: Vec<_> = self.shape.iter().map(Dim::to_string).collect();
        write!(f, "`{}` ({} [{}])", self.name, element_name(self.element), dims.join(", "))
    }
}

fn named(name: &str, kind: i32) -> AttributeProto {
    AttributeProto { name: name.to_owned(), kind, ..AttributeProto::default() }
}

pub(crate) fn int(name: &str, value: i64) -> AttributeProto {
    AttributeProto { i: value, ..named(name, attribute::INT) }
}

pub(crate) fn ints(name: &str, values: impl IntoIterator<Item = i64>) -> AttributeProto {
    AttributeProto { ints: values.into_iter().collect(), ..named(name, attribute::INTS) }
}

pub(crate) fn floats(name: &str, values: &[f32]) -> AttributeProto {
    AttributeProto { floats: values.to_vec(), ..named(name, attribute::FLOATS) }
}

pub(crate) fn string(name: &str, value: &str) -> AttributeProto {
    AttributeProto { s: value.into(), ..named(name, attribute::STRING) }
}

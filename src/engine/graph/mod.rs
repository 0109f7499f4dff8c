//! The engine's intermediate representation of a model: a typed dataflow graph, modelled on ONNX.
//!
//! Every file format is decoded to a [`Graph`]. [`passes`] then infers its types and optimises it, and the
//! result is compiled to an execution plan.
//!
//! A [`Node`] applies an operator to values and produces values. Each value is an input of the graph, a
//! constant, or the output of one node. Values are identified by number; names are kept for error messages
//! and for the *ports*, the model's inputs and outputs.

mod body;
mod branch;
mod compute;
mod missing;
pub(super) mod passes;
mod sequence;
mod sort;
mod types;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Weak},
};

pub(super) use body::Body;
pub use missing::Missing;
pub(super) use sort::sort;
pub(super) use types::infer;

use super::{DType, Dim, Labels, Port, Tensor, forest::Ensemble, operators::Link};

/// A value that flows along the graph's edges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct ValueId(pub(super) u32);

impl ValueId {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

/// The static type of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Type {
    /// Not inferred yet.
    Unknown,
    /// A tensor of a supported element type.
    Tensor(DType),
    /// An unsupported type, described for error messages.
    Foreign(String),
}

/// The name and static properties of the value that a [`ValueId`] identifies.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Value {
    pub(super) name: String,
    pub(super) kind: Type,
    /// The tensor, if the value is a constant.
    pub(super) constant: Option<Arc<Tensor>>,
}

/// An attribute of a node.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Attribute {
    Float(f32),
    Int(i64),
    Text(String),
    Tensor(Arc<Tensor>),
    Floats(Vec<f32>),
    Ints(Vec<i64>),
    Texts(Vec<String>),
    Graph(Box<Body>),
    Ensemble(Arc<Ensemble>),
    Link(Link),
    /// An unsupported kind of attribute, described for error messages.
    Foreign(String),
}

impl Attribute {
    fn body_mut(&mut self) -> Option<&mut Body> {
        match self {
            Attribute::Graph(body) => Some(body),
            _ => None,
        }
    }
}

/// An operator's domain and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct OpName {
    /// `ai.onnx` is written out, never empty.
    pub(super) domain: String,
    pub(super) name: String,
}

impl OpName {
    /// The domain and name, for pattern matching.
    pub(super) fn parts(&self) -> (&str, &str) {
        (&self.domain, &self.name)
    }
}

impl fmt::Display for OpName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.domain.trim() {
            // An internal operator.
            "" => f.write_str(&self.name),
            domain => write!(f, "{domain}:{}", self.name),
        }
    }
}

/// One application of an operator. An optional input or output that is omitted is `None`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Node {
    pub(super) name: String,
    pub(super) op: OpName,
    /// Version of the operator set that the model imports for its domain.
    pub(super) version: i64,
    pub(super) inputs: Vec<Option<ValueId>>,
    pub(super) outputs: Vec<Option<ValueId>>,
    pub(super) attributes: BTreeMap<String, Attribute>,
}

impl Node {
    /// An `Identity` node.
    pub(super) fn identity(input: ValueId, output: ValueId, name: String) -> Node {
        Node {
            name,
            op: OpName { domain: "ai.onnx".to_owned(), name: "Identity".to_owned() },
            version: 1,
            inputs: vec![Some(input)],
            outputs: vec![Some(output)],
            attributes: BTreeMap::new(),
        }
    }

    /// The node's subgraphs.
    pub(super) fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.attributes.values().filter_map(|attribute| match attribute {
            Attribute::Graph(body) => Some(&**body),
            _ => None,
        })
    }

    fn bodies_mut(&mut self) -> impl Iterator<Item = &mut Body> {
        self.attributes.values_mut().filter_map(Attribute::body_mut)
    }

    /// The node's label in error messages.
    pub(super) fn place(&self) -> String {
        format!("`{}` ({})", self.name, self.op)
    }
}

/// An output of the graph.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Output {
    pub(super) value: ValueId,
    /// The name and shape are those that the file declares. The element type is inferred from the value.
    pub(super) name: String,
    pub(super) shape: Vec<Dim>,
    pub(super) labels: Option<Labels>,
}

/// A whole model, or the subgraph of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Graph {
    pub(super) values: Vec<Value>,
    /// In topological order.
    pub(super) nodes: Vec<Node>,
    pub(super) inputs: Vec<(ValueId, Port)>,
    pub(super) outputs: Vec<Output>,
}

impl Graph {
    pub(super) fn value(&self, id: ValueId) -> &Value {
        &self.values[id.index()]
    }

    pub(super) fn constant(&self, id: ValueId) -> Option<&Arc<Tensor>> {
        self.values[id.index()].constant.as_ref()
    }

    /// Adds a non-constant value.
    pub(super) fn add_value(&mut self, name: String, kind: Type) -> ValueId {
        self.values.push(Value { name, kind, constant: None });
        ValueId(self.values.len() as u32 - 1)
    }

    /// Adds a constant.
    pub(super) fn add_constant(&mut self, name: String, tensor: Tensor) -> ValueId {
        let id = self.add_value(name, Type::Unknown);
        self.set_constant(id, Arc::new(tensor));
        id
    }

    /// Turns a value into a constant.
    pub(super) fn set_constant(&mut self, id: ValueId, tensor: Arc<Tensor>) {
        let value = &mut self.values[id.index()];
        value.kind = Type::Tensor(tensor.dtype());
        value.constant = Some(tensor);
    }

    /// The use count of each value, counting node inputs and graph outputs.
    pub(super) fn uses(&self) -> Vec<usize> {
        let mut uses = vec![0; self.values.len()];
        for input in self.nodes.iter().flat_map(|node| &node.inputs).flatten() {
            uses[input.index()] += 1;
        }
        for output in &self.outputs {
            uses[output.value.index()] += 1;
        }
        uses
    }

    /// For each value, the index of the node that produces it.
    pub(super) fn givers(&self) -> Vec<Option<usize>> {
        let mut givers = vec![None; self.values.len()];
        for (index, node) in self.nodes.iter().enumerate() {
            for output in node.outputs.iter().flatten() {
                givers[output.index()] = Some(index);
            }
        }
        givers
    }

    /// All operators, including those of subgraphs, in pre-order.
    pub(super) fn operators(&self) -> Vec<&OpName> {
        let mut operators = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            operators.push(&node.op);
            operators.extend(node.bodies().flat_map(|body| body.graph.operators()));
        }
        operators
    }

    /// The total number of elements of all constants, including those of subgraphs.
    pub(super) fn parameters(&self) -> u64 {
        self.constants().iter().map(|tensor| tensor.data.len() as u64).sum()
    }

    /// The total size of all constants in bytes, including those of subgraphs.
    pub(super) fn bytes(&self) -> usize {
        self.constants().iter().map(|tensor| tensor.view().bytes()).sum()
    }

    /// Drops the graph. Returns the size in bytes of those constants that live on, because something else
    /// holds them.
    pub(super) fn release(self) -> usize {
        let constants: Vec<_> = self.constants().into_iter().map(Arc::downgrade).collect();
        drop(self);
        constants.iter().filter_map(Weak::upgrade).map(|tensor| tensor.view().bytes()).sum()
    }

    /// The constants of this graph and its subgraphs. One that several graphs share is listed once.
    fn constants(&self) -> Vec<&Arc<Tensor>> {
        let mut constants: Vec<_> = self.values.iter().filter_map(|value| value.constant.as_ref()).collect();
        for body in self.nodes.iter().flat_map(Node::bodies) {
            constants.extend(body.graph.constants());
        }

        let mut seen = BTreeSet::new();
        constants.retain(|tensor| seen.insert(Arc::as_ptr(tensor)));
        constants
    }
}

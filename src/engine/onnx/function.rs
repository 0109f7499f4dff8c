//! Inlines model-local functions: operators that an ONNX file defines itself, as lists of other nodes.
//!
//! The graph builder replaces each call by a copy of the function's nodes, so later stages never see a
//! function. Nested calls could expand a small file exponentially. Each call therefore adds the function's
//! [`Tally`], its counts of bytes, nodes and strings, to the model's, and the inlined model must stay within
//! the same limits as a file.

use std::{collections::HashMap, rc::Rc};

use super::{
    super::{
        Error, Limits,
        graph::{Node, ValueId},
    },
    build::{Builder, Scope, domain, imports, name},
    proto::{AttributeProto, FunctionProto, NodeProto},
    scan::{Census, Tally},
};

/// The maximum number of characters of a call's name that prefix the names of its nodes.
const LONGEST_CALL: usize = 256;

/// The values of a function's attributes in one call.
pub(super) type Arguments = HashMap<String, AttributeProto>;

/// The functions of a model, and the state of their inlining.
pub(super) struct Functions<'l> {
    limits: &'l Limits,
    protos: Vec<(Rc<FunctionProto>, Tally)>,
    /// The index in `protos` of each function, by domain, name and overload.
    numbers: HashMap<[String; 3], usize>,
    /// The stack of calls that are being inlined.
    calls: Vec<usize>,
    /// The size of the model, including the calls inlined so far.
    whole: Tally,
}

impl<'l> Functions<'l> {
    pub(super) fn new(protos: Vec<FunctionProto>, census: Census, limits: &'l Limits) -> Result<Self, Error> {
        let mut numbers = HashMap::new();
        for (number, proto) in protos.iter().enumerate() {
            let name = [domain(&proto.domain), proto.name.clone(), proto.overload.clone()];
            if numbers.insert(name, number).is_some() {
                return Err(Error::invalid(place(proto), "it is defined twice"));
            }
        }

        let protos = protos.into_iter().map(Rc::new).zip(census.functions).collect();
        Ok(Functions { limits, protos, numbers, calls: Vec::new(), whole: census.whole })
    }

    /// The index of the function that a node calls; `None` if the node is an operator.
    pub(super) fn find(&self, node: &NodeProto) -> Option<usize> {
        if self.numbers.is_empty() {
            return None;
        }
        let name = [domain(&node.domain), node.op_type.clone(), node.overload.clone()];
        self.numbers.get(&name).copied()
    }

    /// Starts inlining a call. Fails on recursion, or if the model would exceed a limit.
    fn enter(&mut self, number: usize) -> Result<Rc<FunctionProto>, Error> {
        let (proto, tally) = &self.protos[number];
        if self.calls.contains(&number) {
            return Err(Error::invalid(place(proto), "it calls itself"));
        }

        self.calls.push(number);
        Error::limit("the depth of function calls", self.calls.len(), self.limits.nesting)?;
        self.whole.add(*tally, self.limits)?;
        Ok(Rc::clone(proto))
    }

    /// Accounts for an attribute value that is copied to replace a reference.
    fn count(&mut self, tally: Tally) -> Result<(), Error> {
        self.whole.add(tally, self.limits)
    }

    /// Finishes the call that [`Functions::enter`] started last.
    fn leave(&mut self) {
        self.calls.pop();
    }
}

/// The function's label in error messages.
fn place(proto: &FunctionProto) -> String {
    format!("function `{}:{}`", domain(&proto.domain), proto.name)
}

impl Builder<'_, '_> {
    /// Inlines a call of function `number` by the node at `index`. The function's inputs and outputs are
    /// bound to the call's; all its other values are new.
    pub(super) fn call(
        &mut self,
        number: usize,
        call: NodeProto,
        index: usize,
        place: &str,
        scope: &mut Scope,
    ) -> Result<(), Error> {
        let function = self.shared.functions.enter(number)?;
        if call.input.len() > function.input.len() || call.output.len() > function.output.len() {
            let inputs = function.input.len();
            let outputs = function.output.len();
            let reason = format!("expected at most {inputs} inputs and {outputs} outputs");
            return Err(Error::invalid(place, reason));
        }

        let mut inner = Scope::new(imports(&function.opset_import)?);
        let called: String = name(&call, index, scope).chars().take(LONGEST_CALL).collect();
        inner.path = format!("{called}/");
        for (at, formal) in function.input.iter().enumerate() {
            let given = call.input.get(at).map_or("", String::as_str);
            inner.names.insert(formal.clone(), self.read(given, scope, place)?);
        }
        let mut results = Vec::new();
        for (formal, given) in function.output.iter().zip(&call.output) {
            if let Some(id) = scope.names.get(given).copied().flatten() {
                inner.results.insert(formal.clone(), id);
                results.push((formal, id));
            }
        }
        inner.arguments = Some(Rc::new(self.arguments(&function, call.attribute, scope)?));

        self.nodes(function.node.clone(), &mut inner)?;
        for (formal, id) in results {
            self.result(formal, id, &inner, &self::place(&function))?;
        }
        self.shared.functions.leave();
        Ok(())
    }

    /// The attributes of a call, with the function's defaults for those that it omits.
    fn arguments(
        &mut self,
        function: &FunctionProto,
        given: Vec<AttributeProto>,
        scope: &Scope,
    ) -> Result<Arguments, Error> {
        let mut arguments = Arguments::new();
        for attribute in function.attribute_proto.iter().cloned().chain(given) {
            if let Some(attribute) = self.argument(attribute, scope)? {
                arguments.insert(attribute.name.clone(), attribute);
            }
        }
        Ok(arguments)
    }

    /// Resolves `ref_attr_name` against the current call's attributes, keeping the attribute's own name.
    /// `None` if the referenced attribute has no value.
    pub(super) fn argument(
        &mut self,
        proto: AttributeProto,
        scope: &Scope,
    ) -> Result<Option<AttributeProto>, Error> {
        if proto.ref_attr_name.is_empty() {
            return Ok(Some(proto));
        }

        let Some(arguments) = &scope.arguments else {
            let place = format!("attribute `{}`", proto.name);
            return Err(Error::invalid(place, "`ref_attr_name` is only allowed inside a function"));
        };

        let Some(value) = arguments.get(&proto.ref_attr_name) else { return Ok(None) };
        self.shared.functions.count(Tally::attribute(value))?;
        let AttributeProto { name, ref_attr_name, .. } = proto;
        Ok(Some(AttributeProto { name, ref_attr_name, ..value.clone() }))
    }

    /// Checks that a call's output is produced. Inserts an Identity if the function returns one of its
    /// inputs.
    fn result(&mut self, formal: &str, id: ValueId, inner: &Scope, place: &str) -> Result<(), Error> {
        match inner.names.get(formal).copied().flatten() {
            Some(given) if given == id => Ok(()),
            Some(given) => {
                self.graph.nodes.push(Node::identity(given, id, format!("{}{formal}", inner.path)));
                Ok(())
            }
            None => Err(Error::invalid(place, format!("no node produces its output `{formal}`"))),
        }
    }
}

//! Lowers ONNX's `Scan`, a loop over the slices of its inputs that carries state from one iteration to the
//! next.
//!
//! A columnar program has no control flow, so the loop is unrolled: its body is lowered once for each slice,
//! on [`Symbol`]s, the compile-time form of tensors. `None` leaves the model to the interpreter.

use super::{Lowering, result};
use crate::{
    Tensor,
    columnar::{
        Builder,
        symbol::{Content, Symbol},
    },
    operators::Spec,
    plan,
    tensor::{Element, each_data},
};

impl Lowering<'_> {
    /// Unrolls a `Scan`. It must run forwards along the first dimension, which must not be the batch.
    pub(super) fn scan(&mut self, spec: &Spec<'_>, inputs: &[Option<&Symbol>]) -> Option<Vec<Symbol>> {
        let is_default =
            |name| spec.ints(name).is_ok_and(|list| list.unwrap_or_default().iter().all(|value| *value == 0));
        let options =
            ["scan_input_axes", "scan_input_directions", "scan_output_axes", "scan_output_directions"];
        if spec.version() < 9 || !options.into_iter().all(is_default) {
            return None;
        }

        let body = spec.body("body").ok()?;
        let inputs = inputs.iter().copied().collect::<Option<Vec<_>>>()?;
        // A nested Scan would be planned again in every iteration.
        if body.graph.nodes.iter().any(|node| node.bodies().next().is_some()) {
            return None;
        }

        // The node's own inputs are the initial states, followed by the tensors that it scans.
        let (initial, scanned) =
            inputs[..body.own].split_at(body.own - spec.int("num_scan_inputs", 0).ok()? as usize);
        let rounds = *scanned.first()?.shape.first()?;
        if scanned.iter().any(|input| input.shape.first() != Some(&rounds) || input.is_batch_axis(0)) {
            return None;
        }
        self.rounds_left = self.rounds_left.checked_sub(rounds)?;

        // The body takes the states, one slice of each scanned tensor, and the values that it captures from
        // the outer graph. It returns the new states, and one slice of each further output.
        let plan = plan::build(&body.graph, self.options, self.cache).ok()?;
        let mut states: Vec<Symbol> = initial.iter().map(|state| state.copy()).collect::<Option<_>>()?;
        let mut collected = vec![Vec::new(); body.graph.outputs.len() - initial.len()];
        for round in 0..rounds {
            let slices = scanned.iter().map(|input| slice(input, round).copy());
            let captured = body.captures.iter().map(|&capture| inputs[capture].copy());
            states.extend(slices.chain(captured).collect::<Option<Vec<_>>>()?);
            states = self.graph(&body.graph, &plan, states).ok()?;
            for (slices, output) in collected.iter_mut().zip(states.drain(initial.len()..)) {
                slices.push(output);
            }
        }

        states
            .into_iter()
            .map(Some)
            .chain(collected.iter().map(|all| stack(&mut self.builder, all)))
            .collect()
    }
}

/// The slice at `index` along the first dimension.
fn slice(symbol: &Symbol, index: usize) -> Symbol {
    let shape = symbol.shape[1..].to_vec();
    let len: usize = shape.iter().product();
    let range = index * len..(index + 1) * len;
    let content = match &symbol.content {
        Content::Terms(terms) => Content::Terms(terms[range].to_vec()),
        Content::Constant(tensor) => {
            let data = each_data!(&tensor.data, data => Element::data(data[range].to_vec()));
            Content::Constant(Tensor::new(&shape[..], data).into())
        }
    };
    Symbol { dtype: symbol.dtype, shape, batch: symbol.batch_at(|old| old - 1), content }
}

/// Joins slices of one shape along a new first dimension.
fn stack(builder: &mut Builder, slices: &[Symbol]) -> Option<Symbol> {
    let first = slices.first()?;
    if slices.iter().any(|slice| slice.shape != first.shape || slice.batch != first.batch) {
        return None;
    }

    let terms: Vec<_> = slices.iter().map(|slice| builder.terms(slice)).collect::<Option<_>>()?;
    result(
        terms.concat(),
        [&[slices.len()], &first.shape[..]].concat(),
        first.dtype,
        first.batch_at(|old| old + 1),
    )
}

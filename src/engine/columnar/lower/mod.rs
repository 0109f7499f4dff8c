//! Lowering: the graph is evaluated symbolically, for one row.
//!
//! Each node is first *probed*: the plan's kernel runs on a sample row, which validates the node and gives the shapes of its
//! results. A lowering rule then has two duties: to prove that the node keeps rows apart for every batch size, by following
//! the [batch axis](BatchAxis), and to emit its instructions.

mod call;
mod elementwise;
mod index;
mod movement;
mod product;
mod reduce;
mod reshape;
mod sizes;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use burn_backend::Backend;

pub(crate) use call::{Call, Lowered};

use super::builder::reserve;
use super::output::Output;
use super::symbol::{BatchAxis, Content, Symbol};
use super::{Builder, Program, Term};
use crate::budget::{self, Budget};
use crate::graph::{Graph, Node};
use crate::operators::{self, Spec, WeightCache};
use crate::{DType, Dim, Error, Limits, Options, Port, Tensor, plan::Plan};

/// Lowering gives up beyond this much memory in bytes, or work.
const MAX_MEMORY: usize = 128 << 20;
const MAX_WORK: usize = 1 << 28;

/// A lowering rule.
pub(crate) type Rule = fn(&mut Builder, &Call<'_>) -> Option<Lowered>;

/// Compiles the graph of a plan; none if a node cannot be lowered.
pub(crate) fn compile<B: Backend>(
    graph: &Graph,
    plan: &Plan<B>,
    options: &Options,
    cache: &WeightCache,
) -> Result<Option<Program>, Error> {
    if !options.columnar || options.loop_elements == 0 || options.backend.narrow() {
        return Ok(None);
    }
    let limits = options.limits;
    let _budget = Budget::new(&Limits {
        memory: budget::left().min(MAX_MEMORY),
        work: limits.work.min(MAX_WORK),
        ..limits
    });
    let Some(mut lowering) = Lowering::new(graph) else { return Ok(None) };
    for (step, node) in graph.nodes.iter().enumerate() {
        let spec = Spec::new(graph, node, options).sharing(cache);
        let lower = || lowering.node(node, &spec, &|inputs| plan.evaluate_step(step, inputs).ok());
        if catch_unwind(AssertUnwindSafe(lower))
            .map_err(|panic| Error::panic(node.place(), &*panic))?
            .is_none()
        {
            tracing::debug!(
                node = node.place(),
                "the model runs operator by operator: this node has no columnar form"
            );
            if std::env::var("WHY").is_ok() {
                eprintln!("STOP {}", node.place());
            } // TEMP
            return Ok(None);
        }
    }
    Ok(lowering.finish(graph, limits))
}

struct Lowering {
    builder: Builder,
    /// By the number of the graph's value.
    symbols: Vec<Option<Symbol>>,
    /// The batch axis of the inputs.
    batch: Option<BatchAxis>,
}

impl Lowering {
    /// None unless the first dimension of every input is the batch, and the others are fixed.
    fn new(graph: &Graph) -> Option<Lowering> {
        let all = |test: fn(&Dim) -> bool| {
            graph.inputs.iter().all(|(_, port)| port.shape.first().is_some_and(test))
        };
        let batch = all(|dim| !matches!(dim, Dim::Fixed(_))).then_some(BatchAxis { axis: 0, stride: 1 });
        (batch.is_some() || all(|dim| *dim == Dim::Fixed(1))).then_some(())?;
        let mut symbols: Vec<_> =
            graph.values.iter().map(|value| value.constant.clone().map(Symbol::of_constant)).collect();
        let mut builder = Builder::default();
        builder.operator = "Input".to_owned();
        for (number, (value, port)) in graph.inputs.iter().enumerate() {
            let (shape, width) = row_shape(port)?;
            reserve(width)?;
            let content = Content::Terms(builder.load(number, port.dtype, width)?);
            symbols[value.index()].get_or_insert(Symbol { dtype: port.dtype, shape, batch, content });
        }
        Some(Lowering { builder, symbols, batch })
    }

    fn node(&mut self, node: &Node, spec: &Spec<'_>, kernel: call::Kernel<'_>) -> Option<()> {
        let symbol = |input: &Option<_>| {
            input.map_or(Some(None), |id: crate::graph::ValueId| self.symbols[id.index()].as_ref().map(Some))
        };
        let inputs: Vec<Option<&Symbol>> = node.inputs.iter().map(symbol).collect::<Option<_>>()?;
        let is_constant = inputs.iter().flatten().all(|input| input.constant().is_some());
        let rule = if is_constant { None } else { Some(rule(spec)?) };
        let call = Call::probe(spec, inputs, kernel)?;
        self.builder.operator.clone_from(&node.op.name);
        let results: Vec<Symbol> = match rule {
            None => call.results.into_iter().map(|result| Symbol::of_constant(Arc::new(result))).collect(),
            Some(rule) => {
                let Lowered { batch, outputs, shape } = rule(&mut self.builder, &call)?;
                let result = |(terms, sample): (Vec<Term>, Tensor)| {
                    result(terms, shape.clone().unwrap_or(sample.shape), sample.data.dtype(), batch)
                };
                outputs.into_iter().zip(call.results).map(result).collect::<Option<_>>()?
            }
        };
        for (output, result) in node.outputs.iter().zip(results) {
            self.builder.cost.widest = self.builder.cost.widest.max(result.len());
            if let Some(output) = output {
                self.symbols[output.index()] = Some(result);
            }
        }
        Some(())
    }

    fn finish(mut self, graph: &Graph, limits: Limits) -> Option<Program> {
        self.builder.operator = "Output".to_owned();
        let mut outputs = Vec::new();
        for output in &graph.outputs {
            let symbol = self.symbols[output.value.index()].as_ref()?;
            (symbol.batch.is_some() == self.batch.is_some()).then_some(())?;
            outputs.push(Output::new(&mut self.builder, symbol)?);
        }
        self.builder.finish(outputs, limits)
    }
}

/// The shape of one row of an input, and its number of elements.
fn row_shape(port: &Port) -> Option<(Vec<usize>, usize)> {
    let fixed = |dim: &Dim| if let Dim::Fixed(size @ 1..) = *dim { Some(size) } else { None };
    let shape: Vec<usize> =
        [Some(1)].into_iter().chain(port.shape[1..].iter().map(fixed)).collect::<Option<_>>()?;
    let width = shape.iter().try_fold(1_usize, |width, size| width.checked_mul(*size))?;
    Some((shape, width))
}

fn rule(spec: &Spec<'_>) -> Option<Rule> {
    let name = spec.op().name.as_str();
    let families = [
        elementwise::rule,
        reshape::rule,
        movement::rule,
        index::rule,
        reduce::rule,
        product::rule,
        operators::lowering_rule,
    ];
    families.into_iter().find_map(|rule| rule(name))
}

/// The symbol for the result of a rule. Parts of a shape that do not depend on the batch size become constants.
fn result(terms: Vec<Term>, shape: Vec<usize>, dtype: DType, batch: Option<BatchAxis>) -> Option<Symbol> {
    let is_supported =
        matches!(dtype, DType::F32 | DType::F64 | DType::I64 | DType::I32 | DType::Bool | DType::Str);
    (is_supported && terms.len() == shape.iter().product::<usize>()).then_some(())?;
    match terms.iter().map(Term::constant).collect() {
        Some(values) if batch.is_none() && dtype != DType::Str => {
            Some(Symbol::of_constant(Arc::new(Tensor {
                shape,
                data: operators::of_f64(values, dtype).ok()?,
            })))
        }
        _ => (!terms.is_empty()).then_some(Symbol { dtype, shape, batch, content: Content::Terms(terms) }),
    }
}

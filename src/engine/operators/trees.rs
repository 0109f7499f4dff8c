//! The trees of XGBoost and LightGBM: each row's margins. The rooms that decode those libraries' files make the operator.

use std::sync::Arc;

use super::{
    super::{
        DType, Data, Limits, Tensor, TensorView, budget,
        forest::{self, Ensemble, Forest, Scalar},
        plan::{Kernel, Reason},
    },
    OWN, Refusal, Spec,
    broadcast::elements,
};

pub(crate) const TREES: (&str, &str) = (OWN, "Trees");

pub(super) fn float_types(spec: &Spec<'_>) -> Result<Vec<DType>, Refusal> {
    match spec.dtype(0)? {
        dtype if dtype.is_float() => Ok(vec![dtype]),
        dtype => Err(Refusal::invalid(format!("expected a floating-point input, got {dtype}"))),
    }
}

pub(super) fn trees(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    let ensemble = spec.ensemble("ensemble")?;
    match spec.dtype(0)? {
        DType::F64 => margins::<f64>(spec, ensemble),
        _ => margins::<f32>(spec, ensemble),
    }
}

/// A type of number as a tensor holds it.
trait Element: Scalar {
    fn of<'a>(view: TensorView<'a>) -> Option<&'a [Self]>;
    fn data(values: Vec<Self>) -> Data;
}

impl Element for f32 {
    fn of<'a>(view: TensorView<'a>) -> Option<&'a [f32]> {
        if let TensorView::F32 { data, .. } = view { Some(data) } else { None }
    }

    fn data(values: Vec<f32>) -> Data {
        Data::F32(values)
    }
}

impl Element for f64 {
    fn of<'a>(view: TensorView<'a>) -> Option<&'a [f64]> {
        if let TensorView::F64 { data, .. } = view { Some(data) } else { None }
    }

    fn data(values: Vec<f64>) -> Data {
        Data::F64(values)
    }
}

/// Bytes that a node takes while a forest is made.
const NODE: usize = 64;

/// How large an ensemble may be. A set of categories takes far less of a file than its edges take of memory.
pub(crate) fn bounds(limits: &Limits) -> forest::Limits {
    let most = forest::Limits::default();
    forest::Limits { nodes: most.nodes.min(limits.elements).min(budget::left() / NODE), ..most }
}

/// Compiles an ensemble as the kernel of an operator keeps it.
pub(super) fn compile<X: Scalar>(ensemble: &Ensemble, limits: &Limits) -> Result<Forest<X>, Refusal> {
    let forest = Forest::compile(ensemble, &bounds(limits))
        .map_err(|error| Refusal::invalid(error.message.into_owned()))?;
    budget::hold(forest.bytes()).map_err(Refusal::invalid)?;
    Ok(forest)
}

/// Asks for what the forest gives for so many rows, and for the steps of each row through its trees.
pub(super) fn ask<X: Scalar>(forest: &Forest<X>, rows: usize, limit: usize) -> Result<usize, Reason> {
    budget::work(rows.saturating_mul(forest.steps()))?;
    elements(&[rows, forest.targets()], limit)
}

fn margins<X: Element>(spec: &Spec<'_>, ensemble: &Arc<Ensemble>) -> Result<Kernel, Refusal> {
    let most = spec.limits().elements;
    let forest = compile::<X>(ensemble, spec.limits())?;
    Ok(Kernel::host(move |args| {
        let view = args.view(0)?;
        let (&[rows, columns], Some(values)) = (view.shape(), X::of(view)) else {
            return Err(format!(
                "expected a floating-point input of rank 2, got {} {:?}",
                view.dtype(),
                view.shape()
            ));
        };
        if columns < forest.features() {
            return Err(format!("expected at least {} features per row, got {columns}", forest.features()));
        }
        let count = ask(&forest, rows, most)?;
        let mut margins = vec![X::default(); count];
        forest.sum(values, rows, columns, &mut margins);
        let shape = if forest.targets() == 1 { vec![rows] } else { vec![rows, forest.targets()] };
        Ok(Tensor { shape, data: X::data(margins) })
    }))
}

//! 16-bit floats. Operators that move elements take them as they are; those that compute are given 32-bit floats and
//! their results are rounded once, where somebody reads them as 16-bit ones: at least as exact as rounding after every step.

use std::sync::Arc;

use super::{
    super::{
        DType, Tensor,
        plan::{Kernel, Reason, evaluate},
    },
    Operator, Refusal, Spec,
    cast::convert,
};

/// In which floats a node's operator computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Width {
    /// Those that it is given.
    Own,
    /// 32-bit ones, instead of 16-bit ones.
    Wider,
}

/// The types that a node's operator gives, and in which floats. What is refused for its 16-bit floats is tried with wider ones.
pub(super) fn types(operator: &Operator, spec: &Spec<'_>) -> Result<(Vec<DType>, Width), Refusal> {
    let refusal = match (operator.types)(spec) {
        Ok(types) => return Ok((types, Width::Own)),
        Err(refusal) => refusal,
    };
    if !(0..spec.inputs()).any(|input| spec.dtype(input) == Ok(DType::F16)) {
        return Err(refusal);
    }
    Ok(((operator.types)(&spec.widened())?, Width::Wider))
}

/// The types that a node gives, whatever its operator computes in.
pub(super) fn narrowed((types, width): (Vec<DType>, Width)) -> Vec<DType> {
    let narrow = |dtype| if dtype == DType::F32 && width == Width::Wider { DType::F16 } else { dtype };
    types.into_iter().map(narrow).collect()
}

/// A constant in 32 bits.
pub(super) fn widen(tensor: &Tensor) -> Result<Arc<Tensor>, Reason> {
    convert(tensor.clone(), DType::F32).map(Arc::new)
}

/// Compiles a node: its kernel is given wider floats if it is to compute in those, and what the graph knows as 16-bit
/// floats is made such.
pub(super) fn compile(operator: &Operator, spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    let (types, width) = types(operator, spec)?;
    // Graphs inside of it ask by themselves.
    let texts = types.contains(&DType::Str) && !spec.has_bodies();
    let rounded = |(output, dtype)| dtype == DType::F32 && spec.output(output) == Some(DType::F16);
    let rounded: Vec<bool> = types.into_iter().enumerate().map(rounded).collect();
    let kernel = |spec: &Spec<'_>| -> Result<Kernel, Refusal> {
        let kernel = (operator.kernel)(spec)?;
        Ok(if texts { kernel.with_texts(spec.longest_text()) } else { kernel })
    };
    match width {
        Width::Own if !rounded.contains(&true) => operator.prefer_burn(spec, kernel(spec)?),
        Width::Own => Ok(around(kernel(spec)?, false, rounded)),
        Width::Wider => Ok(around(kernel(&spec.widened())?, true, rounded)),
    }
}

fn around(kernel: Kernel, widens: bool, rounded: Vec<bool>) -> Kernel {
    Kernel::whole(move |mut inputs| {
        for input in inputs.iter_mut().flatten().filter(|input| widens && input.dtype() == DType::F16) {
            *input = widen(input)?;
        }
        let outputs = evaluate(&kernel, &inputs)?;
        let round = |(output, rounded)| if rounded { convert(output, DType::F16) } else { Ok(output) };
        outputs.into_iter().zip(rounded.iter().copied()).map(round).collect()
    })
}

#[cfg(test)]
mod tests {
    use half::f16;

    use crate::{
        Data, Format, Model, Options, TensorView,
        onnx::{
            proto::{AttributeProto, attribute, element},
            sample::{file, graph, node, port},
        },
    };

    #[test]
    fn the_scores_beside_names_of_classes_are_as_wide_as_their_port_says() {
        let named = |name: &str| AttributeProto { name: name.to_owned(), ..AttributeProto::default() };
        let mut classify = node("LinearClassifier", &["sum"], "label");
        classify.domain = "ai.onnx.ml".to_owned();
        classify.output.push("y".to_owned());
        classify.attribute = vec![
            AttributeProto { kind: attribute::FLOATS, floats: vec![1.0, -1.0], ..named("coefficients") },
            AttributeProto {
                kind: attribute::STRINGS,
                strings: vec![b"a".to_vec(), b"b".to_vec()],
                ..named("classlabels_strings")
            },
        ];
        let mut graph = graph(vec![node("Add", &["x", "x"], "sum"), classify]);
        graph.input = vec![port("x", element::FLOAT16)];
        graph.output = vec![port("y", element::FLOAT16)];
        let model = Model::load(&file(graph), Format::Onnx, &Options::default()).unwrap();
        let given = model.run(&[TensorView::F16 { shape: &[1, 1], data: &[f16::ONE] }]).unwrap();
        assert_eq!(given[0].dtype(), model.outputs()[0].dtype);
        assert_eq!(given[0].data, Data::F16(vec![f16::from_f32(2.0), f16::from_f32(-2.0)]));
    }
}

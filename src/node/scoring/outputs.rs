//! Derives the labels and the roles of a model's outputs from its file, its manifest and one trial run.
//!
//! Labels name the elements of an output, so that a user can ask for `probabilities.fraud`. The role says
//! whether an output holds probabilities, a class, a predicted number or something else. Model files do not
//! state it reliably, so it is inferred from types, names and the values of the trial run.

use std::collections::BTreeSet;

use embergrid_catalog::{ElementKind, OutputFile, OutputRole, OutputSignature};
use embergrid_engine::{Data, Labels, Model, Port, Tensor};
use embergrid_types::{Error, Result, canonical_label, is_same_class};

/// Classifier objectives whose only output has floats that are not probabilities.
const OBJECTIVES: [(&str, OutputRole); 3] = [
    ("xgboost:multi:softmax", OutputRole::Label),
    ("xgboost:binary:hinge", OutputRole::Label),
    ("xgboost:binary:logitraw", OutputRole::Other),
];

/// The rounding tolerance for a probability, and for the sum of all.
const ROUNDING: f64 = 0.01;

/// The signatures of all outputs. `trial` is the model's output for one row.
pub(super) fn describe(
    model: &Model,
    trial: &[Tensor],
    files: &[OutputFile],
) -> Result<Vec<OutputSignature>> {
    let objective = OBJECTIVES.iter().find(|(name, _)| model.summary().operators.contains_key(*name));
    let of_numbers = objective.map_or(OutputRole::Prediction, |(_, role)| *role);
    let describe = |(port, tensor): (&Port, &Tensor)| {
        let named = files.iter().find(|file| file.name == port.name).map_or(&[][..], |file| &file.labels);
        output(port, tensor, named, of_numbers)
    };
    let mut outputs = model.outputs().iter().zip(trial).map(describe).collect::<Result<Vec<_>>>()?;

    // A classifier predicts a class, so its other numbers are not predictions.
    if outputs.iter().any(|output| matches!(output.role, OutputRole::Probabilities | OutputRole::Label)) {
        for output in outputs.iter_mut().filter(|output| output.role == OutputRole::Prediction) {
            output.role = OutputRole::Other;
        }
    }

    let has_label = outputs.iter().any(|output| output.role == OutputRole::Label);
    for (output, tensor) in outputs.iter_mut().zip(trial) {
        if output.role == OutputRole::Probabilities && are_margins(&tensor.data, has_label) {
            output.role = OutputRole::Other;
        }
    }
    Ok(outputs)
}

/// Whether the scores of one row cannot be probabilities, and so are margins, the raw scores of a classifier.
/// Only the values show this, because exporters give margins the same name and labels as probabilities. If
/// the model predicts one class (`has_label`), probabilities must also add up to one.
fn are_margins(scores: &Data, has_label: bool) -> bool {
    let scores: Vec<f64> = match scores {
        Data::F32(scores) => scores.iter().copied().map(f64::from).collect(),
        Data::F64(scores) => scores.clone(),
        _ => return false,
    };
    // NaN proves nothing, because the trial row is synthetic.
    scores.iter().any(|score| (score - 0.5).abs() > 0.5 + ROUNDING)
        || (has_label && scores.len() > 1 && (scores.iter().sum::<f64>() - 1.0).abs() > ROUNDING)
}

/// The signature of one output. `named` are the manifest's labels. `of_numbers` is the role of floats that
/// are not probabilities.
fn output(port: &Port, trial: &Tensor, named: &[String], of_numbers: OutputRole) -> Result<OutputSignature> {
    let kind = kind(port, trial)?;
    let width = trial.data.len();
    let is_float = matches!(kind, ElementKind::F32 | ElementKind::F64);
    // For two classes, a sigmoid gives only the probability of the second.
    let fits = |labels: usize| labels == width || (is_float && (labels, width) == (2, 1));
    let known = port.labels.as_ref().map(Labels::names).filter(|labels| fits(labels.len()));
    let has_classes = known.is_some() || (width > 1 && port.name.to_lowercase().contains("probabilit"));

    let mut labels = match (named, known) {
        ([], known) => known.unwrap_or_else(|| (0..width).map(|at| at.to_string()).collect()),
        ([positive], Some(known)) if width == 1 && known.len() == 2 => {
            vec![format!("not {positive}"), positive.clone()]
        }
        (named, known) if fits(named.len()) => renamed(port, known.unwrap_or_default(), named)?,
        (named, _) => {
            return Err(Error::invalid(format!(
                "output `{}` has {width} elements per row, but the manifest gives {} labels",
                port.name,
                named.len()
            )));
        }
    };

    // Two labels for a single element: the first names the class whose probability is not in the output.
    let negative_class = (labels.len() > width).then(|| labels.remove(0));
    let role = match is_float {
        true if has_classes || negative_class.is_some() => OutputRole::Probabilities,
        true => of_numbers,
        false if width == 1 => OutputRole::Label,
        false => OutputRole::Other,
    };
    Ok(OutputSignature { name: port.name.clone(), kind, elements: labels, role, negative_class })
}

/// The manifest may name numbered classes, or rename all classes. Labels that partly match the file's come
/// from another training run, and are rejected.
fn renamed(port: &Port, known: Vec<String>, named: &[String]) -> Result<Vec<String>> {
    let is_numbered = known.iter().enumerate().all(|(at, label)| *label == at.to_string());
    let all: BTreeSet<&str> = known.iter().map(|label| canonical_label(label)).collect();
    let is_known = |label: &String| all.contains(canonical_label(label));
    match known.iter().zip(named).find(|(known, named)| !is_same_class(known, named)) {
        Some((known, other)) if !is_numbered && named.iter().any(is_known) => Err(Error::invalid(format!(
            "output `{}` has the class `{known}` where the manifest has the label `{other}`",
            port.name
        ))
        .hint("the file names its classes: remove `labels` from the manifest")),
        _ => Ok(named.to_vec()),
    }
}

fn kind(port: &Port, trial: &Tensor) -> Result<ElementKind> {
    Ok(match trial.data {
        Data::F32(_) | Data::F16(_) => ElementKind::F32,
        Data::F64(_) => ElementKind::F64,
        Data::I64(_) | Data::U32(_) => ElementKind::I64,
        Data::I32(_) | Data::I16(_) | Data::U16(_) | Data::I8(_) | Data::U8(_) => ElementKind::I32,
        Data::U64(_) => {
            return Err(Error::invalid(format!("output `{}` has elements of type u64", port.name))
                .hint("score columns cannot hold u64: cast the output to int64 in the model"));
        }
        Data::Bool(_) => ElementKind::Bool,
        Data::Str(_) => ElementKind::Str,
        Data::Bytes(_) => ElementKind::Bytes,
    })
}

#[cfg(test)]
mod tests {
    use embergrid_engine::{Dim, Format, Options, TensorView};

    use super::*;

    fn role_of_scores(file: &[u8]) -> OutputRole {
        let model = Model::load(file, Format::Onnx, &Options::default()).unwrap();
        let Dim::Fixed(width) = model.inputs()[0].shape[1] else { panic!("the input has no fixed width") };
        let shape = [1, width];
        let zeros = vec![0.0_f32; width];
        let trial = model.run(&[TensorView::F32 { shape: &shape, data: &zeros }]).unwrap();
        describe(&model, &trial, &[]).unwrap()[1].role
    }

    #[test]
    fn a_manifest_cannot_swap_classes_by_spelling_them_otherwise() {
        let file = include_bytes!("../../../tests/model/fixtures/ridge_classifier/model.onnx");
        let model = Model::load(file, Format::Onnx, &Options::default()).unwrap();
        let accepts = |known: [&str; 2], named: [&str; 2]| {
            renamed(&model.outputs()[1], known.map(String::from).into(), &named.map(String::from)).is_ok()
        };
        assert!(!accepts(["1", "2"], ["2.0", "1.0"]));
        assert!(!accepts(["False", "True"], ["1", "0"]));
        assert!(accepts(["1", "2"], ["1", "2.0"]) && accepts(["1", "2"], ["ok", "fraud"]));
    }

    #[test]
    fn margins_are_no_probabilities() {
        let ridge = include_bytes!("../../../tests/model/fixtures/ridge_classifier/model.onnx");
        let votes = include_bytes!("../../../tests/model/fixtures/svc_poly/model.onnx");
        let platt = include_bytes!("../../../tests/model/fixtures/svc_probability/model.onnx");
        assert_eq!(role_of_scores(ridge), OutputRole::Other);
        assert_eq!(role_of_scores(votes), OutputRole::Other);
        assert_eq!(role_of_scores(platt), OutputRole::Probabilities);
        // Without an intercept, and independent sigmoids.
        assert!(are_margins(&Data::F32(vec![0.0, 0.0]), true));
        assert!(!are_margins(&Data::F32(vec![0.9, 0.8]), false));
    }
}

//! Splits a long run into parts by rows, so that its caller can let other work run between them.

use std::ops::Range;

use super::{
    Dim, Model, Port, Tensor, TensorView,
    tensor::{Element, each_data, each_view},
};

impl Model {
    /// Cuts `inputs` along their first dimension into parts of at most `max_rows` rows, which must not be 0.
    /// The outputs of the parts are joined with [`Tensor::append_rows`]. The rows must not influence each
    /// other, which [`Self::isolate_rows`] ensures.
    ///
    /// Returns `None` if one part holds all rows, or if the first dimension of an input or output does not
    /// count them.
    pub fn split(&self, inputs: &[Tensor], max_rows: usize) -> Option<Vec<Vec<Tensor>>> {
        let rows = *inputs.first()?.shape.first().filter(|rows| **rows > max_rows)?;

        let ports = || self.inputs.iter().chain(&self.outputs).map(|Port { shape, .. }| shape.first());
        let counts_rows = ports().all(|first| matches!(first, Some(Dim::Named(_) | Dim::Unknown)))
            || ports().all(|first| first == Some(&Dim::Fixed(1)));
        if !counts_rows || !inputs.iter().all(|input| has_rows(&input.view(), rows)) {
            return None;
        }

        let part = |start| {
            inputs.iter().map(|input| cut(&input.view(), start..rows.min(start + max_rows))).collect()
        };
        Some((0..rows).step_by(max_rows).map(part).collect())
    }
}

impl Tensor {
    /// Appends the rows of `other`. Returns false, without a change, if they have another type or shape.
    #[must_use]
    pub fn append_rows(&mut self, other: &Tensor) -> bool {
        let fits = !self.shape.is_empty()
            && self.shape.get(1..) == other.shape.get(1..)
            && self.dtype() == other.dtype();
        if fits {
            self.shape[0] += other.shape[0];
            each_data!(&mut self.data, data => data.extend_from_slice(other.view().like(data).unwrap_or_default()));
        }
        fits
    }
}

/// Whether a tensor consists of this many rows.
pub(super) fn has_rows(view: &TensorView<'_>, rows: usize) -> bool {
    view.shape().first() == Some(&rows) && view.len().is_multiple_of(rows)
}

/// Copies a range of rows. The tensor must have at least one row.
pub(super) fn cut(view: &TensorView<'_>, rows: Range<usize>) -> Tensor {
    let mut shape = view.shape().to_vec();
    let width = view.len() / std::mem::replace(&mut shape[0], rows.len());
    let data = each_view!(view, data => Element::data(data[rows.start * width..rows.end * width].to_vec()));
    Tensor { shape, data }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Format, Options,
        onnx::sample::{file, graph, node},
    };

    #[test]
    fn the_parts_of_a_run_give_its_outputs() {
        let mut model =
            Model::load(&file(graph(vec![node("Neg", &["x"], "y")])), Format::Onnx, &Options::default())
                .unwrap();
        for port in model.inputs.iter_mut().chain(&mut model.outputs) {
            port.shape = vec![Dim::Unknown, Dim::Fixed(2)];
        }
        let run = |inputs: &[Tensor]| model.run(&[inputs[0].view()]).unwrap().remove(0);
        let inputs = [Tensor::f32([3, 2], vec![1.0, 2.0, 3.0, 4.0, 5.0, 6.0])];
        let parts = model.split(&inputs, 2).unwrap();
        let mut joined = run(&parts[0]);
        assert!(joined.append_rows(&run(&parts[1])));
        assert!(!joined.append_rows(&Tensor::f32([2, 1], vec![0.0; 2])));
        assert_eq!(joined, run(&inputs));

        assert_eq!(model.split(&inputs, 3), None);
        // As in the last state of a recurrent layer, whose rows are in the second dimension.
        model.outputs[0].shape.insert(0, Dim::Fixed(1));
        assert_eq!(model.split(&inputs, 1), None);
    }
}

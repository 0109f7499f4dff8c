//! Einsum's pairwise contraction: multiplies two tensors, and sums over the labels that are no longer needed.
//!
//! A *label* names an axis, like `i`, `j` and `k` in `ij,jk->ik`. It is needed as long as a later operand or
//! the output has it, which [`Remaining`] tracks. Each contraction permutes the axes of both tensors so that
//! it becomes one batched matrix product.

use std::collections::BTreeMap;

use super::{
    super::{
        super::{Limits, budget, plan::Reason},
        broadcast::{Dims, bounded, elements, row_major},
        number::Number,
        pick::walked,
    },
    equation::{Label, Labels},
};

/// Counts the uses of each label by the remaining operands and the output.
pub(super) struct Remaining(BTreeMap<Label, usize>);

impl Remaining {
    pub(super) fn new(labels: &Labels) -> Remaining {
        let mut count = BTreeMap::new();
        for label in labels.inputs.iter().flatten().chain(&labels.output) {
            *count.entry(*label).or_default() += 1;
        }
        Remaining(count)
    }

    /// Removes the uses of an operand that is being consumed.
    pub(super) fn pass(&mut self, labels: &[Label]) {
        for label in labels {
            self.0.entry(*label).and_modify(|count| *count -= 1);
        }
    }

    /// Returns a copy that also counts the uses in `labels`.
    fn and(&self, labels: &[Label]) -> Remaining {
        let mut count = self.0.clone();
        for label in labels {
            *count.entry(*label).or_default() += 1;
        }
        Remaining(count)
    }

    /// Whether a later operand or the output has this label.
    fn is_needed(&self, label: Label) -> bool {
        self.0.get(&label).is_some_and(|count| *count > 0)
    }
}

/// A tensor with a distinct label for each axis.
pub(super) struct Labelled<T> {
    labels: Vec<Label>,
    shape: Dims,
    data: Vec<T>,
}

impl<T: Number> Labelled<T> {
    /// Takes the diagonal of axes with the same label, and drops axes of size 1 that are broadcast.
    pub(super) fn new(labels: &[Label], shape: &[usize], data: &[T], sizes: &BTreeMap<Label, usize>) -> Self {
        // The label, size and stride of each axis. Adding the strides of two axes steps along their diagonal.
        let mut named: Vec<(Label, usize, usize)> = Vec::new();
        for ((label, &size), &step) in labels.iter().zip(shape).zip(&row_major(shape)) {
            match named.iter_mut().find(|(other, ..)| other == label) {
                Some((_, _, held)) => *held += step,
                None if sizes.get(label) == Some(&size) => named.push((*label, size, step)),
                None => {}
            }
        }

        let shape: Dims = named.iter().map(|(_, size, _)| *size).collect();
        let steps: Dims = named.iter().map(|(.., step)| *step).collect();
        let data = walked(data, &shape, &steps);
        Labelled { labels: named.into_iter().map(|(label, ..)| label).collect(), shape, data }
    }

    /// Returns the data with its axes permuted into `order`.
    fn arranged(&self, order: &[usize]) -> Vec<T> {
        let steps = row_major(&self.shape);
        let shape: Dims = order.iter().map(|&at| self.shape[at]).collect();
        let steps: Dims = order.iter().map(|&at| steps[at]).collect();
        walked(&self.data, &shape, &steps)
    }

    /// The axes whose labels satisfy `holds`.
    fn axes(&self, holds: impl Fn(Label) -> bool) -> Vec<usize> {
        (0..self.labels.len()).filter(|&at| holds(self.labels[at])).collect()
    }

    fn size(&self, axes: &[usize]) -> usize {
        axes.iter().map(|&at| self.shape[at]).product()
    }

    fn axis(&self, label: Label) -> Option<usize> {
        self.labels.iter().position(|other| *other == label)
    }

    /// Sums over the labels that are no longer needed.
    pub(super) fn reduced(self, remaining: &Remaining) -> Self {
        let kept = self.axes(|label| remaining.is_needed(label));
        let summed = self.axes(|label| !remaining.is_needed(label));
        if summed.is_empty() {
            return self;
        }

        let size = self.size(&summed);
        let data = self.arranged(&[&kept[..], &summed].concat());
        let sum = |group: &[T]| group.iter().fold(T::of_f64(0.0), |sum, value| sum.add(*value));
        let sums = (0..self.size(&kept)).map(|group| sum(&data[group * size..(group + 1) * size])).collect();
        self.named(&kept, sums)
    }

    /// Wraps `data` in a tensor with a subset of this one's axes.
    fn named(&self, axes: &[usize], data: Vec<T>) -> Self {
        Labelled {
            labels: axes.iter().map(|&at| self.labels[at]).collect(),
            shape: axes.iter().map(|&at| self.shape[at]).collect(),
            data,
        }
    }

    /// Multiplies by `other`, summing over the shared labels that are no longer needed.
    pub(super) fn times(self, other: Self, remaining: &Remaining, limits: &Limits) -> Result<Self, Reason> {
        // First sum over the labels that only one operand has and nothing else needs.
        let of_left = remaining.and(&other.labels);
        let of_right = remaining.and(&self.labels);
        let left = self.reduced(&of_left);
        let right = other.reduced(&of_right);

        // A shared label is a batch axis if it is still needed, and is summed over otherwise. The unshared
        // labels are the rows and the columns of the product.
        let shared = left.axes(|label| right.axis(label).is_some());
        let (batch, inner): (Vec<usize>, Vec<usize>) =
            shared.into_iter().partition(|&axis| remaining.is_needed(left.labels[axis]));
        let rows = left.axes(|label| right.axis(label).is_none());
        let columns = right.axes(|label| left.axis(label).is_none());

        let in_right = |axes: &[usize]| -> Vec<usize> {
            axes.iter().filter_map(|&at| right.axis(left.labels[at])).collect()
        };
        let a = left.arranged(&[&batch[..], &rows, &inner].concat());
        let b = right.arranged(&[&in_right(&batch)[..], &columns, &in_right(&inner)].concat());
        let sizes = [left.size(&batch), left.size(&rows), right.size(&columns), left.size(&inner)];
        budget::products(elements(&sizes[..3], limits.elements)?, sizes[3])?;

        let mut product = left.named(&[&batch[..], &rows].concat(), multiplied(&a, &b, sizes));
        product.labels.extend(columns.iter().map(|&at| right.labels[at]));
        product.shape.extend(columns.iter().map(|&at| right.shape[at]));
        Ok(product)
    }

    /// Returns the shape and data, with the axes in the order of `output`.
    pub(super) fn ordered(self, output: &[Label], limits: &Limits) -> Result<(Vec<usize>, Vec<T>), Reason> {
        let order: Vec<usize> = output.iter().filter_map(|label| self.axis(*label)).collect();
        let shape: Vec<usize> = order.iter().map(|&at| self.shape[at]).collect();
        if shape.len() != output.len() {
            return Err("an output label of `equation` appears in no input".to_owned());
        }
        bounded(&shape, limits)?;
        Ok((shape, self.arranged(&order)))
    }
}

/// Batched matrix product of `a` `[batch, rows, inner]` and the transpose of `b` `[batch, columns, inner]`.
fn multiplied<T: Number>(a: &[T], b: &[T], [batch, rows, columns, inner]: [usize; 4]) -> Vec<T> {
    let mut out = Vec::with_capacity(batch * rows * columns);
    for entry in 0..batch {
        for row in 0..rows {
            let a = &a[(entry * rows + row) * inner..][..inner];
            for column in 0..columns {
                let b = &b[(entry * columns + column) * inner..][..inner];
                let sum = a.iter().zip(b).fold(T::of_f64(0.0), |sum, (a, b)| sum.add(a.mul(*b)));
                out.push(sum);
            }
        }
    }
    out
}

//! Shapes that are stretched to fit each other, and loops over them.

use smallvec::SmallVec;

use super::super::{Error, Limits, budget, plan::Reason};

/// Sizes of a tensor's dimensions, on the stack for ordinary ranks.
pub(super) type Dims = SmallVec<[usize; 8]>;

/// The shape that both fit, as numpy's broadcasting defines it.
pub(crate) fn broadcast(left: &[usize], right: &[usize]) -> Result<Dims, Reason> {
    let rank = left.len().max(right.len());
    let size =
        |shape: &[usize], axis: usize| (axis + shape.len()).checked_sub(rank).map_or(1, |at| shape[at]);
    let dim = |axis| match (size(left, axis), size(right, axis)) {
        (left, right) if left == right => Ok(left),
        (1, size) | (size, 1) => Ok(size),
        _ => Err(format!("cannot broadcast shapes {left:?} and {right:?}")),
    };
    (0..rank).map(dim).collect()
}

/// Number of elements of a shape for which memory is taken, if it is within the limit and the budget.
pub(super) fn elements(shape: &[usize], limit: usize) -> Result<usize, Reason> {
    let count = limited(shape, limit)?;
    budget::ask(count)?;
    Ok(count)
}

/// Number of elements of a computed shape, if it is within the limit. So is that of any of its dimensions, even if
/// another is of size zero: loops over some of them end, and products of their sizes do not overflow.
pub(super) fn limited(shape: &[usize], limit: usize) -> Result<usize, Reason> {
    let count = shape.iter().try_fold(1_usize, |count, &size| count.checked_mul(size.max(1)));
    Error::limit("the number of elements of the output", count.unwrap_or(usize::MAX), limit)
        .map_err(|error| error.to_string())?;
    Ok(shape.iter().product())
}

/// Number of elements of a shape for which memory is taken, if that of its dimensions is within the limit, too.
pub(super) fn bounded(shape: &[usize], limits: &Limits) -> Result<usize, Reason> {
    rank(shape, limits)?;
    elements(shape, limits.elements)
}

/// Refuses a computed shape of too many dimensions.
pub(super) fn rank(shape: &[usize], limits: &Limits) -> Result<(), Reason> {
    Error::limit("the rank of the output", shape.len(), limits.rank).map_err(|error| error.to_string())
}

/// How far to step in a tensor of `shape` for a step along each axis of `wide`: 0 where it is stretched.
pub(crate) fn strides(shape: &[usize], wide: &[usize]) -> Dims {
    let mut strides: Dims = SmallVec::from_elem(0, wide.len());
    let mut stride = 1;
    for (axis, &size) in shape.iter().enumerate().rev() {
        if size != 1 {
            strides[axis + wide.len() - shape.len()] = stride;
        }
        stride *= size;
    }
    strides
}

/// How far to step in a tensor of `shape` for a step along each of its axes.
pub(crate) fn row_major(shape: &[usize]) -> Dims {
    let mut steps: Dims = SmallVec::from_elem(1, shape.len());
    for axis in (1..shape.len()).rev() {
        steps[axis - 1] = steps[axis] * shape[axis];
    }
    steps
}

/// Calls `visit` with the offset of each element of `wide`, in row-major order.
pub(super) fn walk<const N: usize>(
    wide: &[usize],
    strides: [&[usize]; N],
    mut visit: impl FnMut([usize; N]),
) {
    let count: usize = wide.iter().product();
    let mut index: Dims = SmallVec::from_elem(0, wide.len());
    let mut offsets = [0; N];
    for _ in 0..count {
        visit(offsets);
        for axis in (0..wide.len()).rev() {
            index[axis] += 1;
            for (offset, strides) in offsets.iter_mut().zip(strides) {
                *offset += strides[axis];
            }
            if index[axis] < wide[axis] {
                break;
            }
            for (offset, strides) in offsets.iter_mut().zip(strides) {
                *offset -= strides[axis] * wide[axis];
            }
            index[axis] = 0;
        }
    }
}

/// A [`walk`] whose innermost loop is left to the caller, after as many dimensions as possible were merged into it.
pub(super) struct Runs<const N: usize> {
    outer: Dims,
    strides: [Dims; N],
    /// The elements of a run, and their distance in each tensor.
    pub(super) len: usize,
    pub(super) steps: [usize; N],
}

impl<const N: usize> Runs<N> {
    pub(super) fn new(wide: &[usize], strides: [&[usize]; N]) -> Self {
        let (mut rank, mut len, mut steps) = (wide.len(), 1, [1; N]);
        while let Some(axis) = rank.checked_sub(1) {
            let own = strides.map(|strides| strides[axis]);
            match wide[axis] {
                1 => {}
                _ if len == 1 => steps = own,
                _ if own == steps.map(|step| step * len) => {}
                _ => break,
            }
            (rank, len) = (axis, len * wide[axis]);
        }
        Runs {
            outer: Dims::from_slice(&wide[..rank]),
            strides: strides.map(|strides| Dims::from_slice(&strides[..rank])),
            len,
            steps,
        }
    }

    /// Calls `visit` with the offsets at which each run starts.
    pub(super) fn each(&self, visit: &mut dyn FnMut([usize; N])) {
        match self.outer.split_last() {
            _ if self.len == 0 || self.outer.contains(&0) => {}
            None => visit([0; N]),
            Some((&count, outer)) => {
                let steps = self.strides.each_ref().map(|strides| strides[outer.len()]);
                walk(outer, self.strides.each_ref().map(|strides| &strides[..]), |start| {
                    (0..count).for_each(|run| {
                        visit(std::array::from_fn(|tensor| start[tensor] + run * steps[tensor]))
                    });
                });
            }
        }
    }
}

/// A borrowed tensor of one type.
pub(super) type Of<'t, T> = (&'t [usize], &'t [T]);

/// Applies `f` to the pairs of numbers of two tensors that are stretched to fit each other.
pub(super) fn zip<T: Copy, U>(
    left: Of<'_, T>,
    right: Of<'_, T>,
    wide: &[usize],
    f: impl Fn(T, T) -> U,
) -> Vec<U> {
    zip_by(left, right, wide, |left, right| f(*left, *right))
}

/// Applies `f` to the pairs of elements of two tensors that are stretched to fit each other.
pub(super) fn zip_by<T, U>(
    (left_shape, left): Of<'_, T>,
    (right_shape, right): Of<'_, T>,
    wide: &[usize],
    f: impl Fn(&T, &T) -> U,
) -> Vec<U> {
    let mut out = Vec::with_capacity(wide.iter().product());
    each_run_of_pair([left_shape, right_shape], wide, &mut |[at_left, at_right], len, steps| {
        let (left, right) = (&left[at_left..], &right[at_right..]);
        match steps {
            [_, 0] => out.extend(left[..len].iter().map(|left| f(left, &right[0]))),
            [0, _] => out.extend(right[..len].iter().map(|right| f(&left[0], right))),
            _ => out.extend(left[..len].iter().zip(right).map(|(left, right)| f(left, right))),
        }
    });
    out
}

/// One number for each of two tensors.
type Both = [usize; 2];

/// Calls `visit` with the offsets, the length and the steps (0 or 1) of each run. Compiled once for all types and functions.
#[inline(never)]
fn each_run_of_pair(shapes: [&[usize]; 2], wide: &[usize], visit: &mut dyn FnMut(Both, usize, Both)) {
    let count: usize = wide.iter().product();
    let lens: Both = shapes.map(|shape| shape.iter().product());
    if lens.iter().all(|len| *len == count || *len == 1) {
        return visit([0, 0], count, lens.map(|len| usize::from(len == count)));
    }
    let runs = Runs::new(wide, [&strides(shapes[0], wide), &strides(shapes[1], wide)]);
    runs.each(&mut |offsets| visit(offsets, runs.len, runs.steps));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_tensor_has_no_runs_however_large_its_other_dimensions() {
        Runs::new(&[1 << 60, 0, 3], [&[0, 1, 0]]).each(&mut |_| panic!("a run"));
    }

    #[test]
    fn shapes_stretch_where_one_is_of_size_one() {
        assert_eq!(broadcast(&[2, 1], &[3]).unwrap().as_slice(), [2, 3]);
        assert_eq!(broadcast(&[], &[0, 4]).unwrap().as_slice(), [0, 4]);
        assert_eq!(broadcast(&[2], &[3]).unwrap_err(), "cannot broadcast shapes [2] and [3]");
    }

    #[test]
    fn pairs_of_a_column_and_a_row() {
        let wide = [2, 3];
        let pairs = zip((&[2, 1], &[10, 20]), (&[3], &[1, 2, 3]), &wide, |left, right| left + right);
        assert_eq!(pairs, [11, 12, 13, 21, 22, 23]);
        let pairs = zip((&[2, 2], &[1, 2, 3, 4]), (&[2], &[10, 20]), &[2, 2], |left, right| left + right);
        assert_eq!(pairs, [11, 22, 13, 24]);
        let pairs = zip((&[1], &[10]), (&[2, 2], &[1, 2, 3, 4]), &[2, 2], |left, right| left - right);
        assert_eq!(pairs, [9, 8, 7, 6]);
    }

    #[test]
    fn a_result_over_the_limit_is_refused_before_it_is_made() {
        assert_eq!(elements(&[2, 3], 6), Ok(6));
        assert!(elements(&[2, 3], 5).is_err());
        assert!(elements(&[usize::MAX, 3], 5).is_err());
        assert_eq!(elements(&[0, 3], 5), Ok(0));
        assert!(elements(&[0, 6], 5).is_err());
    }
}

//! Attention masks: causal masking, sliding windows and the input `attn_mask`.
//!
//! A mask decides which keys a query may attend to. It is added to the query's scores before the softmax: a
//! hidden key gets `-inf`, and so a weight of zero.

use std::ops::Range;

use super::super::{
    super::{TensorView, plan::Reason},
    broadcast::{broadcast, strides},
    float::{Float, nearest},
};

/// The causal and sliding-window limits, which apply to all queries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) is_causal: bool,
    /// The number of keys visible before (`left`) and after (`right`) a query's own position.
    pub(super) left: Option<usize>,
    pub(super) right: Option<usize>,
}

impl Bounds {
    /// Whether every query sees every key.
    pub(super) fn are_open(&self) -> bool {
        !self.is_causal && self.left.is_none() && self.right.is_none()
    }

    /// Returns the range of keys visible to `query`. The first query is at key position `offset`.
    pub(super) fn seen(&self, query: usize, offset: i64, keys: usize) -> Range<usize> {
        let own = (query as i64).saturating_add(offset);
        let mut end = keys as i64;
        if self.is_causal {
            end = end.min(own + 1);
        }
        if let Some(right) = self.right {
            end = end.min(own.saturating_add(right as i64).saturating_add(1));
        }

        let start = self.left.map_or(0, |left| own.saturating_sub(left as i64)).clamp(0, keys as i64);
        let end = end.clamp(0, keys as i64);
        start.min(end) as usize..end as usize
    }
}

/// The input `attn_mask`, broadcast over the scores.
pub(super) struct Mask<T> {
    values: Values<T>,
    /// The strides of the batch, head, query and key axes.
    steps: [usize; 4],
    /// The length of the mask's key axis.
    keys: usize,
}

enum Values<T> {
    /// A boolean mask: true where a key is visible.
    Seen(Vec<bool>),
    /// An additive mask.
    Added(Vec<T>),
}

impl<T: Float> Mask<T> {
    /// Checks the mask against the shape of the scores. Keys past the end of a shorter mask are masked.
    pub(super) fn new(view: TensorView<'_>, scores: [usize; 4]) -> Result<Self, Reason> {
        let misfit = || {
            format!("`attn_mask` of shape {:?} is incompatible with scores of shape {scores:?}", view.shape())
        };
        let [batch, heads, queries, all] = scores;
        let &keys = view.shape().last().ok_or_else(misfit)?;
        let wide = [batch, heads, queries, keys];
        // A key axis of length 1 is ambiguous: it could broadcast, or cover only the first key.
        if keys > all || (keys == 1 && all > 1) || broadcast(view.shape(), &wide)?[..] != wide {
            return Err(misfit());
        }

        let values = match view {
            TensorView::Bool { data, .. } => Values::Seen(data.to_vec()),
            other => Values::Added(nearest(other)?),
        };
        let steps = strides(view.shape(), &wide);
        Ok(Mask { values, steps: [steps[0], steps[1], steps[2], steps[3]], keys })
    }

    /// Returns the bias for the score of one query and key.
    fn added(&self, [batch, head, query]: [usize; 3], key: usize) -> T {
        let [of_batch, of_head, of_query, of_key] = self.steps;
        let position = batch * of_batch + head * of_head + query * of_query + key * of_key;
        match &self.values {
            _ if key >= self.keys => T::neg_infinity(),
            Values::Seen(seen) if seen[position] => T::zero(),
            Values::Seen(_) => T::neg_infinity(),
            Values::Added(added) => added[position],
        }
    }
}

/// Adds the mask to one query's scores, with `-inf` outside `seen`. `query` is its batch item, head and
/// position. Returns whether any key remains visible.
pub(super) fn apply_mask<T: Float>(
    query: [usize; 3],
    seen: Range<usize>,
    mask: Option<&Mask<T>>,
    scores: &mut [T],
) -> bool {
    let mut any = false;
    for (key, score) in scores.iter_mut().enumerate() {
        let bound = if seen.contains(&key) { T::zero() } else { T::neg_infinity() };
        let added = mask.map_or(bound, |mask| bound + mask.added(query, key));
        any |= added != T::neg_infinity();
        *score = *score + added;
    }
    any
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_sees_the_keys_around_its_position() {
        let causal = Bounds { is_causal: true, left: None, right: None };
        assert_eq!(causal.seen(1, 0, 4), 0..2);
        assert_eq!(causal.seen(1, 2, 4), 0..4);
        assert_eq!(causal.seen(0, -2, 4), 0..0);
        let window = Bounds { is_causal: false, left: Some(2), right: Some(1) };
        assert_eq!(window.seen(3, 0, 6), 1..5);
        assert_eq!(window.seen(9, 0, 6), 6..6);
    }
}

//! Converts one tree from LightGBM's per-split and per-leaf arrays to the nodes of the engine's forest.
//!
//! The splits come first, in the order of the file, and the leaves follow. A node of the engine either
//! compares a feature with a threshold, or tests its membership in a [`Set`]: a union of half-open intervals,
//! given by their sorted *edges*. Sets express categorical splits, and also those numerical splits that send
//! zero to the other side than its neighbours.

use super::{
    super::{
        Error, Limits,
        forest::{self, Mode, Node, Set, Weight},
        operators::bounds,
    },
    text::{Block, Lines},
};

/// The keys of a tree. Those that are not read describe the training.
pub(super) const KEYS: [&str; 22] = [
    "num_leaves",
    "num_cat",
    "split_feature",
    "split_gain",
    "threshold",
    "decision_type",
    "left_child",
    "right_child",
    "leaf_value",
    "leaf_weight",
    "leaf_count",
    "internal_value",
    "internal_weight",
    "internal_count",
    "cat_boundaries",
    "cat_threshold",
    "is_linear",
    "leaf_const",
    "num_features",
    "leaf_features",
    "leaf_coeff",
    "shrinkage",
];

/// LightGBM treats magnitudes up to this as zero: 1e-35, rounded to `f32`.
const ZERO: f64 = 1e-35_f32 as f64;

/// The bits of a `decision_type`.
const CATEGORICAL: i64 = 1;
const DEFAULT_LEFT: i64 = 2;

/// A split's missing type: the values that it treats as missing.
#[derive(Clone, Copy, PartialEq)]
enum Missing {
    /// No value is missing; NaN is treated as zero.
    None,
    /// Zero and NaN are missing.
    Zero,
    Nan,
}

/// Whether the leaves are linear functions of the features.
pub(super) fn is_linear(block: &Block<'_>) -> Result<bool, Error> {
    Ok(match block.find("is_linear") {
        Some(entry) => entry.number::<i64>()? != 0,
        None => false,
    })
}

/// Reads a tree whose leaves add to the output `target`. `columns` is the model's number of features.
pub(super) fn read<'a>(
    block: &Block<'a>,
    lines: &mut Lines<'a>,
    target: u32,
    columns: usize,
    limits: &Limits,
) -> Result<forest::Tree, Error> {
    let entry = block.get("num_leaves")?;
    let leaves = entry.number::<u32>()? as usize;
    let Some(splits) = leaves.checked_sub(1) else { return Err(entry.invalid("expected at least 1, got 0")) };
    let values: Vec<f64> = block.list(lines, "leaf_value", leaves)?;

    let mut tree = forest::Tree::default();
    if splits > 0 {
        tree.sets = sets(block, lines, limits)?;
        tree.covers = covers(block, lines, splits).unwrap_or_default();
        let splits = Splits::read(block, lines, splits, columns, tree.sets.len())?;
        for index in 0..splits.left.len() {
            let node = splits.node(index, &mut tree.sets)?;
            tree.nodes.push(node);
        }
    }

    for value in values {
        tree.nodes.push(Node::Leaf { first: tree.weights.len() as u32, count: 1 });
        tree.weights.push(Weight { target, value });
    }
    Ok(tree)
}

/// The covers: the number of training rows that reached each split, then each leaf. LightGBM's TreeSHAP uses
/// these counts, not the weights. Predictions need neither, so a file may lack them.
fn covers<'a>(block: &Block<'a>, lines: &mut Lines<'a>, splits: usize) -> Option<Vec<f64>> {
    let mut counts = |key, length| block.list::<f64>(lines, key, length).ok();
    Some([counts("internal_count", splits)?, counts("leaf_count", splits + 1)?].concat())
}

/// The lists of a tree's splits.
struct Splits<'b, 'a> {
    block: &'b Block<'a>,
    features: Vec<u32>,
    thresholds: Vec<f64>,
    decisions: Vec<i64>,
    left: Vec<u32>,
    right: Vec<u32>,
    /// The number of category sets.
    sets: usize,
}

impl<'b, 'a> Splits<'b, 'a> {
    fn read(
        block: &'b Block<'a>,
        lines: &mut Lines<'a>,
        count: usize,
        columns: usize,
        sets: usize,
    ) -> Result<Self, Error> {
        let features: Vec<u32> = block.list(lines, "split_feature", count)?;
        if let Some(feature) = features.iter().find(|feature| **feature as usize >= columns) {
            let reason = format!("expected a feature index below {columns}, got {feature}");
            return Err(block.get("split_feature")?.invalid(reason));
        }

        let thresholds: Vec<f64> = block.list(lines, "threshold", count)?;
        if thresholds.iter().any(|threshold| threshold.is_nan()) {
            return Err(block.get("threshold")?.invalid("a threshold is NaN"));
        }

        let decisions = match block.find("decision_type") {
            Some(_) => block.list(lines, "decision_type", count)?,
            None => vec![0; count],
        };
        let mut children = |key| -> Result<Vec<u32>, Error> {
            let list: Vec<i64> = block.list(lines, key, count)?;
            list.into_iter().map(|node| child(block, key, node, count)).collect()
        };
        let left = children("left_child")?;
        let right = children("right_child")?;
        Ok(Splits { block, features, thresholds, decisions, left, right, sets })
    }

    /// Converts split `index`. A numerical split that needs a set appends it to `sets`.
    fn node(&self, index: usize, sets: &mut Vec<Set>) -> Result<Node, Error> {
        let feature = self.features[index];
        let threshold = self.thresholds[index];
        let decision = self.decisions[index];
        let on_true = self.left[index];
        let on_false = self.right[index];

        if decision & CATEGORICAL != 0 {
            // The threshold of a categorical split is the index of its set.
            let set = threshold as usize;
            if set as f64 != threshold || set >= self.sets {
                let reason = format!("expected a category set index below {}, got {threshold}", self.sets);
                return Err(self.block.get("threshold")?.invalid(reason));
            }
            return Ok(Node::Member { feature, set: set as u32, on_true, on_false, missing_true: false });
        }

        let default_left = decision & DEFAULT_LEFT != 0;
        // The next two bits hold the missing type.
        let missing = match decision & !(CATEGORICAL | DEFAULT_LEFT) {
            0 => Missing::None,
            4 => Missing::Zero,
            8 => Missing::Nan,
            _ => {
                let reason = format!("unknown value {decision}");
                return Err(self.block.get("decision_type")?.invalid(reason));
            }
        };

        // Missing values go in the default direction. Without a missing type, NaN goes wherever zero goes.
        let zero_left = if missing == Missing::Zero { default_left } else { threshold >= 0.0 };
        let missing_true = if missing == Missing::None { zero_left } else { default_left };
        Ok(match at_most(threshold, zero_left) {
            Left::Compare(mode, threshold) => {
                Node::Split { feature, threshold, mode, on_true, on_false, missing_true }
            }
            Left::Member(set) => {
                sets.push(set);
                Node::Member { feature, set: sets.len() as u32 - 1, on_true, on_false, missing_true }
            }
        })
    }
}

/// The condition for going left.
#[derive(Debug, PartialEq)]
enum Left {
    Compare(Mode, f64),
    Member(Set),
}

/// `x <= threshold`, except that all values that count as zero go left if `zero_left`, and right otherwise.
///
/// The values that count as zero are `-ZERO..=ZERO`. If they lie on or next to their side of the threshold,
/// one comparison suffices. Otherwise it takes two intervals: with a threshold of -1 and `zero_left`, the
/// values up to -1 and those around zero go left, but -0.5 goes right.
fn at_most(threshold: f64, zero_left: bool) -> Left {
    let above = |number: f64| number.next_up();
    match zero_left {
        true if threshold >= ZERO => Left::Compare(Mode::Leq, threshold),
        true if above(threshold) >= -ZERO => Left::Compare(Mode::Leq, ZERO),
        true => Left::Member(Set { edges: vec![f64::NEG_INFINITY, above(threshold), -ZERO, above(ZERO)] }),
        false if threshold < -ZERO => Left::Compare(Mode::Leq, threshold),
        false if threshold <= ZERO => Left::Compare(Mode::Lt, -ZERO),
        false => {
            let mut edges = vec![f64::NEG_INFINITY, -ZERO, above(ZERO)];
            // An infinite threshold leaves the last interval unbounded.
            if threshold < f64::INFINITY {
                edges.push(above(threshold));
            }
            Left::Member(Set { edges })
        }
    }
}

/// Converts a child reference to a node index. Splits come first, then the leaves, which LightGBM numbers
/// from -1 downwards.
fn child(block: &Block<'_>, key: &str, node: i64, splits: usize) -> Result<u32, Error> {
    let place = if node < 0 {
        // `!node` maps -1 to leaf 0, -2 to leaf 1, and so on. A tree has `2 * splits + 1` nodes.
        usize::try_from(!node).ok().map(|leaf| leaf.saturating_add(splits))
    } else {
        usize::try_from(node).ok().filter(|&node| node < splits)
    };
    match place.filter(|&place| place <= 2 * splits).and_then(|place| u32::try_from(place).ok()) {
        Some(place) => Ok(place),
        None => Err(block.get(key)?.invalid(format!("child {node} is out of range for {splits} splits"))),
    }
}

/// Reads the category sets: bitsets of 32-bit words in `cat_threshold`, delimited by `cat_boundaries`.
fn sets<'a>(block: &Block<'a>, lines: &mut Lines<'a>, limits: &Limits) -> Result<Vec<Set>, Error> {
    let count = match block.find("num_cat") {
        Some(entry) => entry.number::<u32>()? as usize,
        None => 0,
    };
    if count == 0 {
        return Ok(Vec::new());
    }

    let entry = block.get("cat_boundaries")?;
    let boundaries: Vec<u32> = block.list(lines, "cat_boundaries", count + 1)?;
    let words: Vec<u32> = lines.list(block.get("cat_threshold")?)?;
    if boundaries.first() != Some(&0) || boundaries.last().map(|&last| last as usize) != Some(words.len()) {
        return Err(entry
            .invalid(format!("must start at 0 and end at {}, the length of `cat_threshold`", words.len())));
    }

    let mut edges = 0;
    let mut sets = Vec::with_capacity(count);
    for range in boundaries.windows(2) {
        let Some(words) = words.get(range[0] as usize..range[1] as usize) else {
            return Err(entry.invalid("must be in ascending order"));
        };
        edges += ends(words);
        Error::limit("the number of interval bounds in category sets", edges, bounds(limits).nodes)?;
        sets.push(categories(words));
    }
    Ok(sets)
}

/// The number of transitions between 0 and 1 in a bitset, which is the number of edges of its set.
fn ends(words: &[u32]) -> usize {
    // XOR with the bits shifted by one marks each transition. `before` is the top bit of the previous word.
    let mut before = 0;
    let mut ends = 0;
    for word in words {
        ends += (word ^ (word << 1 | before)).count_ones() as usize;
        before = word >> 31;
    }
    ends + before as usize
}

/// Converts a bitset of category codes to a set of intervals.
fn categories(words: &[u32]) -> Set {
    let bits = |(index, word): (usize, &u32)| {
        let word = *word;
        (0..32).filter(move |bit| word >> bit & 1 == 1).map(move |bit| index as u32 * 32 + bit)
    };
    // Categories are 32-bit signed integers, so they are below 2^31 and fit into 2^26 words.
    let words = &words[..words.len().min(1 << 26)];
    let mut set = Set::of_categories(words.iter().enumerate().flat_map(bits));

    // Values between -1 and 0 truncate to category 0.
    if let Some(first) = set.edges.first_mut().filter(|first| **first == 0.0) {
        *first = (-1.0_f64).next_up();
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDS: [f64; 9] =
        [f64::NEG_INFINITY, -1.0, -2.0 * ZERO, -ZERO, 0.0, ZERO, 2.0 * ZERO, 1.0, f64::INFINITY];

    /// The reference semantics for a value other than NaN.
    fn goes_left(x: f64, threshold: f64, zero_left: bool) -> bool {
        if x.abs() <= ZERO { zero_left } else { x <= threshold }
    }

    #[test]
    fn zero_goes_one_way_whatever_the_threshold() {
        let near = |number: f64| [number.next_down(), number, number.next_up()];
        for threshold in ENDS.into_iter().flat_map(near) {
            for zero_left in [false, true] {
                let left = at_most(threshold, zero_left);
                for x in ENDS.into_iter().flat_map(near) {
                    let given = match &left {
                        Left::Compare(Mode::Leq, bound) => x <= *bound,
                        Left::Compare(_, bound) => x < *bound,
                        Left::Member(set) => {
                            assert!(set.edges.is_sorted_by(|edge, next| edge < next), "{set:?}");
                            set.contains(x)
                        }
                    };
                    assert_eq!(given, goes_left(x, threshold, zero_left), "{x} <= {threshold}: {left:?}");
                }
            }
        }
    }

    #[test]
    fn bits_become_ranges() {
        let words = [0b1011, 0, 1 << 31, 1];
        let set = categories(&words);
        assert_eq!(set.edges, [(-1.0_f64).next_up(), 2.0, 3.0, 4.0, 95.0, 97.0]);
        assert_eq!(ends(&words), set.edges.len());
        assert_eq!(ends(&[u32::MAX, u32::MAX]), 2);
        assert_eq!(ends(&[0b1010_1010]), 8);
        let belongs = [(-1.0, false), (-0.5, true), (1.9, true), (2.0, false), (3.999, true), (96.0, true)];
        assert!(belongs.iter().all(|(value, expected)| set.contains(*value) == *expected));
    }
}

//! Converts one tree from XGBoost's per-node arrays to the nodes of the engine's forest.
//!
//! Nodes keep their indices. A numerical split goes left if `feature < threshold`, and a categorical split
//! goes right if the feature is in its set of categories. The file is untrusted, so the lengths of the
//! arrays, the feature indices and the category ranges are checked here. Cycles and children that do not
//! exist are detected later, when the ensemble is compiled.

use std::collections::HashMap;

use super::{
    super::{
        Error,
        forest::{self, Mode, Node, Set, Weight},
    },
    document::Tree,
};

/// The `left_children` entry of a leaf.
const NONE: i32 = -1;
/// From this value on `f32` cannot distinguish consecutive categories, so XGBoost treats them as invalid.
const CATEGORIES: i64 = 1 << 24;

impl Tree {
    /// Converts the tree for one target, scaling its leaves by `weight`. `place` names it in errors.
    pub(super) fn lower(
        &self,
        target: u32,
        weight: f32,
        columns: usize,
        place: &str,
    ) -> Result<forest::Tree, Error> {
        self.check(place)?;

        let sets = self.sets(place)?;
        // `numbers` maps the index of a categorical split to that of its set.
        let numbers: HashMap<i64, u32> = self.categories_nodes.iter().copied().zip(0..).collect();
        let covers = self.sum_hessian.iter().map(|cover| cover.0.into()).collect();
        let mut tree = forest::Tree { sets, covers, ..forest::Tree::default() };

        for (index, &left) in self.left_children.iter().enumerate() {
            let invalid = |reason: String| Error::invalid(format!("{place}, node {index}"), reason);
            if left == NONE {
                let value = f64::from(self.split_conditions[index].0 * weight);
                tree.nodes.push(Node::Leaf { first: tree.weights.len() as u32, count: 1 });
                tree.weights.push(Weight { target, value });
                continue;
            }

            let child =
                |node: i32| u32::try_from(node).map_err(|_| invalid(format!("invalid child index {node}")));
            let left = child(left)?;
            let right = child(self.right_children[index])?;
            let feature = u32::try_from(self.split_indices[index]).ok();
            let Some(feature) = feature.filter(|&feature| (feature as usize) < columns) else {
                let reason =
                    format!("expected a feature index below {columns}, got {}", self.split_indices[index]);
                return Err(invalid(reason));
            };

            let missing_left = self.default_left[index].0;
            tree.nodes.push(match self.split_type.get(index) {
                None | Some(0) => Node::Split {
                    feature,
                    threshold: self.split_conditions[index].0.into(),
                    mode: Mode::Lt,
                    on_true: left,
                    on_false: right,
                    missing_true: missing_left,
                },
                // Members of the set go right, so the children are swapped.
                Some(1) => Node::Member {
                    feature,
                    set: *numbers.get(&(index as i64)).ok_or_else(|| {
                        invalid("categorical split is missing from `categories_nodes`".to_owned())
                    })?,
                    on_true: right,
                    on_false: left,
                    missing_true: !missing_left,
                },
                Some(other) => return Err(invalid(format!("unknown `split_type` {other}"))),
            });
        }
        Ok(tree)
    }

    /// Checks that each array has one entry per node.
    fn check(&self, place: &str) -> Result<(), Error> {
        let nodes = self.left_children.len();
        for (list, length) in [
            ("right_children", self.right_children.len()),
            ("split_indices", self.split_indices.len()),
            ("split_conditions", self.split_conditions.len()),
            ("default_left", self.default_left.len()),
            ("split_type", if self.split_type.is_empty() { nodes } else { self.split_type.len() }),
        ] {
            if length != nodes {
                let reason = format!("`{list}` has {length} entries for {nodes} nodes");
                return Err(Error::invalid(place, reason));
            }
        }
        Ok(())
    }

    /// The set of each node that has one, in the order of `categories_nodes`.
    fn sets(&self, place: &str) -> Result<Vec<Set>, Error> {
        let invalid = |reason: String| Error::invalid(place, reason);
        let nodes = &self.categories_nodes;
        let begins = &self.categories_segments;
        let sizes = &self.categories_sizes;
        if begins.len() != nodes.len() || sizes.len() != nodes.len() {
            let begins = begins.len();
            let sizes = sizes.len();
            return Err(invalid(format!(
                "expected {} entries in `categories_segments` and `categories_sizes`, got {begins} and \
                 {sizes}",
                nodes.len()
            )));
        }

        // Segments may overlap, so without this check a small file could expand to many large sets.
        let total =
            sizes.iter().try_fold(0_usize, |total, &size| total.checked_add(usize::try_from(size).ok()?));
        if total.is_none_or(|total| total > self.categories.len()) {
            let reason = format!(
                "`categories_sizes` must be non-negative and sum to at most {}",
                self.categories.len()
            );
            return Err(invalid(reason));
        }

        let mut sets = Vec::with_capacity(nodes.len());
        for (&begin, &size) in begins.iter().zip(sizes) {
            let range = match (usize::try_from(begin), usize::try_from(size)) {
                (Ok(begin), Ok(size)) => {
                    begin.checked_add(size).and_then(|end| self.categories.get(begin..end))
                }
                _ => None,
            };
            let Some(range) = range else {
                return Err(invalid(format!(
                    "the segment of length {size} at {begin} is outside `categories`"
                )));
            };
            if let Some(category) = range.iter().find(|category| **category < 0) {
                return Err(invalid(format!("category {category} is negative")));
            }

            let mut categories: Vec<i64> = range.to_vec();
            categories.sort_unstable();
            categories.dedup();
            categories.retain(|category| *category < CATEGORIES);
            sets.push(Set::of_categories(categories.into_iter().map(|category| category as u32)));
        }
        Ok(sets)
    }
}

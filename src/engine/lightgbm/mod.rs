//! Decodes LightGBM models in the text format, a header and one block of lines for each tree, to the engine's
//! tree ensemble.
//!
//! The output equals that of `Booster.predict` with all trees of the file, computed in `f64`. Values within
//! 1e-35 of zero count as zero. Each split specifies whether NaN is treated as zero, NaN as missing, or both
//! as missing. Categorical features hold category codes, truncated to integers; any value outside the split's
//! set, including NaN, goes right. The pandas categories that the codes stand for are read from the file too.
//!
//! Unknown keys are errors, since they might change the meaning of the others. Linear trees are not
//! supported.

mod categories;
mod objective;
mod placement;
#[cfg(test)]
mod tests;
mod text;
mod tree;

use embergrid_types::Categories;
use objective::Objective;
use text::{Block, Lines};

use super::{
    DType, Decoded, Error, Format, Limits,
    boosted::Boosted,
    forest::{self, Aggregate, Ensemble},
};

/// The supported format versions, which are equivalent. LightGBM 2.3 to 3 writes `v3`, and LightGBM 4 writes
/// `v4`.
const VERSIONS: [&str; 2] = ["v3", "v4"];

/// The keys of the header.
const KEYS: [&str; 11] = [
    "version",
    "num_class",
    "num_tree_per_iteration",
    "label_index",
    "max_feature_idx",
    "objective",
    "average_output",
    "feature_names",
    "monotone_constraints",
    "feature_infos",
    "tree_sizes",
];

/// Reads a file.
pub(super) fn decode(bytes: &[u8], limits: &Limits) -> Result<Decoded, Error> {
    Error::limit("the file's length in bytes", bytes.len(), limits.bytes)?;
    let mut lines = Lines::new(bytes, limits);
    match lines.next()? {
        None => return Err(unreadable("the file is empty")),
        Some(line) if line.is("tree") => {}
        Some(_) => return Err(unreadable("its first line is not `tree`")),
    }

    let (block, first) = lines.block(&KEYS)?;
    let mut header = Header::read(&block, limits)?;
    header.categories = categories::read(bytes, block.get("feature_infos")?)?;

    let mut trees = Vec::new();
    let mut next = first;
    while let Some(entry) = next {
        if entry.number::<u32>()? as usize != trees.len() {
            return Err(entry.invalid(format!("expected tree number {}", trees.len())));
        }
        Error::limit("the number of trees", trees.len() + 1, forest::Limits::default().trees)?;

        let (block, following) = lines.block(&tree::KEYS)?;
        next = following;
        if tree::is_linear(&block)? {
            return Err(unsupported("linear_tree", "trees with linear models in their leaves"));
        }

        // Each boosting iteration adds one tree for each target, in order.
        let target = (trees.len() % header.targets) as u32;
        trees.push(tree::read(&block, &mut lines, target, header.columns, limits)?);
    }

    header.boosted(trees).map(Boosted::decoded)
}

/// The header: the lines before the first tree.
struct Header {
    /// The number of values that the trees predict for a row, such as one for each class. Never zero.
    targets: usize,
    columns: usize,
    names: Vec<String>,
    /// The categories of each column.
    categories: Vec<Option<Categories>>,
    objective: Objective,
    /// Whether the trees are averaged instead of summed, as in a random forest.
    average: bool,
    /// The number of trees, if `tree_sizes` is present.
    trees: Option<usize>,
}

impl Header {
    fn read(block: &Block<'_>, limits: &Limits) -> Result<Header, Error> {
        let version = block.get("version")?;
        if !VERSIONS.contains(&version.value) {
            return Err(unsupported(version.value, "unknown file format version"));
        }

        let whole = |key| block.get(key)?.number::<u32>();
        let targets = whole("num_tree_per_iteration")? as usize;
        let most = forest::Limits::default();
        Error::limit("the number of trees of an iteration", targets, most.targets)?;
        if targets == 0 || targets != whole("num_class")? as usize {
            let reason =
                format!("must be positive and equal to `num_tree_per_iteration`, which is {targets}");
            return Err(block.get("num_class")?.invalid(reason));
        }

        let last = block.get("max_feature_idx")?;
        let columns = last.number::<u32>()? as usize + 1;
        let names = block.get("feature_names")?;
        let count = names.value.split(' ').count();
        Error::limit("the number of features", count, limits.texts)?;
        if count != columns {
            return Err(names.invalid(format!("expected {columns} names, got {count}")));
        }

        let objective = match block.find("objective") {
            Some(entry) => Objective::read(entry)?,
            None => Objective::custom(),
        };
        if let Some(expected) = objective.targets.filter(|expected| *expected != targets) {
            return Err(block
                .get("num_class")?
                .invalid(format!("expected {expected} for this objective, got {targets}")));
        }

        Ok(Header {
            targets,
            columns,
            names: names.value.split(' ').map(str::to_owned).collect(),
            categories: Vec::new(),
            objective,
            average: block.find("average_output").is_some(),
            trees: block.find("tree_sizes").map(|sizes| sizes.value.split_whitespace().count()),
        })
    }

    /// Checks the number of trees against the header, and assembles the model.
    fn boosted(self, trees: Vec<forest::Tree>) -> Result<Boosted, Error> {
        let count = trees.len();
        let targets = self.targets;
        if let Some(expected) = self.trees.filter(|expected| *expected != count) {
            return Err(Error::invalid(
                "`tree_sizes`",
                format!("it lists {expected} trees, but the file has {count}"),
            ));
        }
        if !count.is_multiple_of(targets) {
            return Err(Error::invalid(
                "the number of trees",
                format!("expected a multiple of {targets}, got {count}"),
            ));
        }
        if self.average && count == 0 {
            return Err(Error::invalid("`average_output`", "there are no trees to average"));
        }

        let ensemble = Ensemble { trees, targets, aggregate: Aggregate::Running, base: Vec::new() };
        Ok(Boosted {
            dtype: DType::F64,
            columns: self.columns,
            names: self.names,
            categories: self.categories,
            ensemble,
            divisor: self.average.then_some((count / targets) as f64),
            link: self.objective.link,
            classes: self.objective.classes,
            operators: vec!["lightgbm:tree".to_owned(), format!("lightgbm:{}", self.objective.name)],
        })
    }
}

/// The error for an unsupported feature of the model.
fn unsupported(part: &str, reason: &str) -> Error {
    let part = format!("lightgbm:{}", text::shown(part));
    Error::Unsupported { reasons: vec![format!("{part}: {reason}")], operators: vec![part] }
}

fn unreadable(reason: impl Into<String>) -> Error {
    Error::decode(Format::Lightgbm, reason)
}

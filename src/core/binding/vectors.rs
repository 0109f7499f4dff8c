//! Changes after which a vector column holds the vectors of several model versions. Distances between those
//! mean nothing.

use std::fmt;

use embergrid_api::resource::rollout::Percent;
use embergrid_base::row::Kind;
use embergrid_catalog::{Binding, Catalog, Quantity};
use embergrid_types::{Error, MapId, Result};

use super::{Decider, compile_all};

/// A vector column that another model version begins to fill.
#[derive(Debug)]
pub struct MixedVectors<'a> {
    /// The revision that fills it after the change.
    pub binding: &'a Binding,
    /// The catalog after the change.
    catalog: &'a Catalog,
    column: &'a str,
    before: Space<'a>,
    after: Space<'a>,
}

/// A vector space: one output of one model version.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Space<'a> {
    model: (&'a str, u32),
    output: &'a Quantity,
}

impl<'a> Space<'a> {
    fn of(binding: &'a Binding, column: &str) -> Option<Self> {
        Some(Space { model: binding.model()?, output: binding.quantities.get(column)? })
    }
}

impl MixedVectors<'_> {
    fn problem(&self) -> String {
        let [before, after] = [self.before, self.after].map(|Space { model: (name, version), output }| {
            let of =
                if self.before.model == self.after.model { format!("`{output}` of ") } else { String::new() };
            format!("{of}{name}@{version}")
        });
        format!(
            "the column `{}` has vectors of {before}, which cannot be compared with those of {after}",
            self.column
        )
    }

    /// The job that replaces the stored vectors, and the models that have to follow.
    fn remedy(&self) -> String {
        let (readers, is_decisive) = self.uses().unwrap_or_default();
        let Binding { name, spec, .. } = self.binding;
        let mut remedy =
            format!("score the stored rows again with `embergrid job score {} --binding {name}", spec.map);
        let holds_events = self.catalog.map_by_id(self.binding.map).is_some_and(|map| map.is_event_map());
        remedy += match (is_decisive, holds_events) {
            (false, _) => "`",
            (true, false) => " --include-decided`, which marks their decisions as stale",
            (true, true) => {
                "`; decided events keep their vectors, so give the new model a column of its own instead"
            }
        };
        if !readers.is_empty() {
            remedy += &format!(
                "; the column is an input of `{}`, which needs a model that was trained on the new vectors",
                readers.join("`, `")
            );
        }
        remedy
    }

    /// The bindings whose features read the column, and whether a decision rests on it.
    fn uses(&self) -> Option<(Vec<String>, bool)> {
        let map = self.catalog.map(&self.binding.spec.map).ok()?;
        let column = map.schema()?.column(self.column)?;
        let bindings = compile_all(self.catalog, map).ok()?;
        let readers = bindings.iter().filter(|binding| binding.score_inputs.contains(&column));
        let mut deciders =
            self.catalog.bindings_of(map.id).filter_map(|it| Decider::compile(self.catalog, it).ok()?);
        let is_decisive =
            deciders.any(|decider| decider.with_earlier_scores(&bindings).scores.contains(&column));
        Some((readers.map(|binding| binding.name.to_string()).collect(), is_decisive))
    }
}

/// As the report of a forced change has it.
impl fmt::Display for MixedVectors<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_canary = self.catalog.candidate(&self.binding.name).is_some();
        let when = if is_canary { "after the rollout, " } else { "" };
        write!(f, "warning: {}; {when}{}", self.problem(), self.remedy())
    }
}

/// The vector columns that `after` fills from a space from which `before` did not.
pub fn mixed_vectors<'a>(before: &'a Catalog, after: &'a Catalog) -> impl Iterator<Item = MixedVectors<'a>> {
    after.bindings().flat_map(|stable| serving(stable)).flat_map(move |binding| {
        vector_columns(after, binding).filter_map(move |column| {
            let old = spaces(before, binding.map, column);
            let new = Space::of(binding, column)?;
            let before = *old.first().filter(|_| !old.contains(&new))?;
            Some(MixedVectors { binding, catalog: after, column, before, after: new })
        })
    })
}

/// Refuses a change that mixes vectors.
pub(super) fn check_unmixed(before: &Catalog, after: &Catalog) -> Result<()> {
    let Some(mixed) = mixed_vectors(before, after).next() else { return Ok(()) };
    Err(Error::conflict(mixed.problem()).hint(format!(
        "nothing was changed: repeat it with `--force` (in the APIs, `force`), and then {}",
        mixed.remedy()
    )))
}

/// The revisions whose scores writes store. A guarded shadow counts, because its guards advance it without a
/// user.
fn serving(stable: &Binding) -> impl Iterator<Item = &Binding> {
    let candidate = stable.candidate.as_deref().filter(|it| it.percent > Percent::ZERO || it.plan.is_some());
    std::iter::once(stable).chain(candidate.map(|candidate| &*candidate.binding))
}

fn spaces<'a>(catalog: &'a Catalog, map: MapId, column: &str) -> Vec<Space<'a>> {
    let revisions = catalog.bindings_of(map).flat_map(|stable| serving(stable));
    revisions.filter_map(|binding| Space::of(binding, column)).collect()
}

fn vector_columns<'a>(catalog: &'a Catalog, binding: &'a Binding) -> impl Iterator<Item = &'a str> {
    let schema = catalog.map(&binding.spec.map).ok().and_then(|map| map.schema());
    let columns = binding.quantities.keys().filter_map(move |name| schema?.named(name));
    columns.filter(|column| matches!(column.kind, Kind::Vector(_))).map(|column| column.name.as_str())
}

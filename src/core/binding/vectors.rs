//! Changes after which a vector column holds the vectors of several model versions. Distances between those mean nothing.

use std::fmt;

use crate::catalog::{Binding, Catalog, Quantity};
use embergrid_api::resource::rollout::Percent;
use embergrid_base::{
    row::Kind,
    types::{Error, MapId, Result},
};

/// A vector column that another model version begins to fill.
#[derive(Debug)]
pub struct MixedVectors<'a> {
    /// The revision that fills it after the change.
    pub binding: &'a Binding,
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

    fn job(&self) -> String {
        format!("`embergrid job score {} --binding {}`", self.binding.spec.map, self.binding.name)
    }
}

/// As the report of a forced change has it.
impl fmt::Display for MixedVectors<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "warning: {}; once one version serves all writes, run {}", self.problem(), self.job())
    }
}

/// The vector columns that `after` fills from a space from which `before` did not.
pub fn mixed_vectors<'a>(before: &'a Catalog, after: &'a Catalog) -> impl Iterator<Item = MixedVectors<'a>> {
    after.bindings().flat_map(|stable| serving(stable)).flat_map(move |binding| {
        vector_columns(after, binding).filter_map(move |column| {
            let (old, new) = (spaces(before, binding.map, column), Space::of(binding, column)?);
            let before = *old.first().filter(|_| !old.contains(&new))?;
            Some(MixedVectors { binding, column, before, after: new })
        })
    })
}

/// Refuses a change that mixes vectors.
pub(super) fn check_unmixed(before: &Catalog, after: &Catalog) -> Result<()> {
    let Some(mixed) = mixed_vectors(before, after).next() else { return Ok(()) };
    Err(Error::conflict(mixed.problem()).hint(format!(
        "nothing was changed: repeat it with `--force` (in the APIs, `force`), and then score the stored rows again with {}",
        mixed.job()
    )))
}

/// The revisions whose scores writes store. A guarded shadow counts, because its guards advance it without a user.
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

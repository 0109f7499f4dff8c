//! Chained models: a *later* binding reads the score of an *earlier* one as a feature (protocol rule 102).

use std::sync::Arc;

use embergrid_api::resource::binding::Mode;
use embergrid_base::row::{RowRef, Schema};
use embergrid_catalog::{Catalog, Map};
use embergrid_types::{Error, Result, cold_sort_by_key};

use super::Compiled;

impl Compiled {
    /// Whether this column is one of its outputs.
    pub fn fills(&self, column: usize) -> bool {
        self.outputs.iter().any(|output| output.column == column)
    }

    /// The first of its [`score_inputs`](Self::score_inputs) that another binding fills.
    pub fn score_from(&self, earlier: &Compiled) -> Option<usize> {
        self.score_inputs.iter().copied().find(|column| earlier.fills(*column))
    }

    /// Those of a map's bindings that read its scores, directly or through others. `bindings` and the result
    /// are in topological order.
    pub fn later_among<'a>(&self, bindings: &'a [Arc<Compiled>]) -> Vec<&'a Arc<Compiled>> {
        let mut later: Vec<&Arc<Compiled>> = Vec::new();
        for binding in bindings {
            if binding.score_from(self).is_some() || later.iter().any(|it| binding.score_from(it).is_some()) {
                later.push(binding);
            }
        }
        later
    }

    /// The refusal of a row that lacks an earlier score. Neither `coalesce` nor the model's missing value
    /// stands in for one.
    pub(super) fn chain_refusal(&self, row: RowRef<'_>) -> Option<Error> {
        let column = self.score_inputs.iter().find(|column| row.is_null(**column))?;
        let name = &row.schema().columns()[*column].name;
        let error = Error::invalid(format!("the row lacks the score `{name}`, which `{}` reads", self.name));
        Some(error.hint("`embergrid map get` says why it is null"))
    }
}

/// Sorts the compiled bindings of a map topologically (Kahn's algorithm): by stage, and then by id.
///
/// # Errors
/// `invalid` or `conflict` if a feature reads a score that would not be there in time, or if the bindings
/// form a cycle.
pub(super) fn in_stages(
    catalog: &Catalog,
    map: &Map,
    mut open: Vec<Arc<Compiled>>,
) -> Result<Vec<Arc<Compiled>>> {
    let Some(schema) = map.schema() else { return Ok(open) };
    for binding in &open {
        for &column in &binding.score_inputs {
            check_earlier(catalog, map, binding, &schema.columns()[column].name)
                .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))?;
        }
    }
    cold_sort_by_key(&mut open, |binding| binding.id);
    let mut sorted = Vec::with_capacity(open.len());
    while !open.is_empty() {
        let is_ready = |binding: &Arc<Compiled>| open.iter().all(|other| binding.score_from(other).is_none());
        let (stage, rest): (Vec<_>, Vec<_>) = open.iter().cloned().partition(is_ready);
        if stage.is_empty() {
            return Err(cycle(&rest, schema));
        }
        sorted.extend(stage);
        open = rest;
    }
    Ok(sorted)
}

fn check_earlier(catalog: &Catalog, map: &Map, reader: &Compiled, column: &str) -> Result<()> {
    match catalog.bindings_of(map.id).find(|binding| binding.spec.columns().any(|written| written == column)) {
        None => Err(Error::conflict(format!("a feature reads the score `{column}`, which no binding would write"))
            .hint(format!("bind a model to that column, or first change or delete `{}`", reader.name))),
        Some(writer) if !writer.spec.outputs.contains_key(column) => Err(Error::invalid(format!(
            "the column `{column}` holds a decision or reasons, which features cannot read"
        ))
        .hint("read the score that is behind them")),
        Some(writer) if (writer.spec.mode, reader.mode) == (Mode::Async, Mode::Sync) => Err(Error::conflict(format!(
            "a write would wait for it, but not for the score `{column}` that it reads, because the binding `{}` is async",
            writer.name
        ))
        .hint("give both bindings the same `mode`")),
        Some(_) => Ok(()),
    }
}

/// The error for bindings each of which reads a score of one of them. It follows the reads until one repeats.
fn cycle(bindings: &[Arc<Compiled>], schema: &Schema) -> Error {
    let mut path: Vec<(&Compiled, usize, &Compiled)> = Vec::new();
    let mut reader = &*bindings[0];
    while path.iter().all(|(visited, ..)| visited.id != reader.id)
        && let Some((column, writer)) = bindings.iter().find_map(|it| Some((reader.score_from(it)?, &**it)))
    {
        path.push((reader, column, writer));
        reader = writer;
    }
    let steps = path.iter().skip_while(|(first, ..)| first.id != reader.id);
    let steps =
        steps.map(|(_, at, writer)| format!("reads `{}` of `{}`", schema.columns()[*at].name, writer.name));
    Error::invalid(format!(
        "the bindings form a cycle: `{}` {}",
        reader.name,
        Vec::from_iter(steps).join(", which ")
    ))
    .hint(
        "a model cannot depend on its own score: give one of these features another source, under [features]",
    )
}

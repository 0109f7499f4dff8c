//! A later score was computed from the earlier score that its row has, or the row says that it lacks it
//! (protocol rule 102).

use embergrid_base::row::{RowRef, Scalar};
use embergrid_core::{binding::ScoreValue, partition::Change};

use super::{Timeline, Verdict, ensure};
use crate::{asked::keeps_lineage, chain, grid};

/// Checks a change of a row of the chained map; none for any other change.
pub(super) fn check(of: &mut Timeline, change: &Change) -> Option<Verdict> {
    let (map, old, new) = change.row()?;
    let view = of.view.maps.get(&map).filter(|view| view.map.name == chain::MAP)?;
    let new = new?;
    let row = RowRef::new(view.map.schema().unwrap(), new.value()).unwrap();
    let amount = row.i64(0).unwrap();
    let mut earlier = Scalar::I64(amount);
    for (stage, binding) in view.bindings.iter().enumerate() {
        let expected = match (new.lineage().find(|from| binding.has_had(from.binding)), earlier) {
            (None, _) if new.unscored() => ScoreValue::Null,
            (Some(from), _) if stage == 0 => ScoreValue::F32(grid::risk(amount, from.model_version)),
            (Some(_), Scalar::F32(risk)) => chain::predict(&[risk]),
            (Some(_), Scalar::Vector(vector)) => chain::predict(&Vec::from_iter(vector.iter())),
            (from, _) => {
                return Some(Err(format!("`{}` has the lineage {from:?} after {earlier}", binding.name)));
            }
        };
        earlier = row.value(binding.outputs[0].column);
        if earlier != expected.scalar() {
            return Some(Err(format!(
                "the score of `{}` is {earlier:?}, not {:?}",
                binding.name,
                expected.scalar()
            )));
        }
    }
    of.chained_rows += u64::from(!new.unscored());
    let repeated = old.filter(|old| !old.unscored() && grid::read(&of.view, map, old.value()).0 == amount);
    let kept = !matches!(change, Change::Put { .. }) || repeated.is_none_or(|old| keeps_lineage(old, new));
    Some(ensure(kept, || format!("the scores of {old:?} are not kept")))
}

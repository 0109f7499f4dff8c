//! "A score and the row it was computed from commit together or not at all": the score that a row carries is
//! of this very row, by the version of the model that its lineage names; or the row says that it lacks it. A
//! write that changes no input keeps the score (protocol rule 57).

use embergrid_base::row::RowRef;
use embergrid_catalog::Job;
use embergrid_core::{
    partition::Change,
    store::{Lineage, Record},
};
use embergrid_types::{MapId, RowVersion};

use super::{Timeline, Verdict, ensure, rollouts};
use crate::{
    asked::{is_scored, keeps_lineage},
    grid, payments, purchases, readings,
};

/// Checks a write that leaves the input of a score alone; none for any other change.
pub(super) fn check_kept(of: &Timeline, change: &Change) -> Option<Verdict> {
    let Change::Put { map, old: Some(old), new } = change else { return None };
    let [before, after] =
        is_scored(old).then(|| [old, new].map(|row| grid::read(&of.view, *map, row.value())))?;
    (before.0 == after.0).then(|| {
        ensure(before.1 == after.1 && keeps_lineage(old, new), || format!("the score of {old:?} is not kept"))
    })
}

/// Whether a scoring job has made this change. It keeps the row's version, expiry and input (rule 25).
pub(super) fn is_of_job(of: &Timeline, change: &Change) -> bool {
    let Change::Scored { map, old, new } = change else { return false };
    let job = |row: &Record| row.lineage().find_map(|from| from.job);
    let kept =
        |row: &Record| (row.row_version(), row.expires_at(), grid::read(&of.view, *map, row.value()).0);
    job(new).is_some() && job(new) != job(old) && kept(old) == kept(new)
}

/// A scoring job that reports a partition has scored each row that nobody has written since its barrier (rule
/// 90).
pub(crate) fn check_finished(of: &Timeline, job: &Job, barrier: RowVersion) -> Verdict {
    let mut rows = of.rows.iter().filter(|((map, _), row)| *map == job.map && row.row_version() <= barrier);
    let left = rows.find(|(_, row)| row.lineage().all(|from| from.job != Some(job.id)));
    ensure(left.is_none(), || format!("job {} leaves out {left:?}", job.id))
}

pub(super) fn check(of: &Timeline, map: MapId, record: &Record) -> Verdict {
    let view = of.view.maps.get(&map).ok_or("a row of no map")?;
    let (amount, score) = grid::read(&of.view, map, record.value());
    let lineage: Vec<_> = record.lineage().collect();

    let has_score = !view.bindings.is_empty() && !record.unscored() && !of.is_pending(map, record);
    if !has_score {
        let lenient = view.bindings.is_empty()
            || [grid::LENIENT, grid::LATER, payments::MAP, purchases::MAP].contains(&view.map.name.as_str())
            || of.is_orders(map)
            || of.is_archived(map)
            || view.map.name == readings::MAP && view.rolling.is_some();
        return ensure(lenient && score.is_none() && lineage.is_empty(), || "a score from nowhere".into());
    }

    let row = || RowRef::new(view.map.schema().unwrap(), record.value()).unwrap();
    let input = match view.map.name.as_str() {
        payments::MAP => payments::model_input(row()),
        purchases::MAP => purchases::model_input(row()),
        _ => Some(amount),
    };
    let binding = rollouts::serving(view, record).unwrap_or(&view.bindings[0]);
    let version = input.map_or(Lineage::REJECTED, |_| binding.model.version);

    let fits = matches!(lineage[..], [one] if one.binding == binding.id && one.model_version == version);
    let fits = fits
        && lineage[0].revision == input.map_or(0, |_| binding.revision)
        && lineage[0].kept_from.is_none()
        && lineage[0].rejection.is_some_and(|why| !why.is_empty()) == input.is_none();
    ensure(fits, || format!("the score's lineage {lineage:?} is not version {version}"))?;
    ensure(score == input.map(|input| grid::risk(input, version)), || {
        format!("the score {score:?} of {amount} is wrong")
    })
}

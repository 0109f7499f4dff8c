//! A candidate serves only the rows of its canary, on whichever node. A step ends only by its own rows, and a
//! rollback is final (protocol rules 80 and 81).

use embergrid_base::row::RowRef;
use embergrid_catalog::{Candidate, Catalog, Command, GuardCounts, RolloutChange, RolloutCommand};
use embergrid_core::{binding::Compiled, partition::MapView, store::Record};
use embergrid_types::Key;

use super::{super::seen::Seen, Verdict, ensure};

/// The candidate, if the canary has this row. The stable revision may serve it too, because simulated models
/// fail at random.
pub(super) fn assigned<'a>(view: &'a MapView, record: &Record) -> Option<&'a Compiled> {
    let candidate = view.candidate.as_ref()?;
    let key = Key::from_packed(record.key()).ok()?;
    let row = RowRef::new(view.map.schema()?, record.value()).ok()?;
    candidate.split?.includes(&key, row).then(|| &*candidate.view.bindings[0])
}

/// The same, if the row has its score.
pub(super) fn serving<'a>(view: &'a MapView, record: &Record) -> Option<&'a Compiled> {
    assigned(view, record)
        .filter(|candidate| record.lineage().any(|from| from.revision == candidate.revision))
}

/// A node has ended a step by these counts.
pub(crate) fn judged(
    candidate: &Candidate,
    command: &RolloutCommand,
    counts: &GuardCounts,
    is_complete: bool,
) -> Verdict {
    let plan = candidate.plan.as_ref().ok_or("a verdict without guards")?;
    let is_justified = match command.change {
        RolloutChange::Verdict { has_passed: true, .. } => {
            is_complete
                && counts.compared >= plan.min_rows
                && counts.changed == 0
                && Some(command.at.0 - candidate.since.0) >= candidate.hold_ms()
        }
        _ => counts.changed + counts.served_failed + counts.late > 0,
    };
    ensure(is_justified, || format!("{counts:?} do not justify {command:?}"))
}

/// The control group has applied a command.
pub(crate) fn applied(command: &Command, before: &Catalog, after: &Catalog, seen: &mut Seen) -> Verdict {
    let Command::Rollout(RolloutCommand {
        binding,
        revision,
        change: RolloutChange::Verdict { step, has_passed, .. },
        ..
    }) = command
    else {
        return Ok(());
    };
    let present = before.candidate(binding).map(|candidate| (candidate.binding.revision, candidate.step));
    let is_current = present == Some((*revision, *step));
    *match (is_current, has_passed) {
        (false, _) => &mut seen.stale_verdicts,
        (true, true) => &mut seen.steps_passed,
        (true, false) => &mut seen.steps_failed,
    } += 1;
    let has_effect = before.binding(binding) != after.binding(binding);
    ensure(has_effect == is_current, || format!("at {present:?}, the effect of {command:?} is wrong"))
}

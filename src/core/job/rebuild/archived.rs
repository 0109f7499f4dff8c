//! Chooses the part of an archive that a rebuild reads (protocol rule 91).
//!
//! An archive may have years of events, of which the live windows count a few days. But a *window state*, the
//! summary of an entity's events, reaches back from the newest event of its own entity. That may be long ago,
//! for example while last year's payments are loaded. So the scan begins one window before the earliest time
//! that is still in use: that of any live window state, or of any row in memory.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_catalog::RebuildScope;
use embergrid_definitions::rolling::{Horizons, WindowState};
use embergrid_types::{Result, Timestamp};

use super::Journalled;
use crate::job::{
    Pass,
    pace::{TimeSlice, yield_now},
    sources::scan_start,
};

/// The time before which no event matters for the window states in `scope` that the targets hold. `None` if
/// all events may.
pub(super) async fn earliest_needed(
    pass: &Pass,
    targets: &[Journalled<'_>],
    scope: &RebuildScope,
) -> Result<Option<Timestamp>> {
    let view = pass.map()?;
    let Some(rolling) = &view.rolling else { return Ok(None) };

    let mut earliest: Option<Timestamp> = None;
    let mut note = |time: Option<Timestamp>| earliest = earliest.into_iter().chain(time).min();
    let mut slice = TimeSlice::default();
    for Journalled { target, .. } in targets {
        yield_now().await;

        // The window states of all entities count, because those of an added section do not exist yet.
        for (id, _) in view.plans() {
            for state in target.records(id.window_states())? {
                note(WindowState(state.value()).newest_without_outliers().map(Timestamp));
                slice.spend(0).await;
            }
        }
        for row in target.rows()? {
            note(rolling.time_in(row.value()));
            slice.spend(0).await;
        }
    }

    let Some(earliest) = earliest else { return Ok(None) };
    let first_read = earliest.min(pass.time().await?);
    let plans = view.plans().filter(|(id, _)| scope.ids.contains(id));
    Ok(plans.map(|(_, plan)| scan_start(plan, first_read)).min())
}

/// Raises the horizons of the windows in `scope` to the time at which the scan has begun, because the rebuilt
/// states may lack earlier events.
pub(super) fn add_skipped(horizons: &mut Horizons, scope: &RebuildScope, since: Option<Timestamp>) {
    let Some(since) = since else { return };
    for id in &scope.ids {
        horizons.raise(*id, since);
    }
}

//! Answers a request for the features of an entity, such as a card's number of payments in the last hour,
//! without writing a row.
//!
//! The features are read from the entity's *window state*, the stored summary of its events. Only committed
//! events count. The answer is a row of the map's schema in which nothing is set but the features and their
//! time.
//!
//! A window state moves on with each event, so it cannot answer for every time. [`check_requested_time`]
//! rejects the others, for which clients use a retrieval.

use embergrid_base::row::{Builder, Scalar, Writer, check_entity, enrichment::check_read_time};
use embergrid_definitions::rolling::{Plan, WindowState};
use embergrid_types::{Error, Result, Timestamp};

use super::expired_events::remove_incomplete;
use crate::{
    partition::{
        commit::{entities::committed, log_writer::LogWriter},
        replica::window_states::{entity_of, window_state_in},
        request::{Outcome, Request},
        view::{MapView, entities::no_features},
    },
    store::Record,
};

/// The features of one entity at `requested_time`, or else now. The entity is the affinity of the request's
/// key, the part that chooses its partition.
///
/// With an `entity` name, such as `merchant`, they are those of the map's context windows over that entity.
/// Without one, they are the map's own rolling features.
pub(super) fn read_features(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    entity: Option<&str>,
    requested_time: Option<Timestamp>,
) -> Result<Outcome> {
    view.check_feature_entity(entity)?;
    if let Some(time) = requested_time {
        check_read_time(time, log.partition_time())?;
    }

    match entity {
        Some(entity) => read_windows(log, view, request, entity, requested_time),
        None => read_rolling(log, view, request, requested_time),
    }
}

/// The rolling features of the map's own entity.
fn read_rolling(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    requested_time: Option<Timestamp>,
) -> Result<Outcome> {
    let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
    let now = log.partition_time();
    let record = committed(&log.state.store, request.map, entity_of(&request.key)?.packed());
    let window_state = window_state_in(record.as_ref());

    // "Now" includes an event that is a little ahead of the clock.
    let time = requested_time.unwrap_or_else(|| Plan::present(window_state, now));
    if requested_time.is_some() {
        check_requested_time(view, plan, window_state, time, now)?;
    }

    let mut row = Builder::of(&plan.schema, Writer::Grid);
    row.set(plan.time, Scalar::Timestamp(time))?;
    let ready = log.head.definition(request.map)?.ready;
    let mut features = plan.features(window_state, ready, time, None);
    remove_incomplete(log, view, plan, time, &mut features);
    for (column, value) in features.iter() {
        row.set(column, value)?;
    }

    let record = Record::of(request.key.packed(), &row.finish_partial()?);
    Ok(Outcome { record: Some(record), ..Outcome::default() })
}

/// The features of all *sections*, the parts of a map's context, that have windows over `entity`. Features
/// that await their backfill are null.
fn read_windows(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    entity: &str,
    requested_time: Option<Timestamp>,
) -> Result<Outcome> {
    let (Some(plan), Some(enricher)) = (&view.rolling, &view.enricher) else {
        return Err(no_features(view));
    };
    let key = entity_of(&request.key)?;
    let now = log.partition_time();

    // Each section has a window state of its own for the entity.
    let mut records = Vec::new();
    for section in view.sections_of(entity) {
        let Some(windows) = section.windows() else { continue };
        let Some(kind) = section.key_kind() else { continue };
        check_entity(entity, kind, request.key.affinity().unwrap_or_default())?;
        records.push((section, &windows.plan, committed(&log.state.store, windows.id, key.packed())));
    }

    // All sections are read at one time. "Now" is late enough to include the newest event of each.
    let time = match requested_time {
        Some(time) => time,
        None => {
            let states = records.iter().map(|(.., record)| window_state_in(record.as_ref()));
            states.map(|state| Plan::present(state, now)).max().unwrap_or(now)
        }
    };

    let mut row = Builder::of(&enricher.schema, Writer::Grid);
    row.set(plan.time, Scalar::Timestamp(time))?;
    for (section, section_plan, record) in &records {
        if requested_time.is_some() {
            check_requested_time(view, section_plan, window_state_in(record.as_ref()), time, now)?;
        }

        let state = record.as_ref().map(Record::value);
        let mut features = section.read(state, time, enricher.progress.filled, None).unwrap_or_default();
        features.remove(section.incomplete_columns(time));
        for (column, value) in features.iter() {
            row.set(column, value)?;
        }
    }

    let record = Record::of(request.key.packed(), &row.finish_partial()?);
    Ok(Outcome { record: Some(record), ..Outcome::default() })
}

/// Rejects a time that a client has named, unless the window state has exactly the events before it.
fn check_requested_time(
    view: &MapView,
    plan: &Plan,
    window_state: WindowState<'_>,
    time: Timestamp,
    now: Timestamp,
) -> Result<()> {
    let reason = match window_state.newest() {
        Some(newest) if newest >= time.0 => format!("the entity has an event at {}", Timestamp(newest)),
        // The state of an idle entity is deleted once no read within the lateness needs it. For an earlier
        // time, a deleted state cannot be told from an entity that has never had an event.
        None if time.0 < now.0.saturating_sub(plan.layout.lateness_ms()) => {
            "they have nothing of the entity, but may have deleted it as idle".to_owned()
        }
        _ => return Ok(()),
    };

    Err(Error::invalid(format!("the live windows cannot tell the features at {time}: {reason}")).hint(
        format!(
            "compute the features of past times from the stored rows, with `embergrid map features {} --from \
             FILE`",
            view.map.name
        ),
    ))
}

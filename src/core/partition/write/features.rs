//! Reads of an entity's features, outside of any write.

use embergrid_base::row::{Builder, Scalar, Writer, check_entity};
use embergrid_definitions::rolling::Plan;
use embergrid_types::{Result, Timestamp};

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

/// The features at the time `at`: those of the context windows over `entity`, or else the rolling ones.
pub(super) fn read_features(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    entity: Option<&str>,
    at: Option<Timestamp>,
) -> Result<Outcome> {
    view.check_feature_entity(entity)?;
    match entity {
        Some(entity) => read_windows(log, view, request, entity, at),
        None => read_rolling(log, view, request, at),
    }
}

/// The features of an entity's committed events, as a row that has nothing else but their time.
fn read_rolling(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    at: Option<Timestamp>,
) -> Result<Outcome> {
    let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
    let now = log.partition_time();
    let record = committed(&log.state.store, request.map, entity_of(&request.key)?.packed());
    let window_state = window_state_in(record.as_ref());
    let time = at.map_or(Ok(Plan::present(window_state, now)), |at| plan.event_time(at, now))?;
    let mut row = Builder::of(&plan.schema, Writer::Grid);
    row.set(plan.time, Scalar::Timestamp(time))?;
    let mut features = plan.features(window_state, log.head.definition(request.map)?.ready, time, None);
    remove_incomplete(log, view, plan, time, &mut features);
    for (column, value) in features.iter() {
        row.set(column, value)?;
    }
    let record = Record::of(request.key.packed(), &row.finish_partial()?);
    Ok(Outcome { record: Some(record), ..Outcome::default() })
}

/// The features of all sections of windows over `entity`, for the value that is the affinity of the request's
/// key. The row has nothing else but their time. Features that await their backfill are null.
fn read_windows(
    log: &LogWriter<'_>,
    view: &MapView,
    request: &Request,
    entity: &str,
    at: Option<Timestamp>,
) -> Result<Outcome> {
    let (Some(plan), Some(enricher)) = (&view.rolling, &view.enricher) else {
        return Err(no_features(view));
    };
    let key = entity_of(&request.key)?;
    let now = log.partition_time();
    let mut records = Vec::new();
    for section in view.sections_of(entity) {
        let (Some(windows), Some(kind)) = (section.windows(), section.key_kind()) else { continue };
        check_entity(entity, kind, request.key.affinity().unwrap_or_default())?;
        records.push((section, committed(&log.state.store, windows.id, key.packed())));
    }
    let present =
        records.iter().map(|(_, record)| Plan::present(window_state_in(record.as_ref()), now)).max();
    let time = at.map_or(Ok(present.unwrap_or(now)), |at| plan.event_time(at, now))?;
    let mut row = Builder::of(&enricher.schema, Writer::Grid);
    row.set(plan.time, Scalar::Timestamp(time))?;
    for (section, record) in &records {
        let features = section.read(record.as_ref().map(Record::value), time, enricher.progress.filled, None);
        let mut features = features.unwrap_or_default();
        features.remove(section.incomplete_columns(time));
        for (column, value) in features.iter() {
            row.set(column, value)?;
        }
    }
    let record = Record::of(request.key.packed(), &row.finish_partial()?);
    Ok(Outcome { record: Some(record), ..Outcome::default() })
}

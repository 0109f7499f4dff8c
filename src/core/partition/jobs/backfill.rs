//! Backfill: computes features that were added to a map from the rows that it has (protocol rule 36).
//!
//! A job folds the rows of a partition twice, outside of the partition's thread, each time after a [`BackfillStep::Barrier`]:
//!
//! 1. [`Rebuild::window_states`] rebuilds the new series of each entity. The primary adds the events that it has admitted since the
//!    barrier. After [`BackfillStep::Activate`], new rows get the features.
//! 2. [`Rebuild::rows`] computes the features of the rows that were written before that.
//!
//! Every step is idempotent, so an interrupted job starts over.

use std::{collections::BTreeMap, iter::Peekable, sync::Arc, vec};

use embergrid_base::{
    row::{RowRef, Scalar, with_scores},
    types::{Error, Key, Result, RowVersion, Timestamp},
};

use crate::{
    catalog::JobTally,
    expr::{Source, StepBudget, TURN_STEPS},
    partition::replica::window_states::entity_of,
    rolling::{Event, Features, Plan, WindowState},
    store::{Parts, Record},
};

/// Rows that are folded for one step at most, and the bytes at which it is full.
const STEP_ROWS: usize = 256;
const STEP_BYTES: usize = 256 << 10;

/// A request of a backfill to the primary.
#[derive(Clone, Debug)]
pub enum BackfillStep {
    /// The reply comes when all earlier entries are committed.
    Barrier,
    /// Rebuilt window states.
    WindowStates {
        /// The version in the reply to the barrier.
        as_of: RowVersion,
        /// Each under the key of its entity.
        window_states: Vec<Record>,
    },
    /// All window states are rebuilt.
    Activate,
    /// Rows with features that the stored ones lack.
    Rows(Vec<Record>),
}

/// The seq of a row's first write. For a row from before the map had rolling features, that of its last write.
pub(crate) fn created(plan: &Plan, row: &Record) -> i64 {
    let stated = RowRef::trusted(&plan.schema, row.value()).ok().and_then(|row| row.i64(plan.created));
    stated.unwrap_or(row.row_version().0 as i64)
}

/// The packed row with those of the features that are null or missing in it; none if it has them all.
pub(crate) fn with_missing(
    plan: &Plan,
    record: &Record,
    mut features: Features<'_>,
) -> Result<Option<Vec<u8>>> {
    let row = RowRef::trusted(&plan.schema, record.value())?;
    features.push((plan.created, Scalar::I64(created(plan, record))));
    features.retain(|(column, value)| row.is_null(*column) && (!value.is_null() || row.lacks(*column)));
    if features.is_empty() {
        return Ok(None);
    }
    with_scores(&plan.schema, record.value(), &features).map(Some)
}

/// A row that is yet to be folded.
#[derive(Debug)]
struct StoredEvent {
    entity: Key,
    created: i64,
    record: Record,
    /// Whether it is known to have been an outlier (protocol rule 31).
    is_outlier: bool,
}

/// Marks the outliers among the rows of one entity. A row does not say whether its time was replaced, but the entity's
/// window state knows `since` when its times are unconfirmed, and later rows show by their features what they have passed over.
fn mark_outliers(plan: &Plan, events: &mut [StoredEvent], since: Option<i64>) {
    let mut since = since.unwrap_or(i64::MAX);
    for event in events.iter_mut().rev() {
        let Ok(row) = RowRef::trusted(&plan.schema, event.record.value()) else { continue };
        event.is_outlier = plan.stated_time(row).0 >= since;
        since = since.min(plan.outliers_since(row).unwrap_or(i64::MAX));
    }
}

/// Rebuilds added series from the rows of a partition, entity by entity, in the order in which they were admitted.
#[derive(Debug)]
pub struct Rebuild {
    plan: Arc<Plan>,
    as_of: RowVersion,
    now: Timestamp,
    rows: Peekable<vec::IntoIter<StoredEvent>>,
    /// The window state of the next row's entity so far.
    window_state: Vec<u8>,
    /// The rows that were folded.
    pub tally: JobTally,
    /// The error of the first row that was skipped because a write of it would have been refused.
    pub refusal: Option<Error>,
    /// The number of rows on which the `where` of an added feature has failed, by its column.
    pub window_errors: BTreeMap<usize, u64>,
}

impl Rebuild {
    /// Takes all rows and window states of the map in a partition, read after the barrier that answered with `as_of`.
    pub fn new(
        plan: Arc<Plan>,
        rows: Vec<Record>,
        window_states: &[Record],
        as_of: RowVersion,
        now: Timestamp,
    ) -> Self {
        let keyed = |record: Record| {
            let entity = entity_of(&Key::from_packed(record.key()).ok()?).ok()?;
            Some(StoredEvent { entity, created: created(&plan, &record), record, is_outlier: false })
        };
        let mut rows: Vec<_> = rows.into_iter().filter_map(keyed).collect();
        rows.retain(|row| row.created <= as_of.0 as i64);
        rows.sort_unstable_by(|a, b| (&a.entity, a.created).cmp(&(&b.entity, b.created)));
        let outliers_since: BTreeMap<&[u8], i64> = window_states
            .iter()
            .filter_map(|window_state| {
                Some((window_state.key(), WindowState(window_state.value()).outliers_since()?))
            })
            .collect();
        for events in rows.chunk_by_mut(|a, b| a.entity == b.entity) {
            let since = outliers_since.get(events[0].entity.packed()).copied();
            mark_outliers(&plan, events, since);
        }
        let rows = rows.into_iter().peekable();
        Rebuild {
            plan,
            as_of,
            now,
            rows,
            window_state: Vec::new(),
            tally: JobTally::default(),
            refusal: None,
            window_errors: BTreeMap::new(),
        }
    }

    /// The next window states; none after the last row.
    pub fn window_states(&mut self) -> Option<BackfillStep> {
        self.advance(&[])
            .map(|(window_states, _)| BackfillStep::WindowStates { as_of: self.as_of, window_states })
    }

    /// The next rows that lack features in these columns; none after the last row.
    pub fn rows(&mut self, columns: &[usize]) -> Option<BackfillStep> {
        self.advance(columns).map(|(_, rows)| BackfillStep::Rows(rows))
    }

    /// Folds the rows of one step. Returns the window states that are complete, and the rows that have got features.
    fn advance(&mut self, columns: &[usize]) -> Option<(Vec<Record>, Vec<Record>)> {
        self.rows.peek()?;
        let (mut window_states, mut filled, mut bytes, mut spent) = (Vec::new(), Vec::new(), 0, 0);
        for _ in 0..STEP_ROWS {
            let Some(StoredEvent { entity, record: row, is_outlier, .. }) =
                self.rows.next_if(|_| bytes < STEP_BYTES && spent < TURN_STEPS)
            else {
                break;
            };
            let steps = StepBudget::for_row();
            match self.fold_row(&row, is_outlier, columns, &steps) {
                Ok(row) => {
                    self.tally.done += 1;
                    filled.extend(row);
                }
                Err(error) => {
                    self.tally.refused += 1;
                    self.refusal.get_or_insert(error);
                }
            }
            (bytes, spent) = (bytes + row.size(), spent + steps.spent());
            if self.rows.peek().is_none_or(|next| next.entity != entity) {
                bytes += self.window_state.len();
                window_states.push(Record::of(entity.packed(), &std::mem::take(&mut self.window_state)));
            }
        }
        Some((window_states, filled))
    }

    fn fold_row(
        &mut self,
        record: &Record,
        is_outlier: bool,
        columns: &[usize],
        steps: &StepBudget,
    ) -> Result<Option<Record>> {
        let (plan, key) = (&*self.plan, Key::from_packed(record.key())?);
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let source = Source::row(row, key.payload(), steps);
        let in_row = |error: Error| error.within(format_args!("row {key}"));
        let time = plan.event_time(plan.stated_time(row), self.now).map_err(in_row)?;
        // An outlier is folded as one whose time was replaced, unless it would then share the fallback of unrelated ones.
        let is_replaced = (is_outlier && !WindowState(&self.window_state).is_far_beyond_replaced(time.0))
            || time != plan.stated_time(row);
        let failed = &mut |column| {
            if columns.contains(&column) {
                *self.window_errors.entry(column).or_default() += 1;
            }
        };
        let event = plan.event(&source, time, is_replaced, failed).map_err(in_row)?;
        let after = WindowState(&self.window_state).fold(&plan.layout, Event(&event));
        let before = std::mem::replace(&mut self.window_state, after);
        if columns.iter().all(|column| !row.is_null(*column)) {
            return Ok(None);
        }
        let mut features = plan.features(WindowState(&before), usize::MAX, time, Some(&source));
        features.retain(|(column, _)| columns.contains(column) && !plan.lacks_sources(row, *column));
        let filled = with_missing(plan, record, features).map_err(in_row)?;
        Ok(filled.map(|value| Record::new(&Parts { value: &value, ..record.parts() })))
    }
}

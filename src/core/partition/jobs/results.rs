//! The results of jobs: scores and backfilled features (protocol rules 10, 25, 36 and 67).

use embergrid_base::types::{BindingId, Error, JobId, MapId, Result};
use smallvec::{SmallVec, smallvec};

use super::{amend_steps::Amendments, backfill_steps::Backfill, forget::forget};
use crate::{
    enrich::Incident,
    partition::{
        AmendStep, Change, Effect, JobBatch, JobWork, MapView, Outcome, ScoredRow, WindowChange,
        delivery::outbox::check_targets,
        primary::{
            log_writer::{NewEntry, memory_limit_error},
            pending::PendingReply,
        },
        view::entities::no_features,
        write::{WritePath, key_locks::MapKeyHash},
    },
    store::Record,
};

/// The longest wait of the reply to a batch for the delivery of its events, in microseconds.
const DELIVERY_WAIT_US: u64 = 10_000_000;

/// Stores what jobs have computed.
pub(crate) struct JobResults<'a> {
    pub(crate) path: WritePath<'a>,
}

/// The changes of one batch, and its reply.
pub(crate) struct Stored {
    pub(crate) changes: SmallVec<[Change; 1]>,
    pub(crate) outcome: Outcome,
    /// The expressions that have failed on its rows.
    pub(crate) incidents: Vec<Incident>,
}

impl Stored {
    pub(crate) fn new(changes: SmallVec<[Change; 1]>, applied: bool) -> Self {
        Stored { changes, outcome: Outcome { applied, ..Outcome::default() }, incidents: Vec::new() }
    }
}

impl JobResults<'_> {
    /// Stores a batch in one entry. The reply waits until that entry commits; if nothing changes, until everything appended
    /// before has committed.
    pub(crate) fn store(&mut self, JobBatch { origin, map, work }: JobBatch, effects: &mut Vec<Effect>) {
        let Stored { changes, outcome, incidents } =
            match self.check(&map, &work).and_then(|()| self.resolve(&map, work)) {
                Ok(stored) => stored,
                Err(error) => return effects.push(Effect::Reply { origin, answer: Err(error) }),
            };
        effects.extend(incidents.into_iter().map(|incident| Effect::Incident(map.map.clone(), incident)));
        let reply = PendingReply { origin, answer: Ok(outcome) };
        let log = &mut self.path.log;
        if !changes.is_empty() {
            let (replies, delivery_wait_us) = (smallvec![reply], DELIVERY_WAIT_US);
            log.append(NewEntry { changes, replies, delivery_wait_us, ..NewEntry::default() }, effects);
        } else {
            log.head.pending.reply_after_all(reply, effects);
        }
    }

    fn check(&self, map: &MapView, work: &JobWork) -> Result<()> {
        let log = &self.path.log;
        log.check_serving()?;
        log.check_disks()?;
        if let JobWork::RestoreWindowStates(..) = work {
            // A window state with a stale time would soon be dropped as idle.
            log.env.now.wall.known()?;
        }
        let is_current = self.path.view.maps.get(&map.map.id).is_some_and(|view| match work {
            JobWork::Scores { binding, .. } => view.scores_like(map) && view.binding(*binding).is_some(),
            JobWork::Backfill(_) | JobWork::Amend(_) => view.map == map.map,
            JobWork::RestoreRows(_) | JobWork::RestoreWindowStates(..) | JobWork::RestoreWatermarks(_) => {
                self.path.view.is_restoring
            }
            JobWork::Barrier | JobWork::Forget { .. } => true,
        });
        if !is_current {
            return Err(Error::conflict("the map or its bindings have changed since the rows were scored"));
        }
        if let JobWork::Barrier | JobWork::Forget { .. } = work {
            return Ok(());
        }
        if let JobWork::Amend(AmendStep::Rows(amendments)) = work {
            amendments.iter().try_for_each(|amendment| check_targets(log.env, &amendment.events))?;
        }
        // Each row grows, and moves to other memory.
        log.full_node(None, &[]).map_or(Ok(()), |node| Err(memory_limit_error(node, log.env.partition)))
    }

    fn resolve(&mut self, view: &MapView, work: JobWork) -> Result<Stored> {
        let map = view.map.id;
        match work {
            JobWork::Scores { job, binding, includes_decided, rows } => {
                let row_count = rows.len();
                let changes: SmallVec<_> = rows
                    .into_iter()
                    .filter_map(|row| self.scored(job, binding, includes_decided, view, row))
                    .collect();
                let is_complete = changes.len() == row_count;
                Ok(Stored::new(changes, is_complete))
            }
            JobWork::Barrier => Ok(Stored::new(SmallVec::new(), true)),
            JobWork::RestoreRows(rows) => self.restored(map, rows),
            JobWork::RestoreWatermarks(rows) => self.restored(MapId::WATERMARKS, rows),
            JobWork::RestoreWindowStates(id, window_states) => {
                let restore =
                    |window_state| Change::Window { map: id, change: WindowChange::Restore(window_state) };
                Ok(Stored::new(window_states.into_iter().map(restore).collect(), true))
            }
            JobWork::Forget { ids, entities, idle_since } => {
                self.path.view.check_not_restoring()?;
                forget(&mut self.path, &ids, &entities, idle_since)
            }
            JobWork::Backfill(step) => {
                let plan = view.rolling.as_ref().ok_or_else(|| no_features(view))?;
                Backfill { path: &mut self.path, map, view, plan }.take(step)
            }
            JobWork::Amend(step) => {
                let current = self.path.view.maps.get(&map).map_or(view, |current| &**current);
                let has_same_bindings = current.scores_like(view);
                Ok(Amendments { path: &self.path, view: current, has_same_bindings }.take(step))
            }
        }
    }

    fn restored(&self, map: MapId, rows: Vec<Record>) -> Result<Stored> {
        let log = &self.path.log;
        if rows.iter().any(|row| row.row_version().0 >= log.next_seq().0) {
            return Err(Error::invalid("a row has a later version than its backup"));
        }
        let missing = rows.into_iter().filter(|row| log.latest_by_key(map, row.key()).is_none());
        Ok(Stored::new(missing.map(|new| Change::Put { map, old: None, new }).collect(), true))
    }

    /// The change that stores a row's scores; none if they no longer fit the row, or an operation holds its key.
    /// That operation was resolved over the row already, and may write the score itself.
    fn scored(
        &self,
        job: JobId,
        binding: BindingId,
        includes_decided: bool,
        view: &MapView,
        row: ScoredRow,
    ) -> Option<Change> {
        let (WritePath { log, table, .. }, map, key) = (&self.path, view.map.id, row.before().key());
        let hash = log.state.store.hash(key);
        if !table.locks.is_free(MapKeyHash::of(map, hash)) {
            return None;
        }
        let old = log
            .latest(map, hash, key)
            .filter(|old| !old.is_scored_by(job, binding) && !view.is_pending(old))?;
        let binding = view.binding(binding)?;
        // A write may have decided the row since the job has read it.
        if !includes_decided && view.is_behind_decision(binding, &old) {
            return None;
        }
        let new = row.apply_to(&old, view, binding, job)?;
        Some(Change::Scored { map, old, new })
    }
}

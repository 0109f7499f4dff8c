//! The differences between the kinds of writes, collected in one place.
//!
//! All writes pass the same stages, whether they come from a client, a source connector or an update job, and
//! whether they are live, history (old rows that are loaded for training) or dry runs. The request and its
//! [`Issuer`] are translated once into the flags of a [`Policy`]. Stages read these flags, and never the mode
//! of a request.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::UpdateMode;
use embergrid_definitions::enrich::Dating;
use embergrid_types::JobId;

use crate::partition::{
    messages::source_batch::{SnapshotKind, SourceRecord},
    request::{Op, PutMode},
    view::{View, sources::SourceRules},
};

/// The producer of an operation. Only a client's operation has a reply of its own; the others are answered by
/// batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issuer {
    Client,
    /// The record with this index in the running batch of a source.
    Source(u32),
    /// A row of this update job.
    Job(JobId),
    /// The next queued label of its key, which a recall job applies (rule 120).
    Recall,
}

/// The treatment of one operation, resolved at its admission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// The row and its events are stored, so the operation needs memory, and holds its key while it waits.
    /// False for dry runs and reads of features.
    pub(super) stores: bool,
    /// Incidents and decisions count in the metrics.
    pub(super) is_counted: bool,
    /// Drift monitoring and the comparison of revisions sample the row.
    pub(super) is_sampled: bool,
    /// A new row does not read its context now, but gets it later from a replay of the history.
    pub(super) defers_context: bool,
    /// The rules of the bindings, which tie models to the map, derive new decisions from the row's scores.
    /// Otherwise the row keeps its decisions, whatever changes (rule 78).
    pub(super) gets_decisions: bool,
    /// Scores of the old row are kept if their inputs are the same (rule 57).
    pub(super) keeps_scores: bool,
    /// The write may change the fixed columns of a stored event (rule 28).
    pub(super) corrects: bool,
    /// Asynchronous bindings score the row too, and any missing score rejects it.
    pub(super) needs_all_scores: bool,
    /// The deadlines of bindings apply. Sources and jobs wait for their scores instead, or a backlog would be
    /// stored unscored.
    pub(super) has_score_deadline: bool,
    /// The operation is a source's record, and is appended in the order of its batch (rule 71).
    pub(super) is_batched: bool,
    /// The operation is a source's record, or a label that one has queued.
    pub(super) is_from_source: bool,
    /// The way to date a change of a label (a column that becomes known later) if the write states no time
    /// for it.
    pub(super) dating: Dating,
}

impl Policy {
    /// The policy of a new operation. That of a source's record is completed later, by
    /// [`adapt_to_record`](Self::adapt_to_record).
    #[inline]
    pub(super) fn of(op: &Op, issuer: Issuer, view: &View) -> Self {
        let job_mode = match issuer {
            Issuer::Client | Issuer::Source(..) | Issuer::Recall => None,
            Issuer::Job(job) => Some(view.update_plan(job).map_or(UpdateMode::Plain, |plan| plan.mode)),
        };

        // An update job leaves the decisions of its rows alone, unless it was started to renew them.
        let gets_decisions =
            matches!(job_mode, None | Some(UpdateMode::DecideAgain)) || Mutant::JobDecidesAgain.is_on();

        let live = Policy {
            stores: true,
            is_counted: true,
            is_sampled: true,
            defers_context: false,
            gets_decisions,
            keeps_scores: true,
            corrects: job_mode == Some(UpdateMode::Correct),
            needs_all_scores: false,
            has_score_deadline: issuer == Issuer::Client,
            is_batched: matches!(issuer, Issuer::Source(..)),
            is_from_source: matches!(issuer, Issuer::Source(..)),
            dating: Dating::Default,
        };

        match op {
            Op::Put { mode: PutMode::Rescore, .. } => Policy { keeps_scores: false, ..live },
            Op::Put { mode: PutMode::History, .. } => Policy {
                is_sampled: false,
                defers_context: true,
                gets_decisions: false,
                corrects: true,
                ..live
            },
            Op::Patch(patch) if patch.corrects => Policy { gets_decisions: false, corrects: true, ..live },
            _ if op.is_read() => Policy {
                stores: false,
                is_counted: false,
                is_sampled: false,
                keeps_scores: false,
                needs_all_scores: true,
                ..live
            },
            _ => live,
        }
    }

    /// Completes the policy of a source's record, once it is known whether the map has its row.
    #[inline]
    pub(super) fn adapt_to_record(&mut self, record: &SourceRecord, rules: &SourceRules, has_row: bool) {
        // Over a stored event, a row of history is an ordinary report of its labels. Only a user corrects
        // events.
        let is_history = record.snapshot == Some(SnapshotKind::History) && !has_row;
        self.defers_context = is_history;
        self.gets_decisions = !is_history;
        self.is_sampled = !is_history;

        self.dating = match record.snapshot {
            Some(_) => Dating::Snapshot { delay_ms: rules.label_delay_ms },
            None if rules.follows_changes => Dating::Change { at: record.changed_at },
            None => Dating::Default,
        };
    }
}

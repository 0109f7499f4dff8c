//! Requests the reasons that stored rows are owed, and adds them in entries of their own (protocol rule 79).

use embergrid_base::mutant::Mutant;
use embergrid_types::{MapId, Result};

use crate::{
    partition::{
        commit::log_writer::{LogWriter, NewEntry},
        messages::effect::{Effect, ReasonsTask},
        queues::reasons_queue::Owed,
        replica::entry::Change,
        scores::requests::Requester,
        view::View,
    },
    store::Record,
};

/// The most marks that one input visits. Those of a deleted binding are cleared without a request, and may be
/// millions.
const MAX_STEPS: usize = 16;

/// Works on the reasons queue.
pub(crate) struct Explaining<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) view: &'a View,
}

impl Explaining<'_> {
    /// Makes the requests that are due. They wait while a replica's memory or disk is full.
    pub(crate) fn request_due(&mut self, effects: &mut Vec<Effect>) {
        let now_us = self.log.env.now.mono_us;
        for _ in 0..MAX_STEPS {
            let Some((map, owed)) = self.log.maintenance.reasons.begin(now_us) else { return };
            let has_capacity = self.log.full_node(None, &[]).is_none() && self.log.check_disks().is_ok();
            if !has_capacity || !self.view.maps.contains_key(&map) {
                self.log.maintenance.reasons.retry(map, now_us);
            } else if let Some(task) = self.task(map, &owed) {
                effects.push(Effect::Explain(task));
            } else {
                self.store(map, None, effects);
            }
        }
    }

    /// Takes the result of a map's request.
    pub(crate) fn handle_result(&mut self, map: MapId, result: Result<String>, effects: &mut Vec<Effect>) {
        match result {
            Ok(reasons) => self.store(map, Some(&reasons), effects),
            Err(_) => self.log.maintenance.reasons.retry(map, self.log.env.now.mono_us),
        }
    }

    /// The request for a mark; none if its reasons would have no column.
    fn task(&mut self, map: MapId, owed: &Owed) -> Option<ReasonsTask> {
        let binding =
            self.view.maps.get(&map)?.owner(owed.binding).filter(|owner| owner.reasons.is_some())?;
        Some(ReasonsTask {
            map,
            record: self.record(map, owed)?,
            binding: binding.name.clone(),
            revision: if Mutant::PresentRevisionExplains.is_on() { binding.revision } else { owed.revision },
            ticket: self.log.score_requests.issue(Requester::Reasons(map)),
        })
    }

    /// Ends a map's request with an entry that clears its mark. The row version stays (rule 10).
    fn store(&mut self, map: MapId, reasons: Option<&str>, effects: &mut Vec<Effect>) {
        let Some(owed) = self.log.maintenance.reasons.end(map, self.log.env.now.mono_us) else { return };
        let Some((view, old)) = self.view.maps.get(&map).zip(self.record(map, &owed)) else { return };
        let new = view.with_reasons(&old, owed.binding, reasons);
        self.log.append(NewEntry::of(Change::Scored { map, old, new }), effects);
    }

    fn record(&self, map: MapId, Owed { key, .. }: &Owed) -> Option<Record> {
        self.log.latest_by_key(map, key.packed())
    }
}

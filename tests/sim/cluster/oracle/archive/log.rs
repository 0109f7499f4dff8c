//! The states of the events and the queues of their labels, as the committed log of a partition gives them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use embergrid_base::row::{RowRef, Scalar};
use embergrid_core::{
    partition::{Change, Entry, LabelFailure, LabelQueue, MapView, Op},
    store::Record,
};

use super::{
    super::{Oracles, Verdict, effects::is_hidden, ensure, erasures::Entity},
    is_exact,
};
use crate::{
    cluster::Seen,
    purchases::{integer, value},
};

/// The values of an event. Those that an erasure may clear are left out.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct State {
    pub(super) id: i64,
    /// The values that never change, among them the features that it was served.
    pub(super) fixed: [Option<i64>; 5],
    pub(super) risk: Option<i64>,
    pub(super) is_fraud: Option<bool>,
    /// The number of its last label.
    pub(super) review: Option<i64>,
}

impl State {
    pub(super) fn of(map: &MapView, record: &Record) -> Self {
        let row = row_of(map, record);
        State {
            id: integer(row, "amount").unwrap(),
            fixed: ["card", "time", "tip", "card_count", "device_count"].map(|name| integer(row, name)),
            risk: integer(row, "risk"),
            is_fraud: match value(row, "is_fraud") {
                Scalar::Bool(is_fraud) => Some(is_fraud),
                _ => None,
            },
            review: integer(row, "review"),
        }
    }

    /// The event after its row has changed from `old` to `new`. That row may be a repeat, with other features
    /// and another score.
    fn changed(self, old: State, new: State) -> Self {
        State {
            risk: if old.risk == new.risk { self.risk } else { self.risk.or(new.risk) },
            is_fraud: if old.is_fraud == new.is_fraud { self.is_fraud } else { new.is_fraud },
            review: new.review.or(self.review),
            ..self
        }
    }
}

pub(super) fn row_of<'a>(map: &'a MapView, record: &'a Record) -> RowRef<'a> {
    RowRef::trusted(map.map.schema().unwrap(), record.value()).unwrap()
}

/// What has happened under one key.
#[derive(Debug, Default)]
pub(super) struct Event {
    /// Its states, each with the time of its commit. `None` is a removal.
    pub(super) states: Vec<(u64, Option<State>)>,
    /// The numbers of the labels that were acknowledged as queued, and are not applied yet.
    pub(super) queued: VecDeque<i64>,
}

impl Event {
    pub(super) fn present(&self) -> Option<State> {
        self.states.last().and_then(|(_, state)| *state)
    }
}

/// One generation of a partition.
#[derive(Default)]
pub(super) struct Log {
    /// The number of its entries that were followed.
    pub(super) followed: usize,
    pub(super) events: BTreeMap<Vec<u8>, Event>,
    /// The rows that clients have created for each card and each device.
    pub(super) created: BTreeMap<Entity, Vec<Created>>,
    /// The ids of the events that were ever removed.
    removed: BTreeSet<i64>,
}

/// A new row, which may be a repeat.
pub(super) struct Created {
    id: i64,
    pub(super) time: i64,
}

impl Log {
    /// The number of an entity's events that nobody has removed, or has asked to erase.
    pub(super) fn lasting(&self, oracles: &Oracles, entity: Entity) -> usize {
        let ids = self.created.get(&entity).into_iter().flatten().map(|created| created.id);
        let lasting = ids.filter(|id| !self.removed.contains(id) && !oracles.erasures.may_erase(*id));
        BTreeSet::from_iter(lasting).len()
    }
}

/// Follows one entry.
pub(super) struct Step<'a> {
    pub(super) oracles: &'a Oracles,
    pub(super) map: &'a MapView,
    pub(super) entry: &'a Entry,
    pub(super) now_us: u64,
    pub(super) log: &'a mut Log,
    pub(super) seen: &'a mut Seen,
}

impl Step<'_> {
    pub(super) fn follow(&mut self) -> Verdict {
        let entry = self.entry;
        let map = self.map.map.id;
        if let Some(answered) = &entry.answered
            && answered.answer.as_ref().is_ok_and(|outcome| outcome.queued)
        {
            let request = &self.oracles.requests[&answered.id];
            let Op::Patch(patch) = &request.op else { return Err("only a label can be queued".into()) };
            let review = self.review_in(&patch.values);
            self.event(request.key.packed()).queued.push_back(review);
            self.seen.queued_labels += 1;
        }

        for change in &entry.changes {
            match change.row() {
                Some((table, old, new)) if table == map => self.follow_row(change, old, new)?,
                Some((table, old, new)) if table == map.queued_labels() => self.follow_queue(old, new)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn event(&mut self, key: &[u8]) -> &mut Event {
        self.log.events.entry(key.to_vec()).or_default()
    }

    fn review_in(&self, values: &[u8]) -> i64 {
        integer(RowRef::trusted(self.map.map.schema().unwrap(), values).unwrap(), "review").unwrap()
    }

    fn follow_row(&mut self, change: &Change, old: Option<&Record>, new: Option<&Record>) -> Verdict {
        let record = old.or(new).unwrap();
        let key = record.key();
        let state = State::of(self.map, record);
        let present = self.event(key).present();

        let next = match (change, new) {
            (Change::Expire { .. }, _) => {
                let is_awaited = !self.event(key).queued.is_empty();
                return ensure(!is_awaited, || format!("{state:?} expires while labels wait for it"));
            }
            (Change::Recall { .. }, _) => return self.check_recalled(key, state, present),
            (_, None) => {
                self.log.removed.insert(state.id);
                None
            }
            (_, Some(new)) if old.is_none() => {
                self.check_created(new)?;
                self.seen.repeats_after_expiry += u64::from(present.is_some());
                present.or(Some(state))
            }
            (_, Some(new)) => {
                let new = State::of(self.map, new);
                if new.review != state.review {
                    self.check_label(key, new.review)?;
                }
                present.map(|present| present.changed(state, new))
            }
        };

        if let Some(new) = new {
            self.check_copy(new)?;
        }
        if next != present {
            let now_us = self.now_us;
            self.event(key).states.push((now_us, next));
        }
        Ok(())
    }

    /// A new row counts no more events of its card than clients have written.
    fn check_created(&mut self, new: &Record) -> Verdict {
        let row = row_of(self.map, new);
        let number = |name| integer(row, name).unwrap();
        for kind in ["card", "device"] {
            let created = Created { id: number("amount"), time: number("time") };
            self.log.created.entry((kind, number(kind))).or_default().push(created);
        }

        let earlier = self.log.created[&("card", number("card"))].len() as i64 - 1;
        ensure(integer(row, "card_count") <= Some(earlier), || format!("its card has had {earlier} events"))
    }

    /// The copy of a count equals the served one, if the archive has all events that this has counted.
    fn check_copy(&mut self, new: &Record) -> Verdict {
        let row = row_of(self.map, new);
        let Some(copy) = integer(row, "card_copy") else { return Ok(()) };
        let card = ("card", integer(row, "card").unwrap());

        let is_whole =
            self.log.created.get(&card).map(Vec::len) == Some(self.log.lasting(self.oracles, card));
        if !is_whole || !is_exact(self.oracles, new.key(), integer(row, "amount").unwrap()) {
            return Ok(());
        }
        self.seen.equal_copies += 1;
        ensure(Some(copy) == integer(row, "card_count"), || format!("the copy differs in {row:?}"))
    }

    /// A client's label overtakes no queued one, and a recall applies the first of those.
    fn check_label(&mut self, key: &[u8], review: Option<i64>) -> Verdict {
        let first = self.event(key).queued.pop_front();
        let is_recalled = self.entry.answered.is_none();
        self.seen.recalled_labels += u64::from(is_recalled);

        let expected = if is_recalled { review } else { None };
        ensure(first == expected, || format!("the label {review:?} is applied while {first:?} is next"))
    }

    /// A row comes back as it has left, and no window counts it.
    fn check_recalled(&mut self, key: &[u8], recalled: State, present: Option<State>) -> Verdict {
        self.seen.recalled_rows += 1;
        let is_counted = |change: &Change| match change {
            Change::Recall { .. } => false,
            _ => !is_hidden(change) || change.row().is_some_and(|(table, ..)| table.is_outbox()),
        };
        ensure(!self.entry.changes.iter().any(is_counted), || "a recalled row is an event".into())?;

        let is_right = Some(recalled) == present || !is_exact(self.oracles, key, recalled.id);
        ensure(is_right, || format!("{recalled:?} is recalled in place of {present:?}"))
    }

    /// A queue has exactly the labels that are not applied yet, unless an erasure removes it.
    fn follow_queue(&mut self, old: Option<&Record>, new: Option<&Record>) -> Verdict {
        let key = old.or(new).unwrap().key();
        let labels = |record: Option<&Record>| {
            record.map(|record| LabelQueue::unpack(record).unwrap().labels).unwrap_or_default()
        };

        let mut stored = VecDeque::new();
        for label in labels(new) {
            ensure(!matches!(label.failure, Some(LabelFailure::Rejected(_))), || {
                format!("{label:?} is rejected")
            })?;
            stored.push_back(self.review_in(&label.patch.values));
        }
        let failed = |record| labels(record).iter().filter(|label| label.failure.is_some()).count();
        self.seen.missing_events += u64::from(failed(new) > failed(old));

        let is_erased = new.is_none() && self.oracles.erasures.may_erase_key(key);
        let event = self.event(key);
        if is_erased {
            event.queued.clear();
        }
        ensure(event.queued == stored, || format!("the queue has {stored:?} for {event:?}"))
    }
}

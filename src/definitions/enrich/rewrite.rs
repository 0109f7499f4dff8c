//! The comparison of a written label with the stored one: a change, a repeat, or an outdated report (protocol
//! rule 66).

use embergrid_base::row::{
    Kind, RowRef,
    label::{BoolLabel, Changes, check_stated},
};
use embergrid_types::{Error, Result, Timestamp};

/// A write, as far as labels depend on it.
#[derive(Clone, Copy, Debug)]
pub struct Rewrite<'a> {
    /// The row that is written.
    pub new: RowRef<'a>,
    /// The row that it replaces.
    pub old: Option<RowRef<'a>>,
    /// Whether the client has sent a whole row, in which a null label is one that it does not know.
    pub is_put: bool,
    /// Whether the row is loaded as history, so that the present is not when its labels became known.
    pub is_history: bool,
    /// Whether the row that it replaces awaits its replay.
    pub is_pending: bool,
    /// Whether a source writes the row.
    pub is_source: bool,
    /// The time of a change that states none.
    pub dating: Dating,
    /// The event time of the row; none in a map without rolling features.
    pub time: Option<Timestamp>,
    /// Partition time.
    pub now: Timestamp,
}

/// The time that the change of a `bool` label gets if its write states none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The present. In history, and in a row that awaits its replay, the write is refused instead: it most
    /// likely brings an old label.
    Default,
    /// The write follows a change of a source's table.
    Change {
        /// The time of that change. Without one the label gets the present, in any row.
        at: Option<Timestamp>,
    },
    /// A snapshot has found the label true, and cannot tell since when.
    Snapshot {
        /// The label gets its row's event time plus this delay. Without one it gets no time, and no window
        /// counts it.
        delay_ms: Option<i64>,
    },
}

/// The effect of a write on a `bool` label.
pub(super) enum Report {
    /// The write changes or repeats the label, which has these changes afterwards.
    Current(Changes),
    /// The label has changed since the report was made.
    Outdated,
}

impl<'a> Rewrite<'a> {
    /// Whether it is a blind write: a put over a stored row, which needs no grant `read`. A refusal that
    /// depends on the stored labels would reveal them, so a client's report that contradicts them is ignored
    /// instead.
    pub(super) fn is_blind(&self) -> bool {
        self.is_put && self.old.is_some()
    }

    /// Whether a report that contradicts the stored label is refused. A source has no reply, so only a dead
    /// letter can show it.
    pub(super) fn refuses_contradictions(&self) -> bool {
        !self.is_blind() || self.is_source
    }

    /// Whether it is a put that leaves a stored label as it is, by a null.
    pub(super) fn omits(&self, column: usize) -> bool {
        // The record of a source already has the stored values of the undated labels that it omits. Its null
        // clears such a label.
        let is_cleared = self.is_source && self.new.schema().columns()[column].kind != Kind::Bool;
        self.is_blind() && self.new.is_null(column) && !is_cleared
    }

    /// Whether it gives a stored label another value.
    pub(super) fn alters(&self, column: usize) -> bool {
        !self.omits(column) && self.old.is_some_and(|old| old.differs(&self.new, column))
    }

    /// The row whose value a label with these changes takes. A put may list the reversal of a label that it
    /// leaves null.
    pub(super) fn source_of(&self, label: BoolLabel, changes: &Changes) -> RowRef<'a> {
        let agrees = |old: &RowRef<'_>| changes.last().is_none() || label.is_true(*old) == changes.is_true();
        self.old.filter(|_| self.omits(label.value)).filter(agrees).unwrap_or(self.new)
    }

    pub(super) fn name(&self, column: usize) -> &str {
        &self.new.schema().columns()[column].name
    }

    /// Whether the label is true or has a time, in either row.
    pub(super) fn concerns(&self, label: BoolLabel) -> bool {
        label.is_true(self.new)
            || !self.new.is_null(label.time)
            || !self.new.is_null(label.changes)
            || self.old.is_some_and(|old| !old.is_null(label.time))
    }

    pub(super) fn other_time(&self, column: usize) -> Error {
        Error::invalid(format!("`{}` already has another time, which never changes", self.name(column)))
            .hint("to take the label back, set it to false; to correct the times of labels, remove their rows, load them again, and run `embergrid job rebuild`")
    }

    /// Whether the row is the present state of a source's table. Its labels are then right, whatever their
    /// times say.
    fn follows_table(&self) -> bool {
        self.dating != Dating::Default
    }

    /// The time that the written row has for a label.
    fn written_time(&self, label: BoolLabel) -> Option<Timestamp> {
        let written = Timestamp(self.new.i64(label.time)?);

        // A payment that is declined in the transaction that inserts it has one time for both, but must not
        // count its own label.
        if self.follows_table() && Some(written) == self.time {
            return Some(Timestamp(written.0.saturating_add(1)));
        }
        Some(written)
    }

    /// The time that the write states for a change of a label. One that equals the stored time is not stated:
    /// an update leaves it in the row, and so does a client that writes back what it has read.
    fn stated_time(&self, label: BoolLabel, stored: &Changes) -> Option<Timestamp> {
        let written = self.written_time(label)?;
        let is_left_over = match stored.last() {
            Some(last) if written == last => true,
            // A table often keeps `declined_at` after the status has moved on.
            Some(last) => self.follows_table() && written < last,
            None => self.follows_table() && !label.is_true(self.new),
        };
        if is_left_over { None } else { Some(written) }
    }

    /// Refuses the times of a label that are wrong or missing whatever label is stored.
    pub(super) fn check_times(&self, label: BoolLabel) -> Result<()> {
        let stated = self.written_time(label);
        let listed = label.listed(self.new)?;
        if self.is_put && label.is_true(self.new) && stated.is_none() && listed.is_none() {
            return self.check_live(label);
        }
        let changes = listed.iter().flat_map(|listed| &listed.0).map(|time| (label.changes, *time));
        let times = stated.map(|time| (label.time, time)).into_iter().chain(changes);
        times
            .filter(|(at, _)| self.is_put || self.old.is_none() || self.alters(*at))
            .try_for_each(|(at, time)| check_stated(self.name(at), time, self.time, self.now.known()?))?;
        let Some(listed) = listed.filter(|_| self.is_put) else { return Ok(()) };
        // A row that was read keeps its list when the client omits its label, or changes that at the last
        // time or later.
        let may_be_written_back =
            stated.map_or(self.new.is_null(label.value), |time| Some(time) >= listed.last());
        if may_be_written_back { Ok(()) } else { label.check_listed(self.new, &listed, stated) }
    }

    /// Compares the written label with its stored changes.
    pub(super) fn report(&self, label: BoolLabel, stored: &Changes) -> Result<Report> {
        let stated = self.stated_time(label, stored);
        let Some(listed) = label.listed(self.new)?.filter(|listed| listed != stored) else {
            return self.report_at(label, stored.clone(), stated);
        };
        label.check_listed(self.new, &listed, stated)?;
        if listed.0.iter().zip(&stored.0).any(|(listed, stored)| listed != stored) {
            return Err(self.other_time(label.changes));
        }
        Ok(if listed.0.len() > stored.0.len() { Report::Current(listed) } else { Report::Outdated })
    }

    /// Like [`report`](Self::report), for a write that lists no other changes.
    fn report_at(&self, label: BoolLabel, mut changes: Changes, stated: Option<Timestamp>) -> Result<Report> {
        let is_true = label.is_true(self.source_of(label, &changes));
        // A put of false without a time may be a redelivery of the row as it was first written.
        let may_be_redelivered =
            self.is_put && !is_true && !self.omits(label.value) && self.new.is_null(label.time);
        let time = match (stated, changes.first()) {
            (Some(_), None) if !is_true => return Err(label.time_without_label(self.new)),
            (Some(stated), Some(first)) if !is_true && changes.is_true() && stated < first => {
                return Err(self.early_reversal(label, stated));
            }
            (Some(_), _) if stated < changes.last() && changes.0.len() > 1 => return Ok(Report::Outdated),
            (None, Some(_)) if may_be_redelivered && changes.is_true() => return Ok(Report::Outdated),
            _ if is_true == changes.is_true() => None,
            (Some(_), _) => stated,
            (None, None) if let Dating::Snapshot { delay_ms } = self.dating => self.delayed(delay_ms)?,
            // A snapshot has set it, or the column became a label afterwards, so nobody knows when that was.
            (None, None) if self.old.is_some_and(|old| label.is_true(old)) => None,
            (None, _) => Some(self.present(label, &changes)?),
        };
        time.map_or(Ok(()), |time| changes.push(self.name(label.value), time))?;
        Ok(Report::Current(changes))
    }

    /// The event time plus a delay, but not in the future; none without either.
    fn delayed(&self, delay_ms: Option<i64>) -> Result<Option<Timestamp>> {
        let (Some(Timestamp(event)), Some(delay_ms)) = (self.time, delay_ms) else { return Ok(None) };
        let delayed = event.saturating_add(delay_ms).min(self.now.known()?.0);

        // The row's own time may be a little ahead of the clock, and the label must come after it.
        Ok(Some(Timestamp(delayed.max(event.saturating_add(1)))))
    }

    fn early_reversal(&self, label: BoolLabel, stated: Timestamp) -> Error {
        let name = self.name(label.value);
        let time = self.name(label.time);
        Error::invalid(format!("the label `{name}` is taken back at {stated}, before it turned true"))
            .hint(format!("state a later `{time}`, or leave it out to take the label back now"))
    }

    /// Refuses a change without a time where the present is not when it became known.
    fn check_live(&self, label: BoolLabel) -> Result<()> {
        if self.follows_table() {
            return Ok(());
        }
        if self.is_history {
            return Err(label.change_without_time(self.new).hint(
                "history needs the time at which a label became known: add the column, or give a label delay",
            ));
        }
        if self.is_pending {
            let missing = label.change_without_time(self.new).message;
            let time = self.name(label.time);
            return Err(Error::invalid(format!("{missing}, and the row awaits its replay"))
                .hint(format!("state `{time}`: dated now, the change would count nowhere in the replay")));
        }
        Ok(())
    }

    /// The time of a change that states none.
    fn present(&self, label: BoolLabel, stored: &Changes) -> Result<Timestamp> {
        self.check_live(label)?;
        let mut now = self.now.known()?;
        if let Dating::Change { at: Some(changed_at) } = self.dating {
            now = now.min(changed_at);
        }

        // The row's own time and the last change may be a little ahead of the clock.
        Ok(self.time.max(stored.last()).map_or(now, |last| now.max(Timestamp(last.0.saturating_add(1)))))
    }
}

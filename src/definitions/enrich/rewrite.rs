//! Compares a written `bool` label with the stored one (protocol rule 66).
//!
//! A label, such as `is_fraud`, is a column whose value becomes known after its row was scored. It *changes*
//! when it turns true, and again when it is taken back. The row keeps the time of the latest change in
//! `NAME_at`, and lists all of them in `NAME_changes`. These times ascend, and are never altered.
//!
//! A write *reports* the label. It may *state* the time of the change in `NAME_at`, and may *list* all
//! changes, as an exported row does. Reports can be repeated or arrive out of order, so [`Rewrite::report`]
//! decides which of these a report is:
//!
//! - a change, whose time is appended;
//! - a repeat, which leaves the times as they are;
//! - outdated, because the label has changed since;
//! - a contradiction of the stored times, which is an error.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{
    Kind, RowRef,
    label::{BoolLabel, Changes, check_stated},
};
use embergrid_types::{Error, Result, Timestamp};
use serde::{Deserialize, Serialize};

/// A write of a row, as far as its labels depend on it.
#[derive(Clone, Copy, Debug)]
pub struct Rewrite<'a> {
    /// The row that is written.
    pub new: RowRef<'a>,
    /// The row that it replaces.
    pub old: Option<RowRef<'a>>,
    /// Whether the client has sent a whole row, in which a null label is one that it does not know.
    pub is_put: bool,
    /// Whether the row is an old one that is loaded as history, so that the present is not when its labels
    /// became known.
    pub is_history: bool,
    /// Whether the row that it replaces was loaded as history, and awaits the replay that computes its
    /// context.
    pub is_pending: bool,
    /// Whether a source connector writes the row.
    pub is_source: bool,
    /// The way to date a change that states no time.
    pub dating: Dating,
    /// The event time of the row, or `None` in a map without rolling features.
    pub time: Option<Timestamp>,
    /// The present, by the partition's clock.
    pub now: Timestamp,
}

/// The time that the change of a `bool` label gets if its write states none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dating {
    /// The present. In history, and in a row that awaits its replay, the write is rejected instead: it most
    /// likely brings an old label.
    Default,
    /// The write follows a change of a source's table.
    Change {
        /// The time of that change. Without one the label gets the present, in any row.
        at: Option<Timestamp>,
    },
    /// A snapshot of a source's table has found the label true, and cannot tell since when.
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
    /// Whether it is a blind write: a put over a stored row, which needs no permission to read that row.
    pub(super) fn is_blind(&self) -> bool {
        self.is_put && self.old.is_some()
    }

    /// Whether a report that contradicts the stored label is rejected, instead of being ignored.
    ///
    /// Rejecting a client's blind write would reveal the stored label. A source's contradiction is always
    /// rejected, because a source gets no reply that could name the ignored label. Only a dead letter, the
    /// record that it sets aside with the error, can show it.
    pub(super) fn rejects_contradictions(&self) -> bool {
        !self.is_blind() || self.is_source
    }

    /// Whether it is a put with a null for the label in `column`, which leaves the stored value as it is.
    pub(super) fn omits(&self, column: usize) -> bool {
        // The record of a source has already been given the stored values of the labels without times that it
        // omits. So a null that remains there clears such a label.
        let is_cleared = self.is_source && self.new.schema().columns()[column].kind != Kind::Bool;
        self.is_blind() && self.new.is_null(column) && !is_cleared
    }

    /// Whether it gives the stored label in `column` another value.
    pub(super) fn alters(&self, column: usize) -> bool {
        !self.omits(column) && self.old.is_some_and(|old| old.differs(&self.new, column))
    }

    /// The row from which a label with these `changes` takes its value: the stored row if the write omits the
    /// label, and otherwise the written one.
    pub(super) fn source_of(&self, label: BoolLabel, changes: &Changes) -> RowRef<'a> {
        if let Some(old) = self.old
            && self.omits(label.value)
        {
            // A put may leave the label null and still list its reversal. The stored `true` must not survive
            // that.
            let agrees_with_changes = changes.last().is_none() || label.is_true(old) == changes.is_true();
            if agrees_with_changes {
                return old;
            }
        }
        self.new
    }

    /// The name of a column.
    pub(super) fn name(&self, column: usize) -> &str {
        &self.new.schema().columns()[column].name
    }

    /// Whether the label is true or has a time in the written row, or has a time in the stored one. If not,
    /// there are no changes to compare.
    pub(super) fn concerns(&self, label: BoolLabel) -> bool {
        label.is_true(self.new)
            || !self.new.is_null(label.time)
            || !self.new.is_null(label.changes)
            || self.old.is_some_and(|old| !old.is_null(label.time))
    }

    /// The error for an attempt to alter the stored times in `column`.
    pub(super) fn other_time(&self, column: usize) -> Error {
        Error::invalid(format!("`{}` already has another time, which never changes", self.name(column))).hint(
            "to take the label back, set it to false; to correct the times of labels, remove their rows, \
             load them again, and run `embergrid job rebuild`",
        )
    }

    /// Whether the row is the present state of a source's table. Its labels are then right, whatever their
    /// times say.
    fn follows_table(&self) -> bool {
        self.dating != Dating::Default
    }

    /// The value of a label's `NAME_at` in the written row.
    fn written_time(&self, label: BoolLabel) -> Option<Timestamp> {
        let written = Timestamp(self.new.i64(label.time)?);

        // A payment that is declined in the transaction that inserts it has the same time for both. Its
        // windows must not count its own label, so the label moves to the next millisecond.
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
            // A table often keeps its old `declined_at` after the status has moved on.
            Some(last) => self.follows_table() && written < last,
            None => self.follows_table() && !label.is_true(self.new),
        };
        if is_left_over { None } else { Some(written) }
    }

    /// Rejects the times of a label that are wrong or missing, regardless of the stored label. These
    /// rejections reveal nothing to a blind write.
    pub(super) fn check_times(&self, label: BoolLabel) -> Result<()> {
        let stated = self.written_time(label);
        let listed = label.listed(self.new)?;
        if self.is_put && label.is_true(self.new) && stated.is_none() && listed.is_none() {
            return self.check_live(label);
        }

        if let Some(time) = stated {
            self.check_time(label.time, time)?;
        }
        let Some(listed) = listed else { return Ok(()) };
        for &time in &listed.0 {
            self.check_time(label.changes, time)?;
        }

        // The list in a put must agree with its label. The exception is a row that a client has read and
        // writes back with its old list, while it omits the label or changes it at the last listed time or
        // later.
        if !self.is_put {
            return Ok(());
        }
        let may_be_written_back = match stated {
            Some(time) => Some(time) >= listed.last(),
            None => self.new.is_null(label.value),
        };
        if may_be_written_back { Ok(()) } else { label.check_listed(self.new, &listed, stated) }
    }

    /// Rejects a `time` in `column` that is in the future, or not after the row's own. The times that an
    /// update has left as they were are not checked again.
    fn check_time(&self, column: usize, time: Timestamp) -> Result<()> {
        let is_written = self.is_put || self.old.is_none() || self.alters(column);
        if !is_written {
            return Ok(());
        }
        check_stated(self.name(column), time, self.time, self.now.known()?)
    }

    /// Compares the written label with its `stored` changes. A contradiction is an error.
    pub(super) fn report(&self, label: BoolLabel, stored: &Changes) -> Result<Report> {
        let stated = self.stated_time(label, stored);
        let listed = match label.listed(self.new)? {
            Some(listed) if listed != *stored => listed,
            _ => return self.report_at(label, stored.clone(), stated),
        };

        // The write has a list of its own. One of the two lists must be the beginning of the other, and the
        // longer one is the newer.
        label.check_listed(self.new, &listed, stated)?;
        if listed.0.iter().zip(&stored.0).any(|(listed, stored)| listed != stored) {
            return Err(self.other_time(label.changes));
        }
        Ok(if listed.0.len() > stored.0.len() { Report::Current(listed) } else { Report::Outdated })
    }

    /// Like [`report`](Self::report), for a write that lists no other changes than the stored ones,
    /// `changes`. It can then add at most one.
    fn report_at(&self, label: BoolLabel, mut changes: Changes, stated: Option<Timestamp>) -> Result<Report> {
        let is_true = label.is_true(self.source_of(label, &changes));
        // A put of false without a time may be a redelivery of the row as it was first written.
        let may_be_redelivered =
            self.is_put && !is_true && !self.omits(label.value) && self.new.is_null(label.time);

        let new_change = match (stated, changes.first()) {
            // Contradictions: a time for a label that was never true, or a reversal before it turned true.
            (Some(_), None) if !is_true => return Err(label.time_without_label(self.new)),
            (Some(stated), Some(first)) if !is_true && changes.is_true() && stated < first => {
                return Err(self.early_reversal(label, stated));
            }

            // Outdated reports: one from before the latest reversal or return of the label, or a redelivery.
            (Some(_), _) if stated < changes.last() && changes.0.len() > 1 => return Ok(Report::Outdated),
            (None, Some(_)) if may_be_redelivered && changes.is_true() => return Ok(Report::Outdated),

            // A repeat keeps the stored time, even if it states another.
            _ if is_true == changes.is_true() => None,

            // The label changes.
            (Some(_), _) => stated,
            (None, None) if let Dating::Snapshot { delay_ms } = self.dating => self.delayed(delay_ms)?,
            // The stored label is true without a time, because a snapshot has set it or the column became a
            // label afterwards. Nobody knows when it turned true, so it stays undated.
            (None, None) if self.old.is_some_and(|old| label.is_true(old)) => None,
            (None, _) => Some(self.present(label, &changes)?),
        };

        if let Some(time) = new_change {
            changes.push(self.name(label.value), time)?;
        }
        Ok(Report::Current(changes))
    }

    /// The time for a label that a snapshot has found true: the event time plus a delay, but not in the
    /// future. `None` if there is no event time or no delay.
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

    /// Rejects a change without a time in a row of history. Such a label is most likely old, so the present
    /// would be the wrong time for it.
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
            return Err(Error::invalid(format!("{missing}, and the row awaits its replay")).hint(format!(
                "state `{time}`: without it the change is dated now, and the replay would not count it"
            )));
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

        // The change must come after the row's own time and after the last change, either of which may be a
        // little ahead of the clock.
        Ok(match self.time.max(stored.last()) {
            Some(latest) => now.max(Timestamp(latest.0.saturating_add(1))),
            None => now,
        })
    }
}

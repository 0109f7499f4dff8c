//! A lookup of windows counts each login of the row's merchant at most once, and none after the row's event
//! time. A live read counts every login that was committed before its row was sent (rule 61). A replay counts
//! those that became known strictly before the row (rule 67).

use std::collections::BTreeMap;

use embergrid_base::row::{ADMITTED, RowRef, Scalar};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::PartitionId;

use super::super::{History, Verdict, ensure, errors};
use crate::{
    logins::{ADDED_SUM, LOOKUP, SUM},
    purchases::{self, integer, value},
};

/// The committed logins of all generations, by merchant.
#[derive(Default)]
pub(super) struct Logins(BTreeMap<i64, Vec<Login>>);

#[derive(Debug)]
struct Login {
    weight: i64,
    time: i64,
    admitted_us: i64,
    partition: PartitionId,
    committed_us: u64,
}

/// What the oracle knows about the job that has changed a row.
pub(super) struct Replay {
    /// The job has read the logins after this time. None if a recovery may have committed its entry much
    /// later.
    pub(super) read_us: Option<u64>,
    /// Whether it may have been a recompute.
    pub(super) may_recompute: bool,
}

impl Logins {
    pub(super) fn note(&mut self, partition: PartitionId, row: RowRef<'_>, now_us: u64) {
        let number = |column| integer(row, column).unwrap();
        self.0.entry(number("merchant")).or_default().push(Login {
            weight: number("weight"),
            time: number("time"),
            admitted_us: number(ADMITTED),
            partition,
            committed_us: now_us,
        });
    }

    /// Checks a row that has just been read. Returns the number of logins that it had to count.
    pub(super) fn check_row(&self, partitions: &[History], row: RowRef<'_>) -> Result<u64, String> {
        if value(row, LOOKUP).is_null() {
            let is_blank = value(row, SUM).is_null() && value(row, ADDED_SUM).is_null();
            return ensure(is_blank, || "a missed lookup of logins has values".into()).map(|()| 0);
        }
        let added = integer(row, ADDED_SUM);
        ensure(added.is_none() || added == integer(row, SUM), || "one read gives two sums of logins".into())?;

        let time = integer(row, "time").unwrap();
        let sent_us = integer(row, "sent_us").unwrap() as u64;
        let is_owed = |login: &Login| {
            let history = &partitions[usize::from(login.partition.0)];
            login.committed_us < sent_us && !history.is_waived() && !errors::may_be_stale(history, sent_us)
        };
        self.check_sum(row, SUM, |login| login.time <= time, is_owed)
    }

    /// Checks a change of a row by a job. Returns the number of logins that it had to count.
    pub(super) fn check_replayed(
        &self,
        partitions: &[History],
        enricher: &Enricher,
        [old, new]: [RowRef<'_>; 2],
        replay: &Replay,
    ) -> Result<u64, String> {
        let time = integer(new, "time").unwrap();
        let admitted_us = integer(new, ADMITTED).unwrap();

        // History lacks its sums if an earlier login arrived after it, and over a minute after its own time.
        let is_history = purchases::is_pending(old) || admitted_us == time * 1_000;
        let is_unseen = |login: &Login| {
            let is_delayed = login.admitted_us / 1_000 > login.time + 60_000;
            is_delayed && login.time < time && login.admitted_us >= admitted_us
        };
        if !is_history || !self.of_merchant(new).iter().any(is_unseen) {
            check_filled(enricher, old, new)?;
        }

        let was_known = |login: &Login| login.admitted_us < admitted_us && login.time <= time;
        let is_earlier = |login: &Login| (login.time, login.admitted_us) < (time, admitted_us);
        let is_owed = |login: &Login| {
            replay.read_us.is_some_and(|read_us| login.committed_us < read_us)
                && !partitions[usize::from(login.partition.0)].is_waived()
        };

        let mut owed = 0;
        for column in [SUM, ADDED_SUM] {
            if value(old, column) == value(new, column) {
                continue;
            }

            let was_missed = enricher.status(old).is_some_and(|status| status.has_missed(LOOKUP));
            let filled = if value(old, column).is_null() && !was_missed {
                self.check_sum(new, column, was_known, is_owed)
            } else {
                Err(format!("a fill replaces `{column}` of {old:?}"))
            };
            owed += match filled {
                Err(_) if replay.may_recompute => self.check_sum(new, column, is_earlier, is_owed),
                filled => filled,
            }?;
        }
        Ok(owed)
    }

    fn of_merchant(&self, row: RowRef<'_>) -> &[Login] {
        self.0.get(&integer(row, "merchant").unwrap()).map_or(&[], Vec::as_slice)
    }

    /// Checks that a sum has only logins that its row `sees`, each once, and all of those that are owed.
    fn check_sum(
        &self,
        row: RowRef<'_>,
        column: &str,
        sees: impl Fn(&Login) -> bool,
        is_owed: impl Fn(&Login) -> bool,
    ) -> Result<u64, String> {
        let logins = self.of_merchant(row);
        let mut least = 0;
        let mut most = 0;
        for login in logins.iter().filter(|login| sees(login)) {
            most |= login.weight;
            if is_owed(login) {
                least |= login.weight;
            }
        }

        let sum = integer(row, column);
        let fits = sum.is_some_and(|sum| sum & least == least && sum | most == most);
        ensure(fits && value(row, LOOKUP) == Scalar::Bool(true), || {
            format!("`{column}` is {sum:?}, with weights from {least} to {most}: {logins:?}")
        })?;
        Ok(least.count_ones().into())
    }
}

/// A replay gives a row every sum that the map has at its level, unless the row has missed its read.
fn check_filled(enricher: &Enricher, old: RowRef<'_>, new: RowRef<'_>) -> Verdict {
    let filled = enricher.progress_of(new).filled;
    let is_replayed = !purchases::is_pending(new) && filled > enricher.progress_of(old).filled;
    if !is_replayed || enricher.status(new).is_some_and(|status| status.has_missed(LOOKUP)) {
        return Ok(());
    }

    let is_left_out = |name: &str| {
        new.schema().named(name).is_some_and(|column| column.since() <= filled) && value(new, name).is_null()
    };
    ensure(!is_left_out(SUM) && !is_left_out(ADDED_SUM), || "a replay leaves out a sum of logins".into())
}

//! Reads rolling features from a ledger, at the time of a row. A *ledger* holds the *labels* of one entity:
//! facts such as a chargeback, which become known later and can be taken back. A row is *late* if its time is
//! before that of the entity's newest event.
//!
//! A window counts the labels that turned true within it and are still true at its end. They come from the
//! ledger's *entries*, the newest labels one by one, and its *tiles*, the summaries of older ones. All
//! windows end at the same time and are read shortest first, so each only adds its older part to the
//! aggregate of the one before.

use embergrid_base::row::{Scalar, rolling_file::Aggregate};

use super::{Ledger, entries::OPEN, moments::Moments, partial::Partial, tiles};
use crate::{
    expr::RowInput,
    rolling::{
        Features,
        layout::SeriesKind,
        plan::SeriesPlan,
        set::hash_of,
        timeline::{Timeline, Window},
    },
};

/// Appends the features of a series at `time`. Those that are unknown are left out.
///
/// Returns whether any is unknown because labels were folded into tiles or dropped. An erased value and an
/// undecidable `unseen` do not count, since they are missing in any other window too.
#[inline(never)]
pub(in crate::rolling) fn read<'a>(
    series: &SeriesPlan,
    timeline: &Timeline<'a>,
    time: i64,
    row: Option<&RowInput<'_>>,
    out: &mut Features<'a>,
) -> bool {
    let ledger = Ledger::unpack(timeline.bytes);
    let mut tiles: Vec<_> = tiles::unpack(ledger.tiles).take_while(|tile| tile.first <= time).collect();

    // A late row gets nothing if a label that was true at its time has been dropped, or if a tile mixes
    // labels from before and after its time.
    if time < ledger.known_from || tiles.last().is_some_and(|tile| tile.last > time) {
        return true;
    }

    let mut has_gaps = false;
    // The labels after this time have been added for a shorter window.
    let mut added_after = time;
    let mut labels = 0;
    let mut partial = Partial::new(series.kind);
    for feature in &series.features {
        let after = time - feature.window_ms;
        let older_part = Window { after, until: added_after };
        labels += ledger.add_entries(older_part, time, series.kind, &mut partial) as i64;
        added_after = after;
        while let Some(tile) = tiles.pop_if(|tile| tile.last > after) {
            labels += tile.labels;
            partial.merge(tile.partial);
        }

        let known = match (feature.aggregate, &partial) {
            // A feature without an aggregate counts the labels.
            (None, _) => Some(Scalar::I64(labels)),
            (Some(aggregate), Partial::Numbers(moments)) => of_numbers(aggregate, moments),
            (Some(Aggregate::Unseen), Partial::Set(hashes)) => {
                row.and_then(|row| series.is_unseen(row, |sample| hashes.is_unseen(hash_of(sample))))
            }
            (_, Partial::Set(hashes)) => hashes.distinct().map(Scalar::I64),
            // The last label was taken back out of a tile, which does not know the one before it.
            (_, Partial::Last(Some(edge))) if edge.sample.is_none() => None,
            (_, Partial::Last(edge)) => {
                feature.push_copy(edge.and_then(|edge| edge.sample), timeline.series.is_traced, out);
                continue;
            }
        };
        if known.is_none() && feature.aggregate != Some(Aggregate::Unseen) {
            has_gaps = true;
        }
        out.push_known(feature.column, known);
    }
    has_gaps
}

impl<'a> Ledger<'a> {
    /// Adds to `partial` the entries that began in a window and are true at `time`, and returns their number.
    fn add_entries(&self, window: Window, time: i64, kind: SeriesKind, partial: &mut Partial<'a>) -> usize {
        // The open entries, whose labels are still true, are sorted by their start.
        let entries = self.entries;
        let first_open_after =
            |start: i64| entries.partition_point(|entry| (entry.until, entry.from) <= (OPEN, start));
        let open = first_open_after(window.after)..first_open_after(window.until);

        // The closed entries come before them, sorted by their end. Only a late row finds any that were taken
        // back after its time.
        let first_unended = entries.partition_point(|entry| entry.until <= time);
        let mut closed: Vec<_> = entries
            .range(first_unended..entries.closed())
            .filter(|entry| window.contains(entry.from))
            .collect();
        closed.sort_unstable_by_key(|entry| entry.rank());

        let count = open.len() + closed.len();
        let needed = match kind {
            SeriesKind::Times => return count,
            // Of the open entries, only the newest can be the last.
            SeriesKind::Last => open.start.max(open.end.saturating_sub(1))..open.end,
            _ => open,
        };

        // Merge both lists, newest first. The order of the additions then does not depend on which entries
        // are closed, so later reversals do not change how a result is rounded.
        for entry in entries.range(needed).rev() {
            while let Some(newer) = closed.pop_if(|other| other.rank() > entry.rank()) {
                partial.add(newer);
            }
            partial.add(entry);
        }
        for entry in closed.into_iter().rev() {
            partial.add(entry);
        }
        count
    }
}

/// The value of a numeric aggregate; `None` if removals have made it inaccurate.
fn of_numbers(aggregate: Aggregate, moments: &Moments) -> Option<Scalar<'static>> {
    match aggregate {
        Aggregate::Count => Some(Scalar::I64(moments.count as i64)),
        Aggregate::Sum => moments.sum().map(Scalar::F64),
        _ if moments.count == 0.0 => Some(Scalar::Null),
        Aggregate::Mean => moments.sum().map(|sum| Scalar::F64(sum / moments.count)),
        Aggregate::Stddev if moments.count > 1.0 => moments.stddev().map(Scalar::F64),
        _ => Some(Scalar::Null),
    }
}

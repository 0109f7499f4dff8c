//! The features of a ledger at the time of a row.

use embergrid_base::row::{Scalar, rolling_file::Aggregate};

use super::{Ledger, entries::OPEN, moments::Moments, partial::Partial, tiles};
use crate::{
    expr::Source,
    rolling::{
        Features,
        layout::SeriesKind,
        plan::SeriesPlan,
        set::hash_of,
        timeline::{Timeline, Window},
    },
};

/// Appends the features of a series at the time `at`. Those that are unknown are left out. Returns whether
/// that is so of any because labels were folded or dropped; an erased value and an undecidable `unseen` are
/// missing as in any other window.
#[inline(never)]
pub(in crate::rolling) fn read<'a>(
    series: &SeriesPlan,
    timeline: &Timeline<'a>,
    at: i64,
    row: Option<&Source<'_>>,
    out: &mut Features<'a>,
) -> bool {
    let ledger = Ledger::unpack(timeline.bytes);
    let mut tiles = Vec::from_iter(tiles::unpack(ledger.tiles).take_while(|tile| tile.first <= at));
    if at < ledger.known_from || tiles.last().is_some_and(|tile| tile.last > at) {
        return true;
    }
    let mut has_gaps = false;
    let mut upto = at;
    let mut labels = 0;
    let mut partial = Partial::new(series.kind);
    for feature in &series.features {
        let after = at - feature.window_ms;
        labels += ledger.add_entries(Window { after, until: upto }, at, series.kind, &mut partial) as i64;
        upto = after;
        while let Some(tile) = tiles.pop_if(|tile| tile.last > after) {
            labels += tile.labels;
            partial.merge(tile.partial);
        }
        let known = match (feature.aggregate, &partial) {
            (None, _) => Some(Scalar::I64(labels)),
            (Some(aggregate), Partial::Numbers(moments)) => of_numbers(aggregate, moments),
            (Some(Aggregate::Unseen), Partial::Set(hashes)) => {
                row.and_then(|row| series.is_unseen(row, |sample| hashes.is_unseen(hash_of(sample))))
            }
            (_, Partial::Set(hashes)) => hashes.distinct().map(Scalar::I64),
            (_, Partial::Last(Some(edge))) if edge.sample.is_none() => None,
            (_, Partial::Last(edge)) => {
                feature.push_copy(edge.and_then(|edge| edge.sample), timeline.series.is_traced, out);
                continue;
            }
        };
        has_gaps |= known.is_none() && feature.aggregate != Some(Aggregate::Unseen);
        out.push_known(feature.column, known);
    }
    has_gaps
}

impl<'a> Ledger<'a> {
    /// Adds the entries that began in a window and are true at the time `at`, and returns their number. It
    /// takes the newest first, so later reversals do not change how a result is rounded.
    fn add_entries(&self, window: Window, at: i64, kind: SeriesKind, partial: &mut Partial<'a>) -> usize {
        let entries = self.entries;
        let upto = |time: i64| entries.partition_point(|entry| (entry.until, entry.from) <= (OPEN, time));
        let open = upto(window.after)..upto(window.until);
        // Only a late row finds labels that were taken back after its time.
        let unended = entries.range(entries.partition_point(|entry| entry.until <= at)..entries.closed());
        let mut closed =
            Vec::from_iter(unended.filter(|entry| entry.from > window.after && entry.from <= window.until));
        closed.sort_unstable_by_key(|entry| entry.rank());
        let count = open.len() + closed.len();
        let needed = match kind {
            SeriesKind::Times => return count,
            SeriesKind::Last => open.start.max(open.end.saturating_sub(1))..open.end,
            _ => open,
        };
        for entry in entries.range(needed).rev() {
            while let Some(newer) = closed.pop_if(|other| other.rank() > entry.rank()) {
                partial.add(newer);
            }
            partial.add(entry);
        }
        closed.into_iter().rev().for_each(|entry| partial.add(entry));
        count
    }
}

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

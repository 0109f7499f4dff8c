//! The features of a ledger at the time of a row.

use embergrid_base::row::{Scalar, rolling_file::Aggregate};

use super::{Ledger, entries::Entry, moments::Moments, partial::Partial, tiles};
use crate::{
    expr::Source,
    rolling::{
        Features,
        plan::{FeaturePlan, SeriesPlan},
        set::hash_of,
        timeline::Timeline,
    },
};

/// Appends the features of a series at the time `at`. Those that are unknown are left out.
#[inline(never)]
pub(in crate::rolling) fn read<'a>(
    series: &SeriesPlan,
    timeline: &Timeline<'a>,
    at: i64,
    row: Option<&Source<'_>>,
    out: &mut Features<'a>,
) {
    let ledger = Ledger::unpack(timeline.bytes);
    let mut tiles = Vec::from_iter(tiles::unpack(ledger.tiles).take_while(|tile| tile.first <= at));
    if at < ledger.known_from || tiles.last().is_some_and(|tile| tile.last > at) {
        return;
    }
    let (mut entries, mut labels, mut partial) = (ledger.true_at(at), 0, Partial::new(series.kind));
    for feature in &series.features {
        let after = at - feature.window_ms;
        while let Some(entry) = entries.pop_if(|entry| entry.from > after) {
            labels += 1;
            partial.add(entry);
        }
        while let Some(tile) = tiles.pop_if(|tile| tile.last > after) {
            labels += tile.labels;
            partial.merge(tile.partial);
        }
        let known = match (feature.aggregate, &partial) {
            (None, _) => Some(Scalar::I64(labels)),
            (Some(aggregate), Partial::Numbers(moments)) => of_numbers(feature, aggregate, moments),
            (Some(Aggregate::Unseen), Partial::Set(hashes)) => {
                row.and_then(|row| series.is_unseen(row, |sample| hashes.is_unseen(hash_of(sample))))
            }
            (_, Partial::Set(hashes)) => hashes.distinct().map(Scalar::I64),
            (_, Partial::First(Some(edge)) | Partial::Last(Some(edge))) if edge.sample.is_none() => None,
            (_, Partial::First(edge) | Partial::Last(edge)) => {
                feature.push_copy(edge.and_then(|edge| edge.sample), timeline.series.is_traced, out);
                continue;
            }
        };
        out.extend(known.map(|value| (feature.column, value)));
    }
}

impl<'a> Ledger<'a> {
    /// The entries whose intervals hold a time, oldest first. So later reversals do not change how a result is rounded.
    fn true_at(&self, at: i64) -> Vec<Entry<'a>> {
        let unended = self.entries.partition_point(|entry| entry.until <= at)..self.entries.len();
        let mut entries = Vec::with_capacity(unended.len());
        entries.extend(self.entries.range(unended).filter(|entry| entry.from <= at));
        entries.sort_unstable_by_key(|entry| entry.rank());
        entries
    }
}

fn of_numbers(feature: &FeaturePlan, aggregate: Aggregate, moments: &Moments) -> Option<Scalar<'static>> {
    match aggregate {
        Aggregate::Count => Some(Scalar::I64(moments.count as i64)),
        Aggregate::Sum => moments.sum().map(Scalar::F64),
        _ if moments.count == 0.0 => Some(Scalar::Null),
        Aggregate::Mean => moments.sum().map(|sum| Scalar::F64(sum / moments.count)),
        Aggregate::Min => moments.min().map(|min| feature.extreme(min)),
        Aggregate::Max => moments.max().map(|max| feature.extreme(max)),
        Aggregate::Stddev if moments.count > 1.0 => moments.stddev().map(Scalar::F64),
        _ => Some(Scalar::Null),
    }
}

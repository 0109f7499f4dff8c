//! Detectors for records that are valid, but no longer fit their source.

use crate::definition::SourceDefinition;
use embergrid_api::resource::{
    connection::ConnectionSpec,
    source::{SourceSpec, WriteMode},
    warning::{Warning, WarningKind},
};
use embergrid_base::row::{Kind, RowRef};
use embergrid_core::{
    catalog::Map,
    expr::{FieldPath, Part, RecordExpr},
    partition::RecordOp,
};

/// Warns of a key that has nothing to tell the events of one entity apart. MQTT messages that arrive together share their `@time`.
pub(crate) fn collapsing_key(source: &SourceDefinition) -> Option<String> {
    let (spec, map) = (&source.entry.spec, &source.map.map);
    let entity = map.shape().affinity().filter(|_| map.rolling.is_some() && spec.write == WriteMode::Put)?;
    let key = map.key_name.as_deref()?;
    let text = spec.columns.get(key)?;
    let is_mqtt = matches!(*source.connection, ConnectionSpec::Mqtt(_));
    let is_shared = |field: &FieldPath| field.part == Part::Topic || (is_mqtt && field.part == Part::Time);
    let is_entity = text == spec.columns.get(entity).map_or(entity, String::as_str);
    (is_entity || RecordExpr::parse(text).ok()?.fields().iter().all(is_shared)).then(|| format!(
            "with `{key} = {text:?}`, the events of one `{entity}` can have the same key, and then overwrite one row and count as \
             one event: add a field that tells them apart, as in `concat({text}, '/', FIELD)`, or use `@id`"
))
}

/// Warns of each timestamp column that would store a local time as if it were UTC.
pub(crate) fn local_times(source: &SourceDefinition) -> impl Iterator<Item = String> {
    let columns = source.map.map.schema().into_iter().flat_map(|schema| schema.columns());
    columns.filter(|column| column.kind == Kind::Timestamp).filter_map(|column| {
let expr = RecordExpr::parse(source.entry.spec.columns.get(&column.name)?).ok()?;
expr.gives_local_time().then(|| format!(
"`columns.{}` shifts an instant to local time, which is then stored as UTC: leave out AT TIME ZONE", column.name))
})
}

/// An exponentially weighted share of hits among records, computed from two counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentShare {
    counted_hits: u64,
    counted_records: u64,
    hits: f64,
    records: f64,
}

impl RecentShare {
    /// The number of later records that halve the weight of a record.
    const HALF_LIFE: f64 = 500.0;
    /// Fewer hits may be chance.
    const MIN_HITS: f64 = 4.5;

    /// A share that leaves out these counts.
    pub(crate) fn after(hits: u64, records: u64) -> Self {
        RecentShare { counted_hits: hits, counted_records: records, ..RecentShare::default() }
    }

    /// Takes the present values of the counters.
    pub(crate) fn follow(&mut self, hits: u64, records: u64) {
        let new_records = (records - self.counted_records) as f64;
        let weight = (-new_records / Self::HALF_LIFE).exp2();
        self.hits = self.hits * weight + (hits - self.counted_hits) as f64;
        self.records = self.records * weight + new_records;
        (self.counted_hits, self.counted_records) = (hits, records);
    }

    pub(crate) fn exceeds(&self, share: f64) -> bool {
        self.hits >= Self::MIN_HITS && self.hits > share * self.records
    }
}

/// Finds the columns that used to get values from a source, and whose fields are now absent or null.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoppedFields(Vec<WatchedColumn>);

#[derive(Clone, Debug)]
struct WatchedColumn {
    index: usize,
    /// Its name, with its entry in `columns`.
    shown: String,
    gaps: Gaps,
}

impl StoppedFields {
    /// Chooses the columns to watch, unless an earlier attempt of the task has. The newest rows of a put have no labels yet.
    pub(crate) fn watch(&mut self, map: &Map, spec: &SourceSpec) {
        let Some(schema) = map.schema().filter(|_| self.0.is_empty()) else { return };
        for (index, column) in schema.columns()[..schema.data_columns()].iter().enumerate() {
            let name = &column.name;
            if spec.write == WriteMode::Update
                || (column.nullable && map.enrichment.label_of(schema, name).is_none())
            {
                let from =
                    spec.columns.get(name).map(|field| format!(" (from `{field}`)")).unwrap_or_default();
                self.0.push(WatchedColumn { index, shown: format!("`{name}`{from}"), gaps: Gaps::default() });
            }
        }
    }

    /// Notes the values of a record. A replacement is left out, because it need not repeat them.
    pub(crate) fn note(&mut self, map: &Map, op: &RecordOp) {
        let Some(schema) = map.schema().filter(|_| !self.0.is_empty()) else { return };
        let (values, patch) = match op {
            RecordOp::Put(row) => (&row[..], None),
            RecordOp::Update(patch) => (&patch.values[..], Some(patch)),
            _ => return,
        };
        let Ok(row) = RowRef::trusted(schema, values) else { return };
        for WatchedColumn { index, gaps, .. } in &mut self.0 {
            gaps.note(!row.is_null(*index) && patch.is_none_or(|patch| patch.assigns(schema, *index)));
        }
    }

    pub(crate) fn warning(&self) -> Option<Warning> {
        let stopped = self.0.iter().filter(|column| column.gaps.has_stopped());
        let columns = Vec::from_iter(stopped.map(|column| column.shown.as_str())).join(", ");
        let text = format!(
            "records used to have {columns}, but in the latest ones it is absent or null: if a field was \
             renamed, give its new name in `columns`"
        );
        (!columns.is_empty()).then(|| Warning::new(WarningKind::FieldStopped, text))
    }
}

/// The runs of records without a value for one column.
#[derive(Clone, Copy, Debug, Default)]
struct Gaps {
    values: u64,
    /// The records from the first value to the last.
    span: u64,
    longest: u64,
    /// The records since the last value.
    open: u64,
}

impl Gaps {
    /// Fewer values say too little about their frequency.
    const MIN_VALUES: u64 = 20;
    const MIN_GAP: u64 = 200;
    /// Values that come at random leave a gap of so many mean distances with a probability of e^-50.
    const MEAN_DISTANCES: u64 = 50;

    fn note(&mut self, has_value: bool) {
        if has_value {
            let gap = std::mem::take(&mut self.open);
            (self.values, self.span, self.longest) =
                (self.values + 1, self.span + gap + 1, self.longest.max(gap));
        } else if self.values > 0 {
            self.open += 1;
        }
    }

    /// Whether the open gap is too long for a sparse field, and for one that comes in bursts.
    fn has_stopped(&self) -> bool {
        self.values >= Self::MIN_VALUES
            && self.open
                >= Self::MIN_GAP.max(Self::MEAN_DISTANCES * self.span / self.values).max(2 * self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the records after which a field counts as stopped.
    fn alarms(records: u64, mut has_value: impl FnMut(u64) -> bool) -> Vec<u64> {
        let mut gaps = Gaps::default();
        Vec::from_iter((0..records).filter(|at| {
            gaps.note(has_value(*at));
            gaps.has_stopped()
        }))
    }

    #[test]
    fn a_field_has_stopped_until_it_returns() {
        assert_eq!(alarms(500, |at| !(100..302).contains(&at)), [299, 300, 301]);
    }

    #[test]
    fn a_sparse_field_has_stopped_only_after_its_last_value() {
        for one_in in [2, 30, 1000] {
            let mut random = fastrand::Rng::with_seed(1);
            let alarms = alarms(300_000, |at| at < 200_000 && random.u32(..one_in) == 0);
            assert!(alarms[0] > 200_000, "one in {one_in}");
        }
    }

    #[test]
    fn only_the_first_pause_between_bursts_is_an_alarm() {
        assert_eq!(alarms(20_000, |at| at % 2000 < 500).last(), Some(&1999));
    }

    #[test]
    fn a_share_forgets_old_records() {
        let mut share = RecentShare::default();
        for (hits, records, is_most) in [(3, 3, false), (10_000, 10_000, true), (10_000, 12_000, false)] {
            share.follow(hits, records);
            assert_eq!(share.exceeds(0.5), is_most);
        }
    }
}

//! Detects sources that work, but probably do not do what their user intends.
//!
//! The functions inspect a source's definition when it is applied, and return text for the user.
//! [`RecentShare`] serves a running source, whose status warns when too many of its recent records show a
//! symptom.

use embergrid_api::resource::{connection::ConnectionSpec, source::WriteMode};
use embergrid_base::row::Kind;
use embergrid_catalog::DeleteEffect;
use embergrid_definitions::expr::{FieldPath, Part, RecordExpr};

use crate::definition::SourceDefinition;

/// Warns of a key that cannot tell the events of one entity (such as a card) apart, so that only the first of
/// them would be stored.
pub(crate) fn collapsing_key(source: &SourceDefinition) -> Option<String> {
    let spec = &source.entry.spec;
    let map = &source.map.map;
    if map.rolling.is_none() || spec.write != WriteMode::Put {
        return None;
    }
    let entity = map.shape().affinity()?;
    let key = map.key_name.as_deref()?;
    let text = spec.columns.get(key)?;

    // The key collapses if it is the entity itself, or reads only fields that events may share. MQTT messages
    // that arrive together share their `@time`.
    let is_mqtt = matches!(*source.connection, ConnectionSpec::Mqtt(_));
    let is_shared = |field: &FieldPath| field.part == Part::Topic || (is_mqtt && field.part == Part::Time);
    let is_entity = text == spec.columns.get(entity).map_or(entity, String::as_str);
    let collapses = is_entity || RecordExpr::parse(text).ok()?.fields().iter().all(is_shared);
    if !collapses {
        return None;
    }

    Some(format!(
        "with `{key} = {text:?}`, the events of one `{entity}` can have the same key, and then only the \
         first is stored and counted: add a field that tells them apart, as in `concat({text}, '/', FIELD)`, \
         or use `@id`"
    ))
}

/// Warns of a `where` over change events, such as Debezium's. The filter needs the old row of each update,
/// and the upstream database cannot be asked whether it sends that.
pub(crate) fn filtered_changes(source: &SourceDefinition) -> Option<String> {
    const WARNING: &str = "an update that makes a row pass `where` is an event only if it has the old row, \
         and is skipped without `before`. Send unflattened events, in PostgreSQL with \
         `REPLICA IDENTITY FULL`";

    let spec = &source.entry.spec;
    let writes_events = source.map.map.is_event_map() && spec.write == WriteMode::Put;
    let filters_changes = spec.envelope.is_some() && spec.filter.is_some();
    if writes_events && filters_changes { Some(WARNING.to_owned()) } else { None }
}

/// Says what the deletes of a source do, unless they remove their rows. They may instead set or take back a
/// *label*, a column whose value becomes known after its row was written.
pub(crate) fn effect_of_deletes(source: &SourceDefinition) -> Option<String> {
    let spec = &source.entry.spec;
    if !spec.has_deletes() {
        return None;
    }

    let text = match DeleteEffect::of(spec, &source.map.map) {
        DeleteEffect::RemovesRow => return None,
        DeleteEffect::SetsLabel => {
            "a delete sets its `delete_label`, and the event stays; truncations are ignored"
        }
        DeleteEffect::TakesLabelsBack => {
            "a delete takes back the labels that it sets; truncations are ignored"
        }
        DeleteEffect::Ignored if spec.write == WriteMode::Update => {
            "deletes are ignored, since it only updates rows"
        }
        DeleteEffect::Ignored => {
            "deletes are ignored, and so are truncations, since a source never removes an event: \
             `delete_label` maps a delete to a label"
        }
    };
    Some(text.to_owned())
}

/// Warns of each timestamp column that would store a local time as if it were UTC.
pub(crate) fn local_times(source: &SourceDefinition) -> impl Iterator<Item = String> {
    let columns = source.map.map.schema().into_iter().flat_map(|schema| schema.columns());
    columns.filter(|column| column.kind == Kind::Timestamp).filter_map(|column| {
        let expr = RecordExpr::parse(source.entry.spec.columns.get(&column.name)?).ok()?;
        if !expr.gives_local_time() {
            return None;
        }
        Some(format!(
            "`columns.{}` shifts an instant to local time, which is then stored as UTC: leave out \
             AT TIME ZONE",
            column.name
        ))
    })
}

/// The share of recent records that are *hits*, such as late events. It is an exponentially weighted average,
/// computed from two counters that only rise.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentShare {
    /// The values of the two counters at the last update.
    counted_hits: u64,
    counted_records: u64,
    /// The weighted sums, in which older records count less.
    hits: f64,
    records: f64,
}

impl RecentShare {
    /// The number of later records that halve the weight of a record.
    const HALF_LIFE: f64 = 500.0;
    /// Minimum weighted number of hits for a share to count. Fewer may be chance. Five recent hits reach it,
    /// although they have decayed a little.
    const MIN_HITS: f64 = 4.5;

    /// Starts a share at these values of the counters, so that it ignores everything counted so far.
    pub(crate) fn after(hits: u64, records: u64) -> Self {
        RecentShare { counted_hits: hits, counted_records: records, ..RecentShare::default() }
    }

    /// Updates the share from the current values of the counters.
    pub(crate) fn follow(&mut self, hits: u64, records: u64) {
        let new_records = (records - self.counted_records) as f64;
        let weight = (-new_records / Self::HALF_LIFE).exp2();
        self.hits = self.hits * weight + (hits - self.counted_hits) as f64;
        self.records = self.records * weight + new_records;

        self.counted_hits = hits;
        self.counted_records = records;
    }

    pub(crate) fn exceeds(&self, share: f64) -> bool {
        self.hits >= Self::MIN_HITS && self.hits > share * self.records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_over_changes_asks_for_old_rows() {
        const MAP: &str = "key = { name = 'id', type = 'i64', affinity = 'card' }
            columns = [{ name = 'card', type = 'str' }, { name = 'at', type = 'timestamp' }]
            rolling = { entity = 'card', time = 'at', features = [{ name = 'n', agg = 'count', over = ['1h'] }] }";
        let warns = |source| filtered_changes(&SourceDefinition::from_toml(MAP, source)).is_some();
        let sources = ["where = 'ok'", "envelope = 'debezium'", "where = 'ok'\nenvelope = 'debezium'"];
        assert_eq!(sources.map(warns), [false, false, true]);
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

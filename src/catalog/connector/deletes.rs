//! Decides what a source connector, which reads an external system into a map, does when a record is deleted
//! upstream (protocol rule 97).
//!
//! A *state map* mirrors its upstream, so the row is removed. An *event map* records what has happened, and a
//! source never removes an event from it. There, a delete can at most change labels: the columns whose values
//! become known after the event, such as a chargeback.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::resource::source::{SourceSpec, Tombstones, WriteMode};

use crate::map::Map;

/// The effect of a source's deletes and tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteEffect {
    /// The row is removed, because a state map mirrors its upstream.
    RemovesRow,
    /// The event stays, and the source's `delete_label` turns true.
    SetsLabel,
    /// The labels that the source sets are taken back, as when a chargeback was entered by mistake.
    TakesLabelsBack,
    /// The delete is only counted.
    Ignored,
}

impl DeleteEffect {
    /// The effect for a source of this map.
    pub fn of(spec: &SourceSpec, map: &Map) -> Self {
        // `set` lists the columns that an update may write. Without it, that is all of them.
        let is_set = |label: &String| spec.set.as_ref().is_none_or(|set| set.contains(label));
        let asks_for_removals = spec.tombstones == Tombstones::Remove && !spec.follows_table();

        match spec.write {
            WriteMode::Put if !map.is_event_map() => DeleteEffect::RemovesRow,
            WriteMode::Put if spec.delete_label.is_some() => DeleteEffect::SetsLabel,
            WriteMode::Update if asks_for_removals && !map.is_event_map() => DeleteEffect::RemovesRow,
            WriteMode::Update if spec.has_deletes() && map.enrichment.labels.iter().any(is_set) => {
                DeleteEffect::TakesLabelsBack
            }
            WriteMode::Put | WriteMode::Update => DeleteEffect::Ignored,
        }
    }
}

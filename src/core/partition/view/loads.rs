//! The properties of a map that matter to the sender of rows: before a bulk load, and when it reads the reply
//! to a write.
//!
//! Most of them concern the map's *context*, the values that a write reads from other partitions. Each
//! *section* of the context is either a *lookup* of a row in another map, or the *windows* of another entity,
//! such as a payment's merchant. *History* is a load of old rows, which get their context later, from a job
//! that replays their events.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{sync::Arc, time::Duration};

use embergrid_base::{
    load::{LoadTarget, admissible_row},
    row::{
        LABELS_ADMITTED, RowRef,
        enrichment::{ContextStatus, LABEL_WITHOUT_ROW},
    },
};
use embergrid_definitions::{
    enrich::{Section, SectionKind},
    expr::{RowInput, StepBudget},
};
use embergrid_types::{Class, Error, Key, WindowKey};

use super::{MapView, View};
use crate::{partition::request::Outcome, store::Record};

impl MapView {
    /// Whether writes read windows of other entities, or other maps.
    pub fn has_context(&self) -> bool {
        self.map.enrichment.active().next().is_some()
    }

    /// The columns that a row of history may bring although the grid normally fills them, because a replay
    /// cannot.
    ///
    /// These are the columns of lookups whose values change over time, and the times at which the row and its
    /// labels became known.
    pub fn history_columns(&self) -> Vec<usize> {
        let is_changing = |section: &&Section| match &section.kind {
            SectionKind::Windows(_) => false,
            SectionKind::Lookup(lookup) => !lookup.is_static,
            SectionKind::WindowsLookup(lookup) => !lookup.has_event_time,
        };
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        let mut columns: Vec<usize> = sections.filter(is_changing).flat_map(Section::columns).collect();

        if let Some(plan) = &self.rolling {
            columns.push(plan.admitted);
            if let Some(column) = plan.schema.column(LABELS_ADMITTED) {
                columns.push(column);
            }
        }
        columns
    }

    /// The columns of the times at which context windows count a row.
    pub fn window_times(&self) -> Vec<usize> {
        let mut columns = Vec::new();
        for (_, windows) in self.enricher.iter().flat_map(|enricher| enricher.windows()) {
            match windows.on {
                // Windows over a label count a row at the times when that label changes.
                Some(label) => columns.extend([label.time, label.changes]),
                None => columns.push(windows.plan.time),
            }
        }
        columns
    }

    /// The sections in which the rows of a batch count in their order: those with windows over rows, and not
    /// over labels.
    ///
    /// The sender of a batch ranks the rows that share a window state of such a section (the same merchant,
    /// for example), so that each counts exactly those before it (protocol rule 93).
    pub fn ordered_sections(&self) -> impl Iterator<Item = &Section> {
        self.enricher.iter().flat_map(|enricher| enricher.active()).filter(|section| section.counts_rows())
    }

    /// Tells a client where to find the entities of the [ordered sections](Self::ordered_sections) in a row,
    /// both those that the row reads and those that it counts for.
    ///
    /// Each item has the number of the section, and the column of the entity. The column is `None` if the
    /// entity is another expression, which only a node can evaluate.
    pub fn window_columns(&self) -> Vec<(u8, Option<usize>)> {
        let mut columns = Vec::new();
        for section in self.ordered_sections() {
            columns.extend(section.plain_columns().map(|column| (section.number, column)));
        }

        // Usually a row reads the same entity that it counts for.
        columns.dedup();
        columns
    }

    /// The window states of the [ordered sections](Self::ordered_sections) that a packed row reads or counts
    /// in. There may be duplicates. An entity that is null, or whose expression fails, is left out.
    pub fn window_keys(&self, key: &Key, row: &[u8]) -> Vec<WindowKey> {
        if self.ordered_sections().next().is_none() {
            return Vec::new();
        }

        // A malformed row is rejected before it reaches its partition. It must get no rank, or the later rows
        // of its batch would wait for it.
        let Some(schema) = self.map.schema() else { return Vec::new() };
        let Some(row) = admissible_row(schema, self.map.key_kind, key, row) else { return Vec::new() };
        let steps = StepBudget::for_row();
        let row = RowInput::row(row, key.payload(), &steps);

        let mut windows = Vec::new();
        for section in self.ordered_sections() {
            if let Ok(Some(read)) = section.key(&row) {
                windows.push(WindowKey::of(section.number, &read));
            }
            if section.is_read_by_another_key()
                && let Ok(Some(counted)) = section.entity(&row)
            {
                windows.push(WindowKey::of(section.number, &counted));
            }
        }
        windows
    }

    /// The map as the target of a load.
    pub fn load_target(&self) -> LoadTarget<'_> {
        let events = match (&self.rolling, &self.map.rolling) {
            (Some(plan), Some(rolling)) => {
                Some((plan.time, Duration::from_millis(rolling.lateness_ms.unsigned_abs())))
            }
            _ => None,
        };
        LoadTarget {
            schema: self.map.schema(),
            events,
            labels: &self.map.enrichment.labels,
            has_context: self.has_context(),
            history_columns: self.history_columns(),
            window_times: self.window_times(),
        }
    }

    /// The view (the compiled definition of the map) by which to encode the reply to a write that was
    /// validated against this one.
    ///
    /// The partition may have switched to a later version of the catalog before it executed the write. The
    /// reply can then have a schema, a score or a decision that this view does not know. In that case this
    /// returns the map's view in `newest`, and otherwise `self`.
    pub fn for_reply<'a>(self: &'a Arc<Self>, newest: &'a View, outcome: &Outcome) -> &'a Arc<Self> {
        if outcome.record.is_none() && outcome.old.is_none() {
            return self;
        }
        let Some(newer) = newest.maps.get(&self.map.id).filter(|newer| !Arc::ptr_eq(self, newer)) else {
            return self;
        };

        let can_read = |record: &Record| {
            self.map.schema().is_none_or(|schema| RowRef::trusted(schema, record.value()).is_ok())
        };
        let can_describe = |record: &Record| {
            can_read(record)
                && record.lineage().all(|entry| self.owner(entry.binding).is_some())
                && newer.decisions(record).all(|value| self.decisions(record).any(|known| known == value))
        };
        let is_sufficient =
            outcome.record.as_ref().is_none_or(can_describe) && outcome.old.as_ref().is_none_or(can_read);
        if is_sufficient { self } else { newer }
    }

    /// Whether the row of a write lacks a section of its context, because a read was missed.
    pub fn missed_read(&self, outcome: &Outcome) -> bool {
        let Some(enricher) = &self.enricher else { return false };
        let Some(record) = &outcome.record else { return false };
        let row = RowRef::trusted(&enricher.schema, record.value());
        row.is_ok_and(|row| matches!(enricher.status(row), Some(ContextStatus::Missed(_))))
    }

    /// Adds a hint to the error of an update that has found no row, if the map has labels: the update may be
    /// a label, such as `is_fraud`, that has arrived before its row.
    pub fn explain_missing_row(&self, error: Error) -> Error {
        if error.class != Class::NotFound || self.map.enrichment.labels.is_empty() {
            return error;
        }
        error.hint(LABEL_WITHOUT_ROW)
    }

    /// The decisions that a row has: each outcome and each rule, as the name of its column and its text.
    pub fn decisions<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.deciders.iter().flat_map(|decider| decider.columns()).filter_map(|column| {
            let schema = self.map.schema()?;
            let text = RowRef::trusted(schema, record.value()).ok()?.value(column).as_str()?;
            Some((schema.columns()[column].name.as_str(), text))
        })
    }
}

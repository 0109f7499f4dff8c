//! The properties of a map that loads and the replies to writes depend on.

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
    expr::{Source, StepBudget},
};
use embergrid_types::{Class, Error, Key, WindowKey};

use super::{MapView, View};
use crate::{partition::request::Outcome, store::Record};

impl MapView {
    /// Whether writes read windows of other entities, or other maps.
    pub fn has_context(&self) -> bool {
        self.map.enrichment.active().next().is_some()
    }

    /// The columns of lookups that are not static, and those of admission times. A replay cannot fill them,
    /// so a row of history may bring them.
    pub fn history_columns(&self) -> Vec<usize> {
        let is_changing =
            |section: &&Section| matches!(&section.kind, SectionKind::Lookup(lookup) if !lookup.is_static);
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        let mut columns: Vec<usize> = sections.filter(is_changing).flat_map(Section::columns).collect();

        if let Some(plan) = &self.rolling {
            columns.push(plan.admitted);
            columns.extend(plan.schema.column(LABELS_ADMITTED));
        }
        columns
    }

    /// The columns of the times at which context windows count a row.
    pub fn window_times(&self) -> Vec<usize> {
        let sections = self.enricher.iter().flat_map(|enricher| enricher.windows());
        let times = sections.flat_map(|(_, windows)| match windows.on {
            Some(label) => vec![label.time, label.changes],
            None => vec![windows.plan.time],
        });
        times.collect()
    }

    /// The sections in which the rows of a batch count in their order (protocol rule 93).
    pub fn ordered_sections(&self) -> impl Iterator<Item = &Section> {
        self.enricher.iter().flat_map(|enricher| enricher.active()).filter(|section| section.counts_rows())
    }

    /// The entities whose windows a new row reads or counts in: the number of the section, and the column
    /// unless it is another expression.
    pub fn window_columns(&self) -> Vec<(u8, Option<usize>)> {
        let of = |section: &Section| section.plain_columns().map(|column| (section.number, column));
        let mut columns = Vec::from_iter(self.ordered_sections().flat_map(of));
        columns.dedup();
        columns
    }

    /// The window states of those entities for a packed row, with repeats. It leaves out those on which the
    /// row's write will fail.
    pub fn window_keys(&self, key: &Key, row: &[u8]) -> Vec<WindowKey> {
        let schema = self.ordered_sections().next().and(self.map.schema());
        let Some(row) = schema.and_then(|schema| admissible_row(schema, self.map.key_kind, key, row)) else {
            return Vec::new();
        };
        let steps = StepBudget::for_row();
        let row = Source::row(row, key.payload(), &steps);
        let of = |section: &Section| {
            [
                section.key(&row),
                if section.is_read_by_another_key() { section.entity(&row) } else { Ok(None) },
            ]
            .map(|entity| Some(WindowKey::of(section.number, &entity.ok()??)))
        };
        self.ordered_sections().flat_map(of).flatten().collect()
    }

    /// The map as the target of a load.
    pub fn load_target(&self) -> LoadTarget<'_> {
        let lateness = self
            .map
            .rolling
            .as_ref()
            .map(|rolling| Duration::from_millis(rolling.lateness_ms.unsigned_abs()));
        LoadTarget {
            schema: self.map.schema(),
            events: self.rolling.as_ref().map(|plan| plan.time).zip(lateness),
            labels: &self.map.enrichment.labels,
            has_context: self.has_context(),
            history_columns: self.history_columns(),
            window_times: self.window_times(),
        }
    }

    /// The view that describes the reply to a write that was validated against this one. That is the map in
    /// `newest` if the write has overlapped a cut-over, and its reply has a schema, a score or a decision
    /// that this view lacks.
    pub fn for_reply<'a>(self: &'a Arc<Self>, newest: &'a View, outcome: &Outcome) -> &'a Arc<Self> {
        if outcome.record.is_none() && outcome.old.is_none() {
            return self;
        }
        let Some(newer) = newest.maps.get(&self.map.id).filter(|newer| !Arc::ptr_eq(self, newer)) else {
            return self;
        };
        let reads = |row: &Record| {
            self.map.schema().is_none_or(|schema| RowRef::trusted(schema, row.value()).is_ok())
        };
        let describes = |record: &Record| {
            reads(record)
                && record.lineage().all(|from| self.owner(from.binding).is_some())
                && newer.decisions(record).all(|value| self.decisions(record).any(|known| known == value))
        };
        if outcome.record.iter().all(describes) && outcome.old.iter().all(reads) { self } else { newer }
    }

    /// Whether the row of a write lacks a section of its context, because a read was missed.
    pub fn missed_read(&self, outcome: &Outcome) -> bool {
        let (Some(enricher), Some(record)) = (&self.enricher, &outcome.record) else { return false };
        let row = RowRef::trusted(&enricher.schema, record.value());
        row.is_ok_and(|row| matches!(enricher.status(row), Some(ContextStatus::Missed(_))))
    }

    /// Adds a hint to the error of an update that has found no row, if the update may have been a label.
    pub fn explain_missing_row(&self, error: Error) -> Error {
        if error.class != Class::NotFound || self.map.enrichment.labels.is_empty() {
            return error;
        }
        error.hint(LABEL_WITHOUT_ROW)
    }

    /// The outcomes and rules that a row has, by the names of their columns.
    pub fn decisions<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.deciders.iter().flat_map(|decider| decider.columns()).filter_map(|column| {
            let schema = self.map.schema()?;
            let text = RowRef::trusted(schema, record.value()).ok()?.value(column).as_str()?;
            Some((schema.columns()[column].name.as_str(), text))
        })
    }
}

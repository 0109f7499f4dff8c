//! Reads of the windows of another entity, outside of any write.

use embergrid_base::{
    row::{Builder, Scalar, Writer, check_entity},
    types::{Error, Result, Timestamp, shown_name},
};

use super::events::no_features;
use crate::{
    enrich::Section,
    partition::{
        MapView, Outcome, Request,
        primary::{entities::committed, log_writer::LogWriter},
        replica::histories::{entity_of, history_in},
    },
    rolling::Plan,
    store::{Parts, Record},
};

impl MapView {
    /// The names of the entities of its context windows, each once.
    pub fn entities(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for (section, _) in self.enricher.iter().flat_map(|enricher| enricher.windows()) {
            if !names.contains(&section.name.as_str()) {
                names.push(section.name.as_str());
            }
        }
        names
    }

    /// The names of the features of one of its [entities](Self::entities) or, without one, of its rolling features. They are in
    /// the order of the schema.
    pub fn feature_names(&self, entity: Option<&str>) -> Vec<&str> {
        let columns: Vec<usize> = match entity {
            Some(entity) => self.sections_of(entity).into_iter().flat_map(Section::columns).collect(),
            None => self.rolling.iter().flat_map(|plan| plan.columns()).collect(),
        };
        let all = self.map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
        all.filter(|(at, _)| columns.contains(at)).map(|(_, column)| column.name.as_str()).collect()
    }

    /// The sections of windows over an entity.
    fn sections_of(&self, entity: &str) -> Vec<&Section> {
        let sections = self.enricher.iter().flat_map(|enricher| enricher.windows());
        sections.map(|(section, _)| section).filter(|section| section.name == entity).collect()
    }

    /// Refuses a read of features that names no entity of this map.
    pub(crate) fn check_feature_entity(&self, entity: Option<&str>) -> Result<()> {
        let known = self.entities();
        let message = match entity {
            Some(entity) if !known.contains(&entity) => {
                format!(
                    "the map `{}` has no context windows of the entity `{}`",
                    self.map.name,
                    shown_name(entity)
                )
            }
            None if !known.is_empty() && self.feature_names(None).is_empty() => {
                format!("the map `{}` has only context windows", self.map.name)
            }
            _ => return Ok(()),
        };
        Err(Error::invalid(message).hint(match known.as_slice() {
            [] => "it has none at all: name no entity to read its rolling features".to_owned(),
            known => format!("name one of its entities: `{}`", known.join("`, `")),
        }))
    }
}

impl LogWriter<'_> {
    /// The features of all sections of windows over `entity`, for the value that is the affinity of the request's key. The row
    /// has nothing else but their time. Features that await their backfill are null.
    pub(crate) fn read_entity(
        &self,
        view: &MapView,
        request: &Request,
        entity: &str,
        at: Option<Timestamp>,
    ) -> Result<Outcome> {
        let (Some(plan), Some(enricher)) = (&view.rolling, &view.enricher) else {
            return Err(no_features(view));
        };
        let (key, now) = (entity_of(&request.key)?, self.partition_time());
        let mut records = Vec::new();
        for section in view.sections_of(entity) {
            let (Some(windows), Some(kind)) = (section.windows(), section.key_kind()) else { continue };
            check_entity(entity, kind, request.key.affinity().unwrap_or_default())?;
            records.push((section, committed(&self.state.store, windows.id, key.packed())));
        }
        let present = records.iter().map(|(_, record)| Plan::present(history_in(record.as_ref()), now)).max();
        let time = at.map_or(Ok(present.unwrap_or(now)), |at| plan.event_time(at, now))?;
        let mut row = Builder::of(&enricher.schema, Writer::Grid);
        row.set(plan.time, Scalar::Timestamp(time))?;
        for (section, record) in &records {
            let features =
                section.read(record.as_ref().map(Record::value), time, enricher.progress.filled, None);
            for (column, value) in features.unwrap_or_default() {
                row.set(column, value)?;
            }
        }
        let record = Record::new(&Parts::of(request.key.packed(), &row.finish_partial()?));
        Ok(Outcome { record: Some(record), ..Outcome::default() })
    }
}

//! The entities of a map, and the names of their features, for the calls that read or describe features.
//!
//! An entity is the subject of events, such as a card. The *rolling features* of a map aggregate the events
//! of its own entity. Its *context windows* aggregate the same events by other entities, such as the
//! merchant. Each *section* of such windows is named by its entity, and several sections may have the same
//! one.

use std::sync::Arc;

use embergrid_base::row::{Kind, WindowsName};
use embergrid_definitions::enrich::Section;
use embergrid_types::{Error, Result, shown_name};

use super::MapView;
use crate::query::EntityWindows;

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

    /// The type of the entity `name`. That is the type of the expression in a section of this name, even a
    /// retired one, or else of the column of this name. It is text if there is neither.
    pub fn entity_type(&self, name: &str) -> Kind {
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        let mut windows = sections.filter(|section| section.name == name && section.windows().is_some());
        if let Some(kind) = windows.find_map(Section::key_kind) {
            return kind;
        }

        match self.map.schema().and_then(|schema| schema.named(name)) {
            Some(column) => column.kind,
            None => Kind::Str,
        }
    }

    /// The names of the features of one of its [entities](Self::entities) or, without one, of its rolling
    /// features. They are in the order of the schema.
    pub fn feature_names(&self, entity: Option<&str>) -> Vec<&str> {
        let features: Vec<usize> = match entity {
            Some(entity) => self.sections_of(entity).into_iter().flat_map(Section::columns).collect(),
            None => self.rolling.iter().flat_map(|plan| plan.columns()).collect(),
        };

        let columns = self.map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
        columns
            .filter(|(index, column)| features.contains(index) && !column.is_internal())
            .map(|(_, column)| column.name.as_str())
            .collect()
    }

    /// The windows of one entity, as queries read them. They are compiled once for all queries.
    ///
    /// # Errors
    /// `invalid` if the map has no windows of that entity.
    pub fn entity_windows(&self, entity: &str) -> Result<Arc<EntityWindows>> {
        let compile = |entity: &str| {
            let name = WindowsName { map: self.map.name.clone(), entity: entity.to_owned() };
            EntityWindows::compile(&self.map, &name).map(Arc::new)
        };
        let all = self.entity_windows.get_or_init(|| {
            self.map
                .shape()
                .readable_entities()
                .into_iter()
                .filter_map(|entity| compile(entity).ok())
                .collect()
        });

        match all.iter().find(|windows| windows.name.entity == entity) {
            Some(windows) => Ok(windows.clone()),
            // This fails, and says which windows there are.
            None => compile(entity),
        }
    }

    /// The sections of windows over an entity.
    pub(crate) fn sections_of(&self, entity: &str) -> Vec<&Section> {
        let sections = self.enricher.iter().flat_map(|enricher| enricher.windows());
        sections.map(|(section, _)| section).filter(|section| section.name == entity).collect()
    }

    /// Rejects a read of features that names an unknown entity, or that names none although the map has only
    /// context windows.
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

        let hint = if known.is_empty() {
            "it has none at all: name no entity to read its rolling features".to_owned()
        } else {
            format!("name one of its entities: `{}`", known.join("`, `"))
        };
        Err(Error::invalid(message).hint(hint))
    }
}

/// The error for a read of features that a map does not have.
pub(crate) fn no_features(view: &MapView) -> Error {
    Error::invalid(format!("the map `{}` has no rolling features", view.map.name))
        .hint("declare them under [rolling] in its schema")
}

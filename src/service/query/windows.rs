//! Pins the windows that a statement joins or looks up, so that all its nodes and pages read the same
//! features, even if their map is altered meanwhile.

use std::sync::Arc;

use embergrid_base::row::WindowsName;
use embergrid_core::{partition::View, query::EntityWindows};
use embergrid_definitions::enrich::NamedFeature;
use embergrid_types::{Error, MapId, Result, SchemaId};
use serde::{Deserialize, Serialize};

/// The features that a statement reads of one entity, as the node that was asked has resolved them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PinnedWindows {
    map: MapId,
    /// The name of the map, for errors.
    map_name: String,
    entity: String,
    /// The name of each feature, with the schema that added it. A feature that is redefined gets a later one.
    features: Vec<(String, SchemaId)>,
}

impl PinnedWindows {
    /// Pins all features of `windows`.
    pub(super) fn new(windows: &EntityWindows) -> Self {
        let WindowsName { map, entity } = windows.name.clone();
        let features = windows.features().map(|feature| identity(windows, feature)).collect();
        PinnedWindows { map: windows.map.id, map_name: map, entity, features }
    }

    /// Finds the windows in a node's view, with exactly the pinned features.
    ///
    /// # Errors
    /// `conflict` if one of them has been removed or redefined.
    pub(super) fn find(&self, view: &View) -> Result<EntityWindows> {
        view.check_not_restoring(self.map)?;
        if let Some(map) = view.maps.get(&self.map)
            && let Ok(all) = map.entity_windows(&self.entity)
        {
            let pinned = all.only(|feature| self.features.contains(&identity(&all, feature)));
            if pinned.features().count() == self.features.len() {
                return Ok(pinned);
            }
        }

        Err(Error::conflict(format!(
            "a feature of `{}.{}` was removed or redefined while the query ran",
            self.map_name, self.entity
        ))
        .hint("run the query again"))
    }
}

fn identity(windows: &EntityWindows, feature: &NamedFeature) -> (String, SchemaId) {
    let column = windows.map.schema().and_then(|schema| schema.columns().get(feature.column));
    (feature.name.clone(), column.map(|column| column.since()).unwrap_or_default())
}

/// Whether `windows` were compiled from the definition that their map has in `view`.
///
/// If that is the node's newest view, no window state that was read so far can have a later definition. Such
/// a state might have dropped the events of a feature that `windows` still reads.
pub(super) fn is_current(windows: &EntityWindows, view: &View) -> bool {
    view.maps.get(&windows.map.id).is_some_and(|present| Arc::ptr_eq(&present.map, &windows.map))
}

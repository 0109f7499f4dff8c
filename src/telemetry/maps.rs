//! Metrics of the catalog and its maps.

use super::{metrics::Metrics, usage::MapUsage};

impl Metrics {
    /// Sets the gauges of the catalog and the maps; call it before [`render`](Self::render). Each map comes
    /// with its row count and memory use. The series of other maps are dropped.
    pub fn observe<'a>(
        &self,
        catalog_version: u64,
        maps: impl IntoIterator<Item = (&'a str, u64, MapUsage)>,
    ) {
        self.catalog_version().set(catalog_version);

        self.families.map_rows.clear();
        self.families.map_bytes.clear();
        self.families.map_entities.clear();
        self.families.map_window_state_bytes.clear();
        self.families.map_max_memory_bytes.clear();

        for (map, rows, usage) in maps {
            self.map_rows(map).set(rows);
            self.map_bytes(map).set(usage.row_bytes);
            self.map_entities(map).set(usage.entities);
            self.map_window_state_bytes(map).set(usage.window_state_bytes);

            // A share of 0 means that the map has no limit, so it gets no series.
            if usage.max_memory_share > 0 {
                self.map_max_memory_bytes(map).set(usage.max_memory_share);
            }
        }
    }
}

//! Metrics of the catalog and its maps.

use std::fmt;

use super::{
    family::Family,
    series::{Counter, Gauge},
    usage::MapUsage,
};

/// The metric families of the catalog and its maps.
#[derive(Debug)]
pub(super) struct Maps {
    catalog_version: Family<Gauge>,
    map_rows: Family<Gauge>,
    map_bytes: Family<Gauge>,
    map_entities: Family<Gauge>,
    map_window_state_bytes: Family<Gauge>,
    map_max_memory_bytes: Family<Gauge>,
    pub(super) untimely_events: Family<Counter>,
}

impl Maps {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Maps {
            catalog_version: Family::new(
                "embergrid_catalog_version",
                "The version of the cluster's metadata that this node has applied.",
                &[],
                Gauge::default,
            ),
            map_rows: Family::new("embergrid_map_rows", "Rows held.", &["map"], Gauge::default),
            map_bytes: Family::new(
                "embergrid_map_bytes",
                "Bytes of the rows held.",
                &["map"],
                Gauge::default,
            ),
            map_entities: Family::new(
                "embergrid_map_entities",
                "Window states of entities: one for the rolling features, and one for each section of windows that counts the entity.",
                &["map"],
                Gauge::default,
            ),
            map_window_state_bytes: Family::new(
                "embergrid_map_window_state_bytes",
                "Bytes of those window states.",
                &["map"],
                Gauge::default,
            ),
            map_max_memory_bytes: Family::new(
                "embergrid_map_max_memory_bytes",
                "This node's share of the map's `max_memory`, which limits the bytes of its rows and window states together.",
                &["map"],
                Gauge::default,
            ),
            untimely_events: Family::new(
                "embergrid_rolling_untimely_events_total",
                "Events out of order: `late`, `too_late` for features, or from the `future`.",
                &["map", "kind"],
                Counter::default,
            ),
        }
    }

    /// Sets the gauges, and drops those of other maps.
    pub(super) fn observe<'a>(
        &self,
        catalog_version: u64,
        maps: impl IntoIterator<Item = (&'a str, u64, MapUsage)>,
    ) {
        self.catalog_version.with(&[]).set(catalog_version);
        for family in [
            &self.map_rows,
            &self.map_bytes,
            &self.map_entities,
            &self.map_window_state_bytes,
            &self.map_max_memory_bytes,
        ] {
            family.clear();
        }
        for (map, rows, usage) in maps {
            self.map_rows.with(&[map]).set(rows);
            self.map_bytes.with(&[map]).set(usage.row_bytes);
            self.map_entities.with(&[map]).set(usage.entities);
            self.map_window_state_bytes.with(&[map]).set(usage.window_state_bytes);
            if usage.max_memory_share > 0 {
                self.map_max_memory_bytes.with(&[map]).set(usage.max_memory_share);
            }
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.catalog_version.write(out)?;
        self.map_rows.write(out)?;
        self.map_bytes.write(out)?;
        self.map_entities.write(out)?;
        self.map_window_state_bytes.write(out)?;
        self.map_max_memory_bytes.write(out)?;
        self.untimely_events.write(out)
    }
}

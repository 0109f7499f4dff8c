//! Reads the features of an entity for a query, such as the views of an item in the last hour. Joins do that
//! for each row, and lookups once for a statement.
//!
//! The features come from the entity's *window states*, the stored summaries of its events. A query reads
//! them on its own thread, as it reads rows, and so sees only committed events.

use std::sync::Arc;

use embergrid_base::row::{Kind, Scalar, WindowsName};
use embergrid_catalog::Map;
use embergrid_definitions::{
    enrich::{Coverage, NamedFeature, NamedWindows},
    expr::StepBudget,
};
use embergrid_types::{Key, Result, Timestamp};

use crate::store::{Record, TableReader};

/// The steps for finding a window state, which is rarely in the cache of the CPU.
const FIND_STEPS: u64 = 200;
/// The steps for one feature, apart from going through its events.
const FEATURE_STEPS: u64 = 50;
/// The bytes of a window state that one step goes through.
const BYTES_PER_STEP: usize = 4;

/// Features that one map keeps for one kind of entity.
#[derive(Clone, Debug)]
pub struct EntityWindows {
    /// `MAP.ENTITY`.
    pub name: WindowsName,
    /// The definition of the map from which they were compiled.
    pub map: Arc<Map>,
    /// The type of the entity.
    pub entity_kind: Kind,
    /// The tables of window states, each with its features.
    pub tables: Vec<NamedWindows>,
}

/// One table of window states in one partition.
pub struct WindowTable {
    /// The window states.
    pub states: TableReader,
    /// The events that they are known to have. It must have been read first.
    pub coverage: Coverage,
}

impl EntityWindows {
    /// All features of `name`, which must name windows of `map`.
    ///
    /// # Errors
    /// `invalid` if the map has no windows of that entity.
    pub fn compile(map: &Arc<Map>, name: &WindowsName) -> Result<Self> {
        let mut tables = map.shape().named_windows(name)?;

        // Unlike a definition, a schema never reorders its columns. So `*` keeps its meaning during a query.
        for table in &mut tables {
            table.features.sort_by_key(|feature| feature.column);
        }

        let entity_kind = tables.first().map_or(Kind::Str, |table| table.entity_kind);
        Ok(EntityWindows { name: name.clone(), map: map.clone(), entity_kind, tables })
    }

    /// Its features, in a fixed order.
    pub fn features(&self) -> impl Iterator<Item = &NamedFeature> {
        self.tables.iter().flat_map(|table| &table.features)
    }

    /// The same windows with only the wanted features. Nothing is read or computed for the others.
    #[must_use]
    pub fn only(&self, is_wanted: impl Fn(&NamedFeature) -> bool) -> Self {
        EntityWindows {
            name: self.name.clone(),
            map: self.map.clone(),
            entity_kind: self.entity_kind,
            tables: self.tables.iter().filter_map(|table| table.only(&is_wanted)).collect(),
        }
    }

    /// Passes the value of each feature of an entity to `take`, with its index among the
    /// [features](Self::features). Missing values are left out. `stored` has the entity's partition of each
    /// of the [tables](Self::tables).
    ///
    /// The windows end at `now`, or at the entity's newest event if that is later.
    ///
    /// # Errors
    /// Those of `take`.
    pub fn read(
        &self,
        stored: &[WindowTable],
        entity: &Key,
        now: Timestamp,
        steps: &StepBudget,
        mut take: impl FnMut(usize, Scalar<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut first = 0;
        for (windows, WindowTable { states, coverage }) in self.tables.iter().zip(stored) {
            let record = states.find(entity.packed());
            let state = record.as_ref().map(Record::value);
            let state_steps = state.map_or(0, |state| state.len() / BYTES_PER_STEP) as u64;
            steps.spend(FIND_STEPS + FEATURE_STEPS * windows.features.len() as u64 + state_steps);

            let values = windows.read(state, NamedWindows::present(state, now), coverage).unwrap_or_default();
            for (column, value) in values.iter() {
                // The hidden column that says where a copied value came from is no feature.
                if let Ok(index) = windows.features.binary_search_by_key(&column, |feature| feature.column) {
                    take(first + index, value)?;
                }
            }
            first += windows.features.len();
        }
        Ok(())
    }
}

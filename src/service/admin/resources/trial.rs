//! Tries new rolling features, entities and lookup keys on stored rows, before an apply adds them to a map.
//!
//! An expression that fails on a row makes the write of that row fail, so a bad definition could block a
//! map's writers. [`check`] therefore sends the new definitions to every primary, which evaluates them on a
//! few of its rows and stores nothing. The first failure rejects the apply.
//!
//! Rolling features aggregate the earlier events of an entity, such as a card. A *section* adds values from
//! other partitions to a row: either the *windows* (rolling features) of another entity, or a *lookup*, which
//! copies columns from a row of another map.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::{
    RowRef, Schema,
    enrichment::{Enrichment, Lookup, Section, Windows},
    rolling_file::{Feature, Rolling},
};
use embergrid_catalog::{Action, Catalog, Map};
use embergrid_core::store::Record;
use embergrid_definitions::{
    enrich::{Enricher, MapShape},
    expr::{RowInput, StepBudget},
    rolling::Plan,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Key, KeyKind, MapId, PartitionId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::APPLY;
use crate::{
    access::Caller,
    flow_control::time_slice::TimeSlices,
    peers::{
        gather::{self, PartitionRequest, Parts, gather},
        scan::PartitionScan,
    },
};

/// The rows of each partition that are tried.
const TRIED_ROWS: usize = 64;

/// Computes the events of some stored rows, and stores nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Trial {
    map: MapId,
    key: Option<KeyKind>,
    /// The schema that the map is to get.
    schema: Arc<Schema>,
    /// The new features alone.
    rolling: Option<Rolling>,
    /// The new features of sections, and the new lookups without their columns.
    enrichment: Enrichment,
    /// The type of the keys that each lookup needs, by its name.
    looked_up: BTreeMap<String, Option<KeyKind>>,
}

/// A compiled [`Trial`].
struct Probe {
    schema: Arc<Schema>,
    plan: Option<Plan>,
    enricher: Option<Enricher>,
}

/// Rejects a definition whose window states (the stored summaries of an entity's events) may grow too long,
/// or that adds features or sections which fail on the map's rows.
pub(crate) async fn check(
    grid: &Grid,
    caller: &Caller,
    before: Option<&Map>,
    after: &Catalog,
    map: &Map,
) -> Result<()> {
    let Some(schema) = map.schema() else { return Ok(()) };
    if let Some(plan) = &map.shape().own_plan()? {
        plan.check_window_state_bytes()?;
    }
    for windows in map.enrichment.windows() {
        map.shape().section_plan(windows)?.check_window_state_bytes()?;
    }

    let Some(before) = before else { return Ok(()) };
    let added = map.features_added(Some(before));
    let sections = added_sections(before, map, &added);
    if added.is_empty() && sections.is_empty() {
        return Ok(());
    }

    // The outcomes of the trial and of the backfill reveal something about the rows, so the caller must be
    // allowed to read them.
    caller.check(APPLY, Action::Read(&map.name))?;

    let rolling =
        map.rolling.as_ref().map(|own| Rolling { features: among(own.active(), &added), ..own.clone() });
    let enrichment = Enrichment { sections, labels: map.enrichment.labels.clone(), ..Enrichment::default() };
    let mut looked_up = BTreeMap::new();
    for lookup in map.enrichment.lookups() {
        let other = after.map(&lookup.map)?;
        let key_kind = match other.shape().looked_up_windows(lookup)? {
            Some(windows) => Some(windows.lookup_key_kind()),
            None => other.key_kind,
        };
        looked_up.insert(lookup.name.clone(), key_kind);
    }
    let trial =
        Trial { map: map.id, key: map.key_kind, schema: schema.clone(), rolling, enrichment, looked_up };
    gather(grid, &trial, grid.partitions(), |_, ()| ()).await
}

/// The windows with their `added` features alone, and the lookups that are new or extended. Only the key of a
/// lookup is tried, so each looks for a row in a stand-in map that has the lookup's name.
fn added_sections(before: &Map, map: &Map, added: &[String]) -> Vec<Section> {
    let windows = map.enrichment.windows();
    let windows =
        windows.map(|windows| Windows { features: among(windows.active(), added), ..windows.clone() });
    let lookups = map.enrichment.lookups().filter(|lookup| !before.enrichment.has_lookup(lookup));
    let lookups = lookups.map(|lookup| {
        Section::Lookup(Lookup {
            map: lookup.name.clone(),
            entity: None,
            columns: Vec::new(),
            ..lookup.clone()
        })
    });
    windows.filter(|windows| !windows.features.is_empty()).map(Section::Windows).chain(lookups).collect()
}

fn among<'a>(features: impl Iterator<Item = &'a Feature>, names: &[String]) -> Vec<Feature> {
    features.filter(|feature| names.contains(&feature.name)).cloned().collect()
}

/// Registers the handler for the [`Trial`] requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Trial>(grid, net);
}

impl PartitionRequest for Trial {
    const NAME: &'static str = "server.trial";
    type Part = ();

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<()> {
        let probe = self.compile(grid.partition_count());
        let mut parts = Vec::new();
        let mut slices = TimeSlices::begin().await;
        for partition in partitions {
            let tried = match &probe {
                Ok(probe) => self.try_rows(grid, probe, partition, &mut slices).await,
                Err(error) => Err(error.clone()),
            };
            parts.push((partition, tried));
        }
        parts
    }
}

impl Trial {
    fn compile(&self, partitions: u16) -> Result<Probe> {
        let schema = &self.schema;
        let rolling = self.rolling.as_ref();
        let none = Enrichment::default();
        let map = MapShape {
            id: self.map,
            key: self.key,
            schema: Some(schema),
            rolling,
            enrichment: &self.enrichment,
        };

        // Keys are only evaluated, so a plain map stands in for those that are looked up.
        let plain = |name: &str| {
            let key = self.looked_up.get(name).copied().flatten();
            Ok(MapShape { key, schema: None, rolling: None, enrichment: &none, ..map })
        };
        Ok(Probe {
            schema: schema.clone(),
            plan: rolling.map(|rolling| Plan::compile(schema, self.key, rolling)).transpose()?,
            enricher: Enricher::compile(map, partitions, &plain)?,
        })
    }

    async fn try_rows(
        &self,
        grid: &Grid,
        probe: &Probe,
        partition: PartitionId,
        slices: &mut TimeSlices,
    ) -> Result<()> {
        let mut scan = PartitionScan::new(self.map, partition);
        let mut left = TRIED_ROWS;
        while left > 0
            && let Some(records) = scan.next_shard(grid)?
        {
            for record in records.iter().take(left) {
                // The budget limits and measures the work of the row's expressions, so that other tasks get
                // to run in between.
                let steps = StepBudget::for_row();
                probe.try_row(record, &steps)?;
                left -= 1;
                slices.spend(steps.spent()).await;
            }
        }
        Ok(())
    }
}

impl Probe {
    fn try_row(&self, record: &Record, steps: &StepBudget) -> Result<()> {
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.schema, record.value())?;
        self.evaluate(&key, row, steps).map_err(|error| {
            Error::invalid(format!(
                "nothing was changed, because a stored row fails: {}", error.message)).hint(
                "writes of such rows would be rejected: correct the feature, or skip them with its `where`",
            )
        })
    }

    /// Evaluates the expressions that a write of the row would evaluate.
    fn evaluate(&self, key: &Key, row: RowRef<'_>, steps: &StepBudget) -> Result<()> {
        // The results are discarded, so the time is arbitrary. `drop` ignores the features whose `where`
        // fails: they only skip the event.
        let source = &RowInput::row(row, key.payload(), steps);
        if let Some(plan) = &self.plan {
            plan.event(source, Timestamp(0), false, &mut drop)?;
        }

        let Some(enricher) = &self.enricher else { return Ok(()) };
        for section in enricher.active() {
            section.key(source)?;
        }
        let all = SchemaId(0)..enricher.progress.sent;
        enricher.events(source, all.clone(), Timestamp(0), &mut drop)?;
        enricher.label_events((key, row), all, steps, &mut drop).map(drop)
    }
}

//! Source connectors, compiled into what a partition needs to apply their records (protocol rules 69, 97 and
//! 98).
//!
//! A source reads records from an *upstream* system into a map. It reads them from *splits*, which are
//! ordered sequences such as a topic partition or a file. A partition takes a batch only for an open split,
//! which it finds as a [`SplitView`].
//!
//! Several sources may write the same map. For example, one *puts* the rows of payments, and another
//! *updates* their label `is_fraud` from a table of chargebacks. The [`SourceRules`] keep them from undoing
//! each other's writes.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::resource::source::WriteMode;
use embergrid_base::row::{Builder, Kind, Patch, Patcher, Scalar, Schema};
use embergrid_catalog::{Catalog, Connector, DeleteEffect, Map, RunState, Source};
use embergrid_types::{ConnectorId, Key, MapId, Offset, Result, SplitId};
use xxhash_rust::xxh3::xxh3_64;

use crate::store::SourceTag;

/// An open split, as partitions know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitView {
    /// The map of its source.
    pub map: MapId,
    /// The offset at which the split begins. It serves as the watermark (the last applied offset) of a
    /// partition that has stored none, or a lower one.
    pub start: Offset,
    /// The version of the source's definition under which a batch must have been read. `None` while the
    /// source should not run, so that no batch is taken.
    pub resource_version: Option<u64>,
    pub(crate) rules: Arc<SourceRules>,
}

/// The treatment of a source's records. The default is right for a source that reads a topic into a state
/// map, whose rows every write replaces.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceRules {
    pub(crate) id: ConnectorId,
    /// The identity with which the source tags its rows, if it mirrors a table. When it reads the whole table
    /// again, it removes the tagged rows that are gone upstream.
    ///
    /// It is a hash of the source's name and table. Unlike the id, that stays the same if the source is
    /// deleted and applied again.
    pub(crate) tags_as: Option<u64>,
    /// The indices of the columns that the map's updating sources name in their `set`. A null in one of them
    /// leaves the stored value.
    pub(crate) set_by_others: Vec<usize>,
    /// Whether every absent field leaves the stored value. That is so in an event map, whose rows the first
    /// write fixes. It is also so if another source updates the map without `set`, and may therefore set any
    /// column.
    pub(crate) keeps_absent: bool,
    /// The indices of the labels (columns whose values come after the row was scored) that belong to the
    /// source, and follow its upstream table.
    pub(crate) labels: Vec<usize>,
    /// The effect of a record that says that its row was deleted upstream.
    pub(crate) on_delete: OnDelete,
    /// Whether its records are the changes of a table, from PostgreSQL or Debezium.
    pub(crate) follows_changes: bool,
    /// The source's `label_delay`.
    pub(crate) label_delay_ms: Option<i64>,
}

/// A [`DeleteEffect`], compiled for the schema of the map.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum OnDelete {
    /// The row is removed.
    #[default]
    Remove,
    /// The row stays, and these labels change.
    Update(Patch),
    /// The row stays as it is.
    Ignore,
}

/// A label that only its source may change.
#[derive(Clone, Debug)]
pub struct OwnedLabel {
    pub(crate) column: usize,
    /// The name of the source.
    pub(crate) source: String,
}

impl SourceRules {
    fn compile(catalog: &Catalog, source: &Source) -> Self {
        let Source { connector, spec, .. } = source;
        let mut rules = SourceRules {
            id: connector.id,
            follows_changes: spec.follows_table(),
            // The catalog has checked the setting, so parsing it cannot fail.
            label_delay_ms: spec.label_delay_ms().unwrap_or_default(),
            ..SourceRules::default()
        };
        let Some(map) = catalog.map_by_id(connector.map) else { return rules };
        let Some(schema) = map.schema() else { return rules };

        rules.labels = labels_of(catalog, source).filter_map(|name| schema.column(name)).collect();
        rules.on_delete = OnDelete::compile(source, map, schema);

        // The remaining rules concern only a source that puts whole rows.
        if spec.write == WriteMode::Update {
            return rules;
        }

        if spec.table.is_some() && !map.is_event_map() {
            rules.tags_as = Some(xxh3_64(format!("{} {}", connector.name, spec.location()).as_bytes()));
        }

        rules.keeps_absent = map.is_event_map();
        for other in updaters(catalog, connector.map) {
            match &other.spec.set {
                Some(names) => {
                    rules.set_by_others.extend(names.iter().filter_map(|name| schema.column(name)))
                }
                None => rules.keeps_absent = true,
            }
        }
        rules
    }

    /// Whether upstream changes or deletes set any label.
    pub(crate) fn sets_labels(&self) -> bool {
        !self.labels.is_empty() || matches!(self.on_delete, OnDelete::Update(_))
    }

    /// The source tag for the rows that are put through a split. `None` if the source does not tag its rows.
    pub(crate) fn source_tag(&self, split: SplitId) -> Option<SourceTag> {
        self.tags_as.map(|source| SourceTag::new(source, split))
    }
}

impl OnDelete {
    fn compile(source: &Source, map: &Map, schema: &Arc<Schema>) -> Self {
        let spec = &source.spec;
        let patch = match DeleteEffect::of(spec, map) {
            DeleteEffect::RemovesRow => return OnDelete::Remove,
            DeleteEffect::Ignored => return OnDelete::Ignore,
            DeleteEffect::SetsLabel => label_patch(schema, spec.delete_label.iter(), true),
            DeleteEffect::TakesLabelsBack => {
                let is_set = |label: &&String| match &spec.set {
                    Some(set) => set.contains(label),
                    None => source.labels.contains(*label) || spec.columns.contains_key(*label),
                };
                label_patch(schema, map.enrichment.labels.iter().filter(is_set), false)
            }
        };

        // A patch needs at least one column. There may be none, as for a source that has not met any of the
        // map's labels in its table.
        patch.map_or(OnDelete::Ignore, OnDelete::Update)
    }
}

/// The patch that sets those of `labels` that have the type `bool` to `value`, and makes the others null.
fn label_patch<'a>(
    schema: &Arc<Schema>,
    labels: impl Iterator<Item = &'a String>,
    value: bool,
) -> Result<Patch> {
    let patcher = Patcher::new(schema.clone())?;
    let columns: Vec<usize> = labels.filter_map(|name| schema.column(name)).collect();

    let mut values = Builder::new(patcher.schema());
    for &column in &columns {
        if schema.columns()[column].kind == Kind::Bool {
            values.set(column, Scalar::Bool(value))?;
        }
    }

    // The patch is the same for every key, so any key will do.
    let (_, patch) = patcher.patch(Key::from(0), &columns, values.finish()?)?;
    Ok(patch)
}

/// The sources that update the rows of a map.
fn updaters(catalog: &Catalog, map: MapId) -> impl Iterator<Item = &Arc<Source>> {
    let sources = catalog.sources().values();
    sources.filter(move |source| source.connector.map == map && source.spec.write == WriteMode::Update)
}

/// The names of the labels that belong to a source.
///
/// A table of payments may have an unused column `is_fraud`, while a second source sets that label from the
/// chargebacks. So the source that puts the rows leaves a label to one that updates it.
fn labels_of<'a>(catalog: &'a Catalog, source: &'a Source) -> impl Iterator<Item = &'a String> {
    let is_left_to_another = move |label: &String| {
        source.spec.write == WriteMode::Put
            && updaters(catalog, source.connector.map).any(|other| {
                other.labels.contains(label) || other.spec.set.iter().flatten().any(|name| name == label)
            })
    };
    source.labels.iter().filter(move |label| !is_left_to_another(label)).chain(&source.spec.delete_label)
}

/// The labels that belong to sources, by map.
pub(super) fn owned_labels(catalog: &Catalog) -> BTreeMap<MapId, Vec<OwnedLabel>> {
    let mut owned = BTreeMap::<MapId, Vec<OwnedLabel>>::new();
    for source in catalog.sources().values() {
        let Connector { map, name, .. } = &source.connector;
        let Some(schema) = catalog.map_by_id(*map).and_then(|map| map.schema()) else { continue };
        for column in labels_of(catalog, source).filter_map(|label| schema.column(label)) {
            owned.entry(*map).or_default().push(OwnedLabel { column, source: name.clone() });
        }
    }
    owned
}

/// The stand-in for a split through which the dead letters of a source, the records that it has given up, are
/// retried. It takes batches in any state of the source.
pub(super) fn retry_view(catalog: &Catalog, source: &Source) -> (ConnectorId, SplitView) {
    let Connector { id, map, resource_version, .. } = source.connector;
    let rules = Arc::new(SourceRules::compile(catalog, source));
    (id, SplitView { map, resource_version: Some(resource_version), rules, ..SplitView::default() })
}

/// The open splits of a source.
pub(super) fn split_views(catalog: &Catalog, source: &Source) -> impl Iterator<Item = (SplitId, SplitView)> {
    let Connector { map, resource_version, ref state, .. } = source.connector;
    let takes_batches = *state == RunState::Running && source.seek.is_none();
    let resource_version = takes_batches.then_some(resource_version);

    let rules = Arc::new(SourceRules::compile(catalog, source));
    source.splits.iter().map(move |(id, split)| {
        (*id, SplitView { map, start: split.start, resource_version, rules: rules.clone() })
    })
}

//! The windows of a map, as others read them by name: lookups of other maps, queries and retrievals.
//!
//! A [`WindowsName`] such as `logins.user` covers every *window state* (stored summary of events) that the
//! map keeps for that entity. There may be several: one for the map's own entity, and one for each
//! `[[context.windows]]` table, as when one table counts rows and another one labels. Each is a
//! [`NamedWindows`]. All of them store an entity under its [`entity_key`](embergrid_base::row::entity_key),
//! in the partition of that key.
//!
//! A window state has one *series* for each aggregated value. A series that was added later lacks events
//! until its backfill, and afterwards still lacks those of rows that had expired. [`Coverage`] describes both
//! gaps, and a read leaves out every value that they would make too low.

use std::sync::Arc;

use embergrid_base::row::{
    Kind, WindowsName,
    label::BoolLabel,
    rolling_file::{Aggregate, Feature},
};
use embergrid_types::{Error, MapId, Result, Timestamp, shown_name};

use super::MapShape;
use crate::rolling::{Features, Plan, WindowState};

/// One table of window states, with the features that others may read from it.
#[derive(Clone, Debug)]
pub struct NamedWindows {
    /// The id under which partitions define the window states: that of the map for its own entity, and else
    /// that of a [section](MapId::section).
    pub id: MapId,
    /// The type of the entity.
    pub entity_kind: Kind,
    /// Its features, compiled for the schema of the map that counts the events.
    pub plan: Arc<Plan>,
    /// The label whose changes are the events, or `None` if the events are new rows.
    pub on: Option<BoolLabel>,
    /// The features that others may read, in the order of their definition. Retired ones are left out, and so
    /// is `unseen`, which compares a row of the map itself with the window.
    pub features: Vec<NamedFeature>,
    /// The coverage of a section, which the catalog records. It is `None` for the map's own entity, because
    /// each partition backfills that by itself, and has a coverage of its own.
    pub coverage: Option<Coverage>,
}

/// A feature that others may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedFeature {
    /// Its name.
    pub name: String,
    /// The type of its values.
    pub kind: Kind,
    /// Its column in the map that counts the events. [`NamedWindows::read`] returns its value under this
    /// index.
    pub column: usize,
}

/// The events that the series of a window state are known to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of leading series that need no backfill. The features of the others are missing.
    pub ready: usize,
    /// The column of each feature that lacks some events, with the time from which its window no longer
    /// reaches back to them. The feature is missing before that time.
    pub complete_from: Vec<(usize, Timestamp)>,
}

impl Coverage {
    /// The columns of the features whose windows at `time` reach back to events that they lack.
    pub fn incomplete_columns(&self, time: Timestamp) -> impl Iterator<Item = usize> + '_ {
        self.complete_from.iter().filter(move |(_, from)| time < *from).map(|(column, _)| *column)
    }
}

impl NamedWindows {
    /// The table that holds the window states.
    pub fn table(&self) -> MapId {
        self.id.window_states()
    }

    /// Whether these are the windows of the map's own entity.
    pub fn is_own(&self) -> bool {
        self.id == self.id.owner()
    }

    /// The readable feature of this name.
    pub fn feature(&self, name: &str) -> Option<&NamedFeature> {
        self.features.iter().find(|feature| feature.name == name)
    }

    /// The same windows, of which a [read](Self::read) computes only the wanted features. `None` if there is
    /// none.
    pub fn only(&self, is_wanted: impl Fn(&NamedFeature) -> bool) -> Option<NamedWindows> {
        let features: Vec<NamedFeature> =
            self.features.iter().filter(|feature| is_wanted(feature)).cloned().collect();
        if features.is_empty() {
            return None;
        }

        let columns: Vec<usize> = features.iter().map(|feature| feature.column).collect();
        let plan = Arc::new(self.plan.only(&columns));
        Some(NamedWindows { plan, features, coverage: self.coverage.clone(), ..*self })
    }

    /// The time at which a `record` is read "as of now". It is later than `now` if the entity has an event
    /// that is a little ahead of the clock, so that the event is included.
    pub fn present(record: Option<&[u8]>, now: Timestamp) -> Timestamp {
        Plan::present(WindowState(record.unwrap_or_default()), now)
    }

    /// The values of the features at `time`, by their [columns](NamedFeature::column). `record` is what the
    /// [table](Self::table) stores for the entity. An entity without a record has empty windows.
    ///
    /// Missing values are left out. Returns `None` if the read is too late: further behind the entity's
    /// newest event than the window state reaches.
    pub fn read<'a>(
        &'a self,
        record: Option<&'a [u8]>,
        time: Timestamp,
        coverage: &Coverage,
    ) -> Option<Features<'a>> {
        let state = WindowState(record.unwrap_or_default());
        let mut features = self.plan.features_in_time(state, coverage.ready, time, None)?;
        features.remove(coverage.incomplete_columns(time));
        Some(features)
    }

    /// Finds a feature among all window states of `name`. Returns the index of its window state in `all`, and
    /// the feature.
    ///
    /// # Errors
    /// `invalid` if none of them has such a readable feature. The hint lists those that exist.
    pub fn find_feature<'a>(
        all: &'a [NamedWindows],
        name: &WindowsName,
        feature: &str,
    ) -> Result<(usize, &'a NamedFeature)> {
        for (index, windows) in all.iter().enumerate() {
            if let Some(found) = windows.feature(feature) {
                return Ok((index, found));
            }
        }

        let is_unseen = all.iter().any(|NamedWindows { plan, .. }| {
            plan.unseen().any(|(column, _)| plan.schema.columns()[column].name == feature)
        });
        if is_unseen {
            return Err(Error::invalid(format!("only the rows of `{}` can read `{feature}`", name.map))
                .hint("`unseen` compares a row of that map with the window: read another feature"));
        }

        let known = all.iter().flat_map(|windows| &windows.features).map(|feature| feature.name.as_str());
        Err(Error::invalid(format!("the windows `{name}` have no feature `{}`", shown_name(feature)))
            .hint(format!("name one of `{}`", Vec::from_iter(known).join("`, `"))))
    }
}

impl<'a> MapShape<'a> {
    /// Compiles the window states that `name` covers: first that of the map's own entity, then those of its
    /// sections. Each has at least one readable feature. `self` must be the map that `name` names.
    ///
    /// # Errors
    /// `invalid` if there is none. The hint lists the names that exist.
    pub fn named_windows(self, name: &WindowsName) -> Result<Vec<NamedWindows>> {
        let mut found = Vec::new();

        if let Some(rolling) = self.rolling
            && self.affinity() == Some(name.entity.as_str())
            && rolling.active().any(is_readable)
            && let Some(plan) = self.own_plan()?
        {
            let entity = &plan.schema.columns()[plan.schema.require(&name.entity)?];
            found.push(NamedWindows {
                id: self.id,
                entity_kind: entity.kind,
                on: None,
                features: readable_features(&plan, rolling.active())?,
                coverage: None,
                plan: Arc::new(plan),
            });
        }

        for (section, number) in self.enrichment.sections.iter().zip(0..) {
            let Some(windows) = section.windows() else { continue };
            if windows.entity != name.entity || !windows.active().any(is_readable) {
                continue;
            }

            let plan = self.section_plan(windows)?;
            let mut complete_from = Vec::new();
            for (series, horizon) in plan.series_horizons(&self.enrichment.horizons) {
                complete_from.extend(plan.complete_from(series..series + 1, horizon));
            }
            let coverage = Coverage { ready: plan.series_upto(self.enrichment.ready), complete_from };

            found.push(NamedWindows {
                id: self.id.section(number),
                // An entity without a type is rejected when its own section is compiled.
                entity_kind: self.column_or_expression(&windows.entity)?.kind().unwrap_or(Kind::Str),
                on: windows.on.as_deref().and_then(|label| BoolLabel::of(&plan.schema, label)),
                features: readable_features(&plan, windows.active())?,
                coverage: Some(coverage),
                plan: Arc::new(plan),
            });
        }

        if found.is_empty() {
            return Err(self.unknown_windows(name));
        }
        Ok(found)
    }

    /// The entities that have a readable feature, each once.
    pub fn readable_entities(self) -> Vec<&'a str> {
        let mut entities = Vec::new();
        if self.rolling.is_some_and(|rolling| rolling.active().any(is_readable)) {
            entities.extend(self.affinity());
        }
        for windows in self.enrichment.windows() {
            if windows.active().any(is_readable) && !entities.contains(&windows.entity.as_str()) {
                entities.push(windows.entity.as_str());
            }
        }
        entities
    }

    fn unknown_windows(self, WindowsName { map, entity }: &WindowsName) -> Error {
        let known: Vec<_> = self.readable_entities().iter().map(|known| format!("`{map}.{known}`")).collect();
        let hint = if known.is_empty() {
            "declare features under [rolling] or [[context.windows]] in its spec".to_owned()
        } else {
            format!("it has {}", known.join(", "))
        };
        Error::invalid(format!("the map `{map}` has no windows of the entity `{}`", shown_name(entity)))
            .hint(hint)
    }
}

/// Whether an active feature has a value without a row of its own map.
fn is_readable(feature: &Feature) -> bool {
    feature.aggregate != Aggregate::Unseen
}

fn readable_features<'f>(
    plan: &Plan,
    active: impl Iterator<Item = &'f Feature>,
) -> Result<Vec<NamedFeature>> {
    let mut features = Vec::new();
    for feature in active.filter(|feature| is_readable(feature)) {
        let column = plan.schema.require(&feature.name)?;
        features.push(NamedFeature {
            name: feature.name.clone(),
            kind: plan.schema.columns()[column].kind,
            column,
        });
    }
    Ok(features)
}

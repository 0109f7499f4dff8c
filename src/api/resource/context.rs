//! The table `context` and the list `computed` of a map's spec.
//!
//! Both add columns that the grid fills when a row is written. The *context* is read from other partitions,
//! in *sections*: the windows (aggregates over earlier events) of another entity, such as a payment's
//! merchant, or a lookup in another map. A computed column is an expression over the row itself. A column
//! that a later spec leaves out is *retired*: stored rows keep its values.
//!
//! `check` validates the specs, and turns them into the [`Enrichment`] that the cluster stores.
//! `ContextSpec::of` and `ComputedSpec::all` convert that back.

use std::collections::BTreeSet;

use embergrid_base::row::{
    Column, Kind, MAX_COLUMNS, Schema, WindowsName,
    enrichment::{
        Computed, DEFAULT_DEADLINE_MS, Enrichment, Lookup, MAX_COMPUTED, MAX_DEADLINE_MS, MAX_SECTIONS,
        Section, Windows,
    },
    rolling_file::{Feature, Rolling},
    schema_file::check_column,
};
use embergrid_types::{Error, Result, check_expression_length, check_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    SpecError,
    feature::FeatureSpec,
    map::{Checked, MapSpec},
};

/// The values that a write reads from other partitions before it is scored. It has at most 16 sections,
/// windows and lookups together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ContextSpec {
    /// The time that a write waits for its context, from 1 to 600,000 milliseconds. Values that arrive later
    /// are null. The write may wait as long again to update the windows of other entities.
    #[serde(default = "default_deadline_ms")]
    pub deadline_ms: u32,
    /// Rolling features of other entities. They use the `time`, `lateness` and `keep` of `rolling`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<WindowsSpec>,
    /// Lookups, which copy columns from a row of another map, or features from its windows. If you remove
    /// one, stored rows keep their values and new rows get null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lookups: Vec<LookupSpec>,
}

fn default_deadline_ms() -> u32 {
    DEFAULT_DEADLINE_MS
}

/// Aggregates over the earlier events of an entity other than the key's affinity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WindowsSpec {
    /// The entity to group events by: a column or a SQL expression of type text, integer or bytes. A row is
    /// not counted if its entity is null.
    pub entity: String,
    /// The entity whose features a row receives: a column or a SQL expression. The default is `entity`. For
    /// example, with `entity = "receiver"` and `read_by = "sender"`, a transfer sees the money that its
    /// sender has received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_by: Option<String>,
    /// A `bool` label, such as `is_fraud`. If set, a row is counted when this label turns true, instead of
    /// when it is written. These windows do not support `min`, `max`, `first`, `slope`, `quantile`,
    /// `sequence`, `half_life` or `events`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// The features, with the same keys as `rolling.features`. All windows together may have up to 128.
    pub features: Vec<FeatureSpec>,
}

/// Columns of the row that another map has under a key, or features of the windows that it keeps for an
/// entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LookupSpec {
    /// The name of the lookup. It is also the name of a `bool` column that says whether a row was found.
    /// With `windows`, that column is true unless the key is null.
    pub name: String,
    /// The map to read a row from. It must have a `key` without an affinity. Set either this or `windows`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub map: Option<String>,
    /// The windows to read features from, as `MAP.ENTITY`. For example, `logins.user` names the windows that
    /// the map `logins` keeps for its entity `user`. They are read at the row's event time, or as of now if
    /// this map has no `rolling`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub windows: Option<String>,
    /// The key or the entity to look up: a column or a SQL expression. A null key finds nothing.
    pub key: String,
    /// The columns or features to copy. For example, the lookup `customer` copies `age` to `customer_age`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// Set this to true if the rows of the other map never change. A backfill may then copy their values into
    /// old rows.
    #[serde(rename = "static", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
}

/// A column that the grid computes from other columns of the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ComputedSpec {
    /// The name of the column.
    pub name: String,
    /// A SQL expression over other columns, features and scores of the row. If it fails, the value is null.
    pub expr: String,
}

impl ContextSpec {
    /// The spec of the sections that are not retired; `None` if it would have only defaults.
    pub(super) fn of(enrichment: &Enrichment) -> Option<ContextSpec> {
        let deadline_ms = enrichment.deadline_ms;
        if enrichment.active().next().is_none() && deadline_ms == DEFAULT_DEADLINE_MS {
            return None;
        }

        let windows = |windows: &Windows| WindowsSpec {
            entity: windows.entity.clone(),
            read_by: windows.read_by.clone(),
            on: windows.on.clone(),
            features: windows.active().map(FeatureSpec::of).collect(),
        };
        let lookup = |lookup: &Lookup| LookupSpec {
            name: lookup.name.clone(),
            map: if lookup.entity.is_none() { Some(lookup.map.clone()) } else { None },
            windows: lookup.windows_name().as_ref().map(WindowsName::to_string),
            key: lookup.key.clone(),
            columns: lookup.columns.clone(),
            is_static: lookup.is_static,
        };
        Some(ContextSpec {
            deadline_ms,
            windows: enrichment.windows().map(windows).collect(),
            lookups: enrichment.lookups().map(lookup).collect(),
        })
    }
}

impl ComputedSpec {
    /// The specs of the computed columns that are not retired.
    pub(super) fn all(enrichment: &Enrichment) -> Vec<ComputedSpec> {
        let spec =
            |column: &Computed| ComputedSpec { name: column.name.clone(), expr: column.expression.clone() };
        enrichment.active_computed().map(spec).collect()
    }
}

/// Checks the context and the computed columns of the map `name`, except for their expressions and the maps
/// that they look up.
pub(super) fn check(
    name: &str,
    spec: &MapSpec,
    schema: &Schema,
    rolling: Option<&Rolling>,
) -> Checked<Enrichment> {
    let labels = spec.columns.iter().filter(|column| column.label).map(|column| column.name.clone());
    let columns = schema.columns().iter().map(|column| &column.name);
    let features = rolling.into_iter().flat_map(Rolling::active).map(|feature| &feature.name);
    let mut checker = Checker {
        map: name,
        schema,
        keep: rolling.map(|rolling| rolling.keep),
        names: columns.chain(features).chain(spec.key.iter().map(|key| &key.name)).cloned().collect(),
        features: Vec::new(),
        enrichment: Enrichment { labels: labels.collect(), ..Enrichment::default() },
    };

    if let Some(context) = &spec.context {
        checker.add_context(context)?;
    }
    for (index, computed) in spec.computed.iter().enumerate() {
        checker
            .add_computed(computed)
            .map_err(|error| error.within_named("computed column", &computed.name))
            .map_err(SpecError::at(format!("computed.{index}")))?;
    }
    Ok(checker.enrichment)
}

/// Builds an [`Enrichment`]. It checks each limit before it copies anything: a spec is checked before the
/// caller's grants are, so any user could otherwise make a node allocate much memory.
struct Checker<'a> {
    map: &'a str,
    schema: &'a Schema,
    /// The map's `rolling.keep`, the number of events that a window holds exactly; none without `[rolling]`.
    keep: Option<u32>,
    /// The names of the key and of all columns so far.
    names: BTreeSet<String>,
    /// The features of all sections so far.
    features: Vec<Feature>,
    enrichment: Enrichment,
}

impl Checker<'_> {
    fn add_context(&mut self, context: &ContextSpec) -> Checked<()> {
        self.enrichment.deadline_ms =
            check_deadline(context.deadline_ms).map_err(SpecError::at("context.deadline_ms"))?;
        check_sections(context.windows.len() + context.lookups.len()).map_err(SpecError::at("context"))?;

        for (index, spec) in context.windows.iter().enumerate() {
            let windows = self.windows(spec, &format!("context.windows.{index}"))?;
            self.enrichment.sections.push(Section::Windows(windows));
        }

        for (index, spec) in context.lookups.iter().enumerate() {
            let lookup = self
                .lookup(spec)
                .map_err(|error| error.within_named("lookup", &spec.name))
                .map_err(SpecError::at(format!("context.lookups.{index}")))?;
            self.enrichment.sections.push(Section::Lookup(lookup));
        }
        Ok(())
    }

    /// Checks a section of windows with its features. `path` is its place in the spec, for errors.
    fn windows(&mut self, spec: &WindowsSpec, path: &str) -> Checked<Windows> {
        let section = self
            .section(spec)
            .map_err(|error| error.within_named("windows of", &spec.entity))
            .map_err(SpecError::at(path))?;

        let first = self.features.len();
        for (index, feature) in spec.features.iter().enumerate() {
            self.add_feature(feature)
                .map_err(|error| error.within_named("feature", &feature.name))
                .map_err(SpecError::at(format!("{path}.features.{index}")))?;
        }
        Ok(Windows { features: self.features[first..].to_vec(), ..section })
    }

    /// Checks a section, and returns it without its features.
    fn section(&self, spec: &WindowsSpec) -> Result<Windows> {
        check_expression_length(&spec.entity)?;
        if let Some(read_by) = &spec.read_by {
            check_expression_length(read_by)?;
        }
        if self.keep.is_none() {
            return Err(Error::invalid("the map has no [rolling] table, which names the event time")
                .hint("add [rolling] with `entity` and `time`; it needs no features"));
        }
        if spec.features.is_empty() {
            return Err(Error::invalid("`features` is empty")
                .hint("add a feature, or remove this [[context.windows]] table"));
        }
        if let Some(on) = &spec.on {
            self.check_on(on)?;
        }

        let section = Windows {
            entity: spec.entity.clone(),
            read_by: spec.read_by.clone().filter(|key| *key != spec.entity),
            on: spec.on.clone(),
            features: Vec::new(),
        };
        if self.enrichment.windows().any(|other| other.is_same_section(&section)) {
            return Err(Error::invalid(
                "another [[context.windows]] table has the same `entity`, `read_by` and `on`",
            )
            .hint("list the features of both in one table"));
        }
        Ok(section)
    }

    /// Checks that `on` names a `bool` label, a column whose value becomes known after the row was scored.
    fn check_on(&self, on: &str) -> Result<()> {
        let column = &self.schema.columns()[self.schema.require(on)?];
        if column.kind == Kind::Bool && self.enrichment.labels.contains(&column.name) {
            return Ok(());
        }
        Err(Error::invalid(format!("`on` names `{on}`, which is not a label of the type bool"))
            .hint("declare the column with `type = \"bool\", nullable = true, label = true`"))
    }

    fn add_feature(&mut self, spec: &FeatureSpec) -> Result<()> {
        let first = self.features.len();
        spec.expand(
            self.schema,
            self.keep.unwrap_or_default(),
            "features in its context",
            &mut self.features,
        )?;

        for feature in &self.features[first..] {
            claim(&mut self.names, &feature.name)?;
        }
        Ok(())
    }

    fn lookup(&mut self, spec: &LookupSpec) -> Result<Lookup> {
        claim(&mut self.names, &spec.name)?;
        let (map, entity) = match (&spec.map, &spec.windows) {
            (Some(map), None) => {
                check_name("map", map)?;
                (map.clone(), None)
            }
            (None, Some(windows)) => {
                let name: WindowsName = windows.parse()?;
                check_windows_lookup(spec)?;
                (name.map, Some(name.entity))
            }
            (None, None) | (Some(_), Some(_)) => {
                return Err(Error::invalid("a lookup needs either `map` or `windows`").hint(
                    "write `map = \"customers\"` to read a row, or `windows = \"logins.user\"` to read features",
                ));
            }
        };
        if map == self.map {
            let hint = match entity {
                Some(_) => "to read its own windows by another key, use `read_by` under [[context.windows]]",
                None => "name another map",
            };
            return Err(Error::invalid("a map cannot look itself up").hint(hint));
        }
        check_expression_length(&spec.key)?;

        let mut lookup = Lookup {
            name: spec.name.clone(),
            map,
            entity,
            key: spec.key.clone(),
            columns: Vec::new(),
            is_static: spec.is_static,
            is_retired: false,
            revived_at: None,
        };
        for column in &spec.columns {
            check_column(&Column::new(column, Kind::I64))?;
            claim(&mut self.names, &lookup.copy_of(column))?;
            lookup.columns.push(column.clone());
        }
        Ok(lookup)
    }

    fn add_computed(&mut self, spec: &ComputedSpec) -> Result<()> {
        if self.enrichment.computed.len() == MAX_COMPUTED {
            return Err(Error::invalid(format!("a map has at most {MAX_COMPUTED} computed columns")));
        }
        claim(&mut self.names, &spec.name)?;
        check_expression_length(&spec.expr)?;

        let computed = Computed {
            name: spec.name.clone(),
            expression: spec.expr.clone(),
            is_retired: false,
            revived_at: None,
        };
        self.enrichment.computed.push(computed);
        Ok(())
    }
}

/// Checks the options of a lookup that has `windows`.
fn check_windows_lookup(spec: &LookupSpec) -> Result<()> {
    if spec.is_static {
        return Err(Error::invalid("a lookup of windows cannot be `static`").hint(
            "leave it out: in a map with [rolling], a backfill computes the values of each row's time",
        ));
    }
    if spec.columns.is_empty() {
        return Err(Error::invalid("`columns` is empty").hint("list the features to read from the windows"));
    }
    Ok(())
}

/// Adds the name of a derived column to those that are in use.
fn claim(names: &mut BTreeSet<String>, name: &str) -> Result<()> {
    // Only the name is checked here, so any type will do.
    check_column(&Column::new(name, Kind::I64))?;
    if names.len() > MAX_COLUMNS {
        return Err(Error::invalid(format!("a map has at most {MAX_COLUMNS} columns")));
    }
    if names.insert(name.to_owned()) {
        return Ok(());
    }
    Err(Error::invalid(format!("there are two columns `{name}`"))
        .hint("Embergrid adds this column: give it a name that neither the key nor another column has"))
}

fn check_deadline(ms: u32) -> Result<u32> {
    if (1..=MAX_DEADLINE_MS).contains(&ms) {
        return Ok(ms);
    }
    Err(Error::invalid(format!("`deadline_ms` is {ms}, but must be from 1 to {MAX_DEADLINE_MS}")))
}

fn check_sections(count: usize) -> Result<()> {
    if count <= MAX_SECTIONS {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the context has {count} tables of windows and lookups, more than the limit of {MAX_SECTIONS}"
    ))
    .hint("combine some of them: one table can have many features or columns"))
}

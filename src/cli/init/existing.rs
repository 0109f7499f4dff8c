//! Finds earlier versions of the model and its map, in the output directory and in the cluster.
//!
//! `embergrid init` is run again for each new version of a model. It must then continue the version numbers,
//! and extend the map and its binding (the definition that scores the map's rows with the model) rather than
//! start over. The cluster is optional: if it does not answer in time, only the files count.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use embergrid_api::resource::{
    binding::{BindingFile, BindingSpec},
    map::MapSpec,
    model::{OutputStatus, VersionStatus},
};
use embergrid_base::row::{
    ADMITTED, BACKFILL, CONTEXT, CORRECTED, CREATED, Column, Kind, LABELS_ADMITTED, Schema,
    enrichment::{Enrichment, Section},
    label::time_columns,
    schema_file::MapFile,
};
use embergrid_catalog::{Manifest, ModelVersion, OutputRole, OutputSignature};
use embergrid_client::Description;
use embergrid_definitions::{enrich::with_columns, rolling::with_features};
use embergrid_types::{Error, Result, SchemaId, is_same_class};

use super::output_dir::ALIAS;
use crate::command_env::{CommandEnv, read_text};

/// The timeout for the cluster's answer. `init` also works without a cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// The definitions that a new version must be compatible with.
#[derive(Debug, Default)]
pub(super) struct Existing {
    /// The highest version so far; 0 if there is none.
    pub(super) version: u32,
    /// The features of that version, in order.
    pub(super) features: Vec<String>,
    /// The latest version that the cluster has.
    pub(super) deployed: Option<VersionStatus>,
    /// The outputs of the cluster's version: the one that scores the map, else the latest.
    pub(super) outputs: Vec<OutputStatus>,
    /// The model output that fills each score column, in the cluster's binding of this model that the new
    /// binding will replace.
    pub(super) held: BTreeMap<String, String>,
    /// The maps that the cluster scores with the model's alias.
    pub(super) scored_maps: Vec<String>,
    pub(super) map: Option<MapFile>,
    /// The spec of that map, from which a wider schema file is written.
    pub(super) spec: Option<MapSpec>,
    /// Stand-ins for the other maps from which this one copies columns; see [`stand_in`].
    pub(super) looked_up: Vec<MapFile>,
    /// The latest schema file, if it has all columns of the map.
    pub(super) schema: Option<Document>,
    /// The latest binding file.
    pub(super) binding: Option<Document>,
    /// The cluster's bindings of the map, by name.
    pub(super) applied: BTreeMap<String, BindingSpec>,
}

/// A file that `init` writes, or keeps.
#[derive(Clone, Debug)]
pub(super) struct Document {
    pub(super) path: PathBuf,
    pub(super) text: String,
    pub(super) is_new: bool,
}

impl Existing {
    /// Reads the latest schema and binding of a map from the output directory.
    pub(super) fn of_map(out: &Path, map: &str) -> Result<Self> {
        let schema = latest(out, map, "schema.toml")?;
        let binding = latest(out, map, "binding.toml")?;
        let map = schema
            .as_ref()
            .map(|file| MapSpec::parse_file(&file.path.to_string_lossy(), &file.text))
            .transpose()?;
        let spec = map.as_ref().map(MapSpec::of);
        Ok(Existing { map, spec, schema, binding, ..Existing::default() })
    }

    /// The model that the binding file names.
    pub(super) fn bound_model(&self) -> Result<Option<String>> {
        let parse = |file: &Document| BindingFile::parse(&file.path.to_string_lossy(), &file.text);
        Ok(self.binding.as_ref().map(parse).transpose()?.and_then(|binding| Some(binding.spec.model?.name)))
    }

    /// Reads the latest version in a model's directory.
    pub(super) fn read_versions(&mut self, dir: &Path) -> Result<()> {
        self.version = names(dir).filter_map(|name| name.parse().ok()).max().unwrap_or(0);
        let path = dir.join(self.version.to_string()).join("manifest.toml");
        if path.exists() {
            let manifest = Manifest::parse(&path.to_string_lossy(), &read_text(&path)?)?;
            self.features = manifest.features().cloned().collect();
        }
        Ok(())
    }

    /// Adds the cluster's definitions. Those that are unreachable or hidden from this user are ignored.
    pub(super) fn ask_cluster(&mut self, env: &CommandEnv, map: &str, model: &str) {
        let alias = format!("{model}@{ALIAS}");
        let asking = async {
            let client = env.connect().await.ok()?;
            let described = async {
                Ok::<_, Error>((client.describe(map).await?, client.get::<MapSpec>(map).await?.spec))
            };
            Some((described.await, client.model(model).await, client.bindings().await))
        };
        let answer = env.block_on(async { Ok(tokio::time::timeout(CLUSTER_TIMEOUT, asking).await) });
        let Ok(Ok(Some((described, versions, bindings)))) = answer else { return };

        let bindings = bindings.unwrap_or_default();
        let of_map = bindings.iter().filter(|binding| binding.spec.map == map);
        self.applied = of_map.map(|binding| (binding.name.clone(), binding.spec.clone())).collect();

        // `init` names a binding after its map, so this is the one that a new binding replaces.
        let replaced = bindings.iter().find(|binding| {
            binding.name == map && binding.spec.map == map && binding.spec.model_name() == Some(model)
        });
        let serving = replaced.and_then(|binding| binding.status.model_version);
        self.held = replaced.map(|binding| binding.status.outputs.clone()).unwrap_or_default();

        let following = bindings
            .into_iter()
            .filter(|binding| binding.spec.model.as_ref().is_some_and(|model| model.to_string() == alias));
        self.scored_maps = following.map(|binding| binding.spec.map).collect();

        if let Ok((map, spec)) = described {
            let map = MapFile { expiry: spec.expiry().unwrap_or_default(), ..described_map(map) };
            let mut columns = map.schema.iter().flat_map(|schema| schema.columns());
            if columns.any(|column| !self.has_column(&column.name)) {
                // The map has outgrown the schema file in the output directory, or there is no such file.
                self.map = Some(map);
                self.spec = Some(spec);
                self.schema = None;
            }
        }

        let Ok(mut model) = versions.map(|model| model.status) else { return };
        let serving = model.versions.iter().find(|version| Some(version.version) == serving);
        self.outputs =
            serving.or(model.versions.last()).map(|version| version.outputs.clone()).unwrap_or_default();

        self.deployed = model.versions.pop();
        if let Some(latest) = self.deployed.as_ref().filter(|latest| latest.version > self.version) {
            self.features = latest.inputs.iter().flat_map(|input| input.features.clone()).collect();
        }
        self.version = self.version.max(model.next_version.saturating_sub(1));
    }

    /// The number of the cluster's latest version, if `version` is the same model.
    ///
    /// A release job may be retried. If its second run wrote another version of the same model, a rollback
    /// would return to that model. A node does not prevent this, because the manifest states a number.
    pub(super) fn repeated_by(&self, version: &ModelVersion) -> Option<u32> {
        let latest = self.deployed.as_ref()?;
        (latest.fingerprint == version.fingerprint().to_string()).then_some(latest.version)
    }

    /// Finds the maps from which this map copies columns (the lookups of its context), in the cluster or else
    /// in the output directory. The trial, which scores the sample locally, needs their types.
    pub(super) fn find_looked_up(&mut self, env: &CommandEnv, out: &Path, map: &str) -> Result<()> {
        let lookups = self.map.iter().flat_map(|file| file.enrichment.lookups());
        let names: BTreeSet<&str> =
            lookups.map(|lookup| lookup.map.as_str()).filter(|name| *name != map).collect();

        for name in names {
            let asking = async { env.connect().await.ok()?.describe(name).await.ok() };
            let answer = env.block_on(async { Ok(tokio::time::timeout(CLUSTER_TIMEOUT, asking).await) });
            let found = match answer {
                Ok(Ok(Some(description))) => Some(described_map(description)),
                _ => Existing::of_map(out, name)?.map.map(with_window_columns).transpose()?,
            };

            let missing = || {
                Error::not_found(format!(
                    "the map `{map}` looks up the map `{name}`, whose definition was not found"
                ))
                .hint(format!(
                    "connect to a cluster that has it, or copy `{name}.schema.toml` into {}",
                    out.display()
                ))
            };
            self.looked_up.push(stand_in(found.ok_or_else(missing)?)?);
        }
        Ok(())
    }

    /// The map's labels, and the columns of their times. No model may read them.
    pub(super) fn labels(&self) -> Vec<String> {
        let labels = self.spec.iter().flat_map(|spec| &spec.columns).filter(|column| column.label);
        let times = labels
            .clone()
            .filter(|label| label.kind == Kind::Bool)
            .flat_map(|label| time_columns(&label.name).map(|(name, _)| name));
        labels.map(|label| label.name.clone()).chain(times).collect()
    }

    /// Whether `outputs` cover those of the cluster's version, with the same standard names and classes. The
    /// predicted class is optional if there are probabilities.
    pub(super) fn is_matched_by(&self, outputs: &[OutputSignature]) -> bool {
        let has_probabilities = outputs.iter().any(|output| output.role == OutputRole::Probabilities);
        let is_optional = |old: &OutputStatus| {
            has_probabilities && old.standard_name.as_deref() == Some("label") && self.outputs.len() > 1
        };
        let matches = |old: &OutputStatus, new: &OutputSignature| {
            let labels = if old.classes.is_empty() { &old.elements } else { &old.classes };
            old.standard_name.as_deref() == new.standard_name(outputs)
                && (old.standard_name.is_some() || old.name == new.name)
                && labels.len() == new.labels().count()
                && labels.iter().all(|label| new.labels().any(|other| is_same_class(label, other)))
        };

        self.outputs.iter().all(|old| is_optional(old) || outputs.iter().any(|new| matches(old, new)))
    }

    /// Whether the map has a *context*: values that a write reads from other rows. Old rows must then be
    /// loaded with `--history`, or they would get today's values.
    pub(super) fn has_context(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.enrichment.active().next().is_some())
    }

    /// Whether the map has the column, including those that the grid adds.
    pub(super) fn has_column(&self, name: &str) -> bool {
        let Some(map) = &self.map else { return false };
        let mut features = map.rolling.iter().flat_map(|rolling| &rolling.features);
        map.schema.as_ref().is_some_and(|schema| schema.column(name).is_some())
            || features.any(|feature| feature.name == name)
            || (map.rolling.is_some() && [CREATED, ADMITTED, LABELS_ADMITTED].contains(&name))
            || (map.is_event_map() && name == CORRECTED)
            || map.enrichment.sections.iter().any(|section| adds_column(section, name))
            || map.enrichment.computed.iter().any(|computed| computed.name == name)
            || self.labels().iter().any(|label| label == name)
    }
}

/// Whether a section, which is one read of a map's context, adds this column to the map.
fn adds_column(section: &Section, name: &str) -> bool {
    [CONTEXT, BACKFILL].contains(&name)
        || match section {
            Section::Windows(windows) => windows.features.iter().any(|feature| feature.name == name),
            Section::Dropped => false,
            Section::Lookup(lookup) => {
                lookup.name == name || lookup.columns.iter().any(|column| lookup.copy_of(column) == name)
            }
        }
}

/// The key and all columns of a map of the cluster.
fn described_map(map: Description) -> MapFile {
    MapFile {
        key_name: map.key_name,
        key_kind: map.key_kind,
        schema: map.schema.as_deref().cloned(),
        ..MapFile::plain(map.name)
    }
}

/// Adds the columns of its features to a map from a file, as the cluster would.
fn with_window_columns(mut map: MapFile) -> Result<MapFile> {
    if let (Some(schema), Some(rolling)) = (&mut map.schema, &map.rolling) {
        let sections = map.enrichment.windows().cloned().map(Section::Windows).collect();
        let windows = Enrichment { sections, ..Enrichment::default() };
        let no_other = |_: &str| Err(Error::internal("windows look up no map"));

        *schema = with_features(schema, map.key_kind, rolling)?;
        *schema = with_columns(schema, map.key_kind, Some(rolling), &windows, &no_other)?;
    }
    Ok(map)
}

/// A map with the same key and column types, which depends on no other: clients write all of its columns.
fn stand_in(map: MapFile) -> Result<MapFile> {
    let written = |schema: Schema| {
        let visible = schema.columns().iter().filter(|column| !column.is_hidden());
        let columns = visible.map(|column| Column::new(column.name.clone(), column.kind).nullable());
        Schema::new(SchemaId::default(), columns.collect())
    };
    let schema = map.schema.map(written).transpose()?;
    Ok(MapFile { key_name: map.key_name, key_kind: map.key_kind, schema, ..MapFile::plain(map.map) })
}

/// Reads the file `STEM.vN.ENDING` with the highest number, or else `STEM.ENDING`.
fn latest(out: &Path, stem: &str, ending: &str) -> Result<Option<Document>> {
    let number = |name: &str| match name.strip_prefix(stem)?.strip_suffix(ending)?.strip_suffix('.')? {
        "" => Some(0_u32),
        version => version.strip_prefix(".v")?.parse().ok(),
    };
    let Some((_, name)) = names(out).filter_map(|name| Some((number(&name)?, name))).max() else {
        return Ok(None);
    };
    let path = out.join(name);
    Ok(Some(Document { text: read_text(&path)?, path, is_new: false }))
}

/// The names of a directory's entries; empty if it cannot be read.
fn names(dir: &Path) -> impl Iterator<Item = String> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

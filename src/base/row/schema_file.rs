//! The definition of a map after it was parsed and checked. The syntax that users write is
//! `resource::map::MapSpec`.
//!
//! A *plain map* holds opaque bytes, and a *feature map* has rows with typed columns. The *catalog*, the
//! cluster's metadata, creates the map from this definition.

use embergrid_types::{Error, KeyKind, Result, SchemaId, is_deceptive, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Expiry, Schema, enrichment::Enrichment, latest::Latest, rolling_file::Rolling};

/// The definition of a map, as its spec or its schema file gives it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MapFile {
    /// The map's name.
    pub map: String,
    /// The name of the key, as files with rows call it; a feature map has one.
    pub key_name: Option<String>,
    /// The type of the keys; `None` for a plain map that accepts any.
    pub key_kind: Option<KeyKind>,
    /// Whether its rows are indexed by their affinity, the column that decides their partition.
    #[serde(default)]
    pub has_affinity_index: bool,
    /// A feature map's columns, under schema id 0 until the catalog gives one; `None` for a plain map.
    pub schema: Option<Schema>,
    /// The policy for writes at the memory limit.
    #[serde(default)]
    pub when_full: WhenFull,
    /// Whether the rows are events, which their first write fixes, even without rolling features.
    #[serde(default)]
    pub events: bool,
    /// The rolling features: aggregates over earlier events. The catalog adds their columns to the schema.
    #[serde(default)]
    pub rolling: Option<Rolling>,
    /// The labels, the context and the computed columns. The catalog adds their columns to the schema.
    #[serde(default)]
    pub enrichment: Enrichment,
    /// When rows expire.
    #[serde(default)]
    pub expiry: Expiry,
    /// Its archive, which keeps the events after they have left memory.
    #[serde(default)]
    pub archive: Option<ArchiveSettings>,
    /// The limit of its rows and window states in the whole cluster, in bytes.
    #[serde(default)]
    pub max_memory: Option<u64>,
    /// Whether a change of how its rows are scored and decided needs a second approver.
    #[serde(default)]
    pub requires_approval: bool,
}

/// The settings of a map's archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSettings {
    /// The name of the connection that has the files.
    pub connection: String,
    /// The archive's directory, relative to the connection and without a slash at its end.
    pub path: String,
    /// The age at which events are deleted from the archive, in milliseconds. `None` keeps them for ever.
    pub keep_ms: Option<u64>,
    /// The longest wait of an event for the archiver, in milliseconds, if the spec states it.
    pub max_age_ms: Option<u64>,
}

/// The policy for a write that adds bytes while a node that must store them is at its memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WhenFull {
    /// Reject the write.
    #[default]
    Refuse,
    /// Remove rarely read rows of this map, also to free memory for other maps. Only for plain maps.
    Evict,
}

impl MapFile {
    /// A map of opaque bytes with keys of any kind.
    pub fn plain(map: impl Into<String>) -> Self {
        MapFile {
            map: map.into(),
            key_name: None,
            key_kind: None,
            has_affinity_index: false,
            schema: None,
            when_full: WhenFull::default(),
            events: false,
            rolling: None,
            enrichment: Enrichment::default(),
            expiry: Expiry::default(),
            archive: None,
            max_memory: None,
            requires_approval: false,
        }
    }

    /// Whether the first write of a key fixes its row.
    pub fn is_event_map(&self) -> bool {
        self.events || self.rolling.is_some()
    }

    /// Its `[rolling.latest]`.
    pub fn latest(&self) -> Option<&Latest> {
        self.rolling.as_ref()?.latest.as_ref()
    }
}

/// Rejects a name with control characters, which could make it look like another name where it is shown.
pub fn check_letters(what: &str, name: &str) -> Result<()> {
    if !name.contains(is_deceptive) {
        return Ok(());
    }
    Err(Error::invalid(format!("`{}` cannot name a {what}", shown_name(name)))
        .hint("a name cannot have control characters, including those that set the text direction"))
}

/// Rejects a column that no schema file may have, whatever the others are.
pub fn check_column(column: &Column) -> Result<()> {
    check_letters("column", &column.name)?;
    Schema::new(SchemaId(0), vec![column.clone()]).map(drop)
}

//! Entry processors: WebAssembly modules that read and change one row on its primary.
//!
//! The catalog holds the numbered versions of each processor and their aliases. The modules themselves are
//! stored outside it, as blobs.

use std::{collections::BTreeMap, fmt, sync::Arc};

use embergrid_types::{Error, Result, shown_name};
use serde::{Deserialize, Serialize};

use crate::{
    access::{disclosure::unknown, user::UserId},
    change::listing,
    model::blob::Blob,
    state::Catalog,
};

/// All processors of a cluster, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Processors(pub(crate) BTreeMap<String, Arc<Processor>>);

/// The versions of one processor. It has at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Processor {
    pub(crate) versions: BTreeMap<u32, Arc<ProcessorVersion>>,
    pub(crate) aliases: BTreeMap<String, u32>,
    /// The highest version that it has ever had, since a number is not reused.
    pub(crate) last_version: u32,
}

/// One immutable version of a processor. It is displayed as `name@version`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessorVersion {
    /// The processor's name.
    pub name: String,
    /// The version number, from 1.
    pub version: u32,
    /// Its WebAssembly module.
    pub module: Blob,
}

/// A call of a processor, without the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// `name@alias`, `name@1`, or `name` for the highest version.
    pub processor: String,
    /// The argument as JSON; empty for null.
    pub argument: String,
    /// The caller, who needs the grant for each model that the processor asks. None in a cluster without
    /// users.
    pub user: Option<UserId>,
}

impl Processors {
    /// The version that `name`, `name@alias` or `name@1` refers to.
    ///
    /// # Errors
    /// `not_found`.
    pub fn select(&self, reference: &str) -> Result<&Arc<ProcessorVersion>> {
        let Some((name, selector)) = reference.split_once('@') else {
            let highest = self.named(reference)?.versions.values().next_back();
            return highest.ok_or_else(|| unknown("processor", reference));
        };

        let Processor { versions, aliases, .. } = &**self.named(name)?;
        let number = aliases.get(selector).copied().or_else(|| selector.parse().ok());
        if let Some(version) = number.and_then(|number| versions.get(&number)) {
            return Ok(version);
        }

        let known: Vec<_> =
            aliases.keys().cloned().chain(versions.keys().rev().map(u32::to_string)).collect();
        let message = format!("the processor `{name}` has no version or alias `{}`", shown_name(selector));
        Err(Error::not_found(message).hint(format!("it has {}", listing(known.iter().map(String::as_str)))))
    }

    /// All versions of all processors.
    pub fn versions(&self) -> impl Iterator<Item = &Arc<ProcessorVersion>> {
        self.0.values().flat_map(|processor| processor.versions.values())
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Arc<Processor>> {
        self.0.get(name).ok_or_else(|| {
            unknown("processor", name)
                .hint("see `embergrid processor list`, or deploy it: `embergrid processor deploy`")
        })
    }
}

impl Catalog {
    /// The entry processors.
    pub fn processors(&self) -> &Processors {
        &self.stored.processors
    }
}

impl Invocation {
    /// The bytes of its texts.
    pub fn size(&self) -> usize {
        self.processor.len() + self.argument.len()
    }
}

impl fmt::Display for ProcessorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.version)
    }
}

//! Deploys, loads and deletes the WebAssembly modules of entry processors, which read and change one row.
//!
//! The catalog names a module by the digest of its file. Each node compiles the modules of a new catalog
//! before it switches to it. A module that cannot be loaded is kept as an error, which its calls get until a
//! retry succeeds.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::model::check_alias;
use embergrid_catalog::{Blob, Catalog, Command, ProcessorVersion, Response, supervisor::MemoryOwner};
use embergrid_control::try_blocking;
use embergrid_types::{Class, Digest, Error, Result, check_name};

use super::Processors;
use crate::{
    budget::{Reservation, Tenant},
    runtime::Grid,
    sandbox::Module,
};

impl Grid {
    /// Compiles and instantiates a module, stores it on every node that is up, and adds it to the catalog.
    /// Returns its version, and whether that is new. One trial is enough, because an interpreter behaves
    /// alike on all nodes.
    pub async fn deploy_processor(
        &self,
        name: &str,
        bytes: Bytes,
        alias: Option<String>,
    ) -> Result<(u32, bool)> {
        check_name("processor", name)?;
        if let Some(alias) = &alias {
            check_alias(alias)?;
        }

        let _one_at_a_time = self.inner.deploys.exclusive.lock().await;
        let loaded = self.inner.shared.processors.modules.read().get(&Digest::of(&bytes)).cloned();
        let budget = self.budget().clone();
        let compiled = match loaded {
            Some(Ok(module)) => module,
            _ => {
                compile(bytes.clone(), move |size| {
                    budget.reserve(MemoryOwner::Modules, Tenant::ANONYMOUS, size)
                })
                .await?
            }
        };
        self.instantiate(compiled, Tenant::ANONYMOUS).await?;

        let module = self.store_blob(bytes).await?;
        match self.propose(Command::AddProcessor { name: name.to_owned(), module, alias }).await? {
            Response::Processor { version, is_new } => Ok((version, is_new)),
            other => {
                Err(Error::internal(format!("expected a processor from the control group, got {other:?}")))
            }
        }
    }
}

impl Processors {
    pub(super) fn module(&self, version: &ProcessorVersion) -> Result<Arc<Module>> {
        let removed = || Err(Error::unavailable("it was removed before the call began").hint("retry"));
        self.modules.read().get(&version.module.digest).cloned().unwrap_or_else(removed)
    }
}

/// Loads the modules that are new in a catalog, and deletes those that it no longer names. A failure is left
/// to [`repair`].
pub(in crate::runtime) async fn follow(grid: &Grid, catalog: &Catalog) {
    let modules = &grid.inner.shared.processors.modules;
    let mut unused: BTreeSet<_> = modules.read().keys().copied().collect();
    for version in Vec::from_iter(catalog.processors().versions()) {
        let digest = version.module.digest;
        unused.remove(&digest);
        if !modules.read().contains_key(&digest) {
            let loaded = load(grid, version.module).await;
            modules
                .write()
                .insert(digest, loaded.inspect_err(|error| tracing::error!(processor = %version, "{error}")));
        }
    }

    // Delete nothing during a deploy at this node: it may have stored the same file again, and this may be
    // its last copy. A later call deletes the files that are still unused.
    let Ok(_no_deploy) = grid.inner.deploys.exclusive.try_lock() else { return };
    for version in grid.catalog().processors().versions() {
        unused.remove(&version.module.digest);
    }
    for digest in unused {
        modules.write().remove(&digest);
        grid.inner.shared.processors.instances.remove(digest);
        grid.delete_blob(digest).await;
    }
}

/// Retries the modules that are unavailable. Returns whether there were any.
pub(in crate::runtime) async fn repair(grid: &Grid) -> bool {
    let modules = &grid.inner.shared.processors.modules;
    let mut failed: BTreeSet<Blob> =
        grid.catalog().processors().versions().map(|version| version.module).collect();
    failed.retain(|blob| modules.read().get(&blob.digest).is_some_and(Result::is_err));
    for blob in &failed {
        let loaded = load(grid, *blob).await;
        modules.write().insert(blob.digest, loaded);
    }
    !failed.is_empty()
}

async fn load(grid: &Grid, blob: Blob) -> Result<Arc<Module>> {
    let unavailable =
        |cause: Error| Error { class: Class::Unavailable, ..cause.within("its module cannot be loaded") };
    let bytes = grid.inner.control.fetch_sized(blob.digest, blob.bytes).await;
    let bytes = bytes.map_err(|cause| {
        unavailable(cause).hint("start a node that has it, or deploy the same file again")
    })?;

    let budget = grid.budget().clone();
    compile(bytes, move |size| budget.reserve_accepted(MemoryOwner::Modules, Tenant::ANONYMOUS, size))
        .await
        .map_err(unavailable)
}

async fn compile(
    bytes: Bytes,
    reserve: impl FnOnce(usize) -> Result<Reservation> + Send + 'static,
) -> Result<Arc<Module>> {
    try_blocking("failed to compile the module", move || Module::compile(&bytes, reserve).map(Arc::new)).await
}

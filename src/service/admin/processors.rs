//! Versions of entry processors: deployment and removal.

use futures_util::FutureExt;

use crate::{Caller, Service};
use embergrid_base::types::Result;
use embergrid_client::wire::v1;
use embergrid_core::catalog::{Action, Command};

impl Service {
    /// Deploys a version of a processor. A deploy that fails has changed nothing.
    pub async fn deploy_processor(
        &self,
        caller: &Caller,
        request: v1::DeployProcessorRequest,
    ) -> Result<v1::DeployProcessorReply> {
        let v1::DeployProcessorRequest { name, module, alias } = request;
        let act = caller.begin("Admin/DeployProcessor", Action::DeployProcessor(&name), &name)?;
        let (version, created) =
            self.perform(act, self.grid.deploy_processor(&name, module, alias).boxed()).await?;
        Ok(v1::DeployProcessorReply { version, created })
    }

    /// Removes one version of a processor.
    pub async fn remove_processor_version(&self, caller: &Caller, name: &str, version: u32) -> Result<()> {
        let act = caller.begin(
            "Admin/RemoveProcessor",
            Action::DeployProcessor(name),
            &format!("{name}@{version}"),
        )?;
        self.propose(act, Command::RemoveProcessor { name: name.to_owned(), version }).await.map(drop)
    }
}

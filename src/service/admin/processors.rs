//! The handlers that deploy and remove versions of entry processors, the WebAssembly modules that read and
//! change one row on its primary. They add the version and its digest to the audit record, and leave the work
//! to the node.

use embergrid_api::admin::{DeployProcessor, DeployedProcessor, Done, RemoveProcessor};
use embergrid_catalog::Command;
use embergrid_types::{Digest, Result, shown_name};

use crate::{
    access::{Context, Handle, audit::detail},
    service::Service,
};

impl Handle<DeployProcessor> for Service {
    async fn handle(&self, cx: &mut Context, request: DeployProcessor) -> Result<DeployedProcessor> {
        let DeployProcessor { processor: name, module, alias } = request;
        cx.act.add_details(alias.iter().map(|alias| format!("alias {}", shown_name(alias))));
        cx.act.add_details([format!("module {}", Digest::of(&module))]);

        let (version, created) = self.grid.deploy_processor(&name, module.into(), alias.clone()).await?;
        cx.act.add_details([format!("{name}@{version}")]);
        Ok(DeployedProcessor { name, version, created, alias })
    }
}

impl Handle<RemoveProcessor> for Service {
    async fn handle(&self, cx: &mut Context, request: RemoveProcessor) -> Result<Done> {
        let RemoveProcessor { processor: name, version } = request;
        let reference = format!("{}@{version}", shown_name(&name));
        cx.act.add_details(detail::processor(&cx.catalog, &reference));
        cx.act.set_subject(reference);
        self.grid.propose(Command::RemoveProcessor { name, version }).await.map(|_| Done {})
    }
}

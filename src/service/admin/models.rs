//! Models: deployment, aliases and removal.

use futures_util::{FutureExt, future::BoxFuture};

use crate::{Caller, Service};
use embergrid_base::types::Result;
use embergrid_core::catalog::{Action, Command, Model};
use embergrid_node::runtime::{Deployed, Package};

impl Service {
    /// Deploys a version of the model `name` on every node. `upload` receives its files, and is polled only if the caller may
    /// deploy. A deploy that fails has changed nothing.
    pub async fn deploy(
        &self,
        caller: &Caller,
        name: &str,
        upload: BoxFuture<'_, Result<Package>>,
    ) -> Result<Deployed> {
        let act = caller.begin("Admin/Deploy", Action::Deploy(name), name)?;
        let work = async {
            let package = upload.await?;
            // The token may have been revoked during the upload.
            caller.check("Admin/Deploy", Action::Deploy(&package.name))?;
            self.grid.deploy(package).await
        };
        self.perform(act, work.boxed()).await
    }

    /// The models that the caller may see, with their names.
    pub fn list_models(&self, caller: &Caller) -> Result<Vec<(String, Model)>> {
        caller.check("Admin/ListModels", Action::Connect)?;
        let catalog = self.grid.catalog();
        let models = catalog.models().iter().filter(|(name, _)| caller.may(Action::DescribeModel(name)));
        Ok(models.map(|(name, model)| (name.clone(), Model::clone(model))).collect())
    }

    /// The versions and aliases of a model.
    pub fn describe_model(&self, caller: &Caller, name: &str) -> Result<Model> {
        caller.check("Admin/DescribeModel", Action::DescribeModel(name))?;
        Ok(Model::clone(self.grid.catalog().model(name)?))
    }

    /// Points an alias, and the bindings that follow it, to a version. Returns the model as it is then.
    pub async fn set_alias(&self, caller: &Caller, model: &str, alias: &str, version: u32) -> Result<Model> {
        let act = caller.begin("Admin/SetAlias", Action::Deploy(model), &format!("{model}@{alias}"))?;
        self.propose(act, Command::SetAlias { model: model.to_owned(), alias: alias.to_owned(), version })
            .await?;
        Ok(Model::clone(self.grid.catalog().model(model)?))
    }

    /// Removes one version of a model, or all of them.
    pub async fn remove_model(&self, caller: &Caller, name: &str, version: Option<u32>) -> Result<()> {
        let (subject, command) = match version {
            Some(version) => {
                (format!("{name}@{version}"), Command::RemoveModel { model: name.to_owned(), version })
            }
            None => (name.to_owned(), Command::DropModel { name: name.to_owned() }),
        };
        let act = caller.begin("Admin/RemoveModel", Action::Deploy(name), &subject)?;
        self.propose(act, command).await.map(drop)
    }
}

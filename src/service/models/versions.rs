//! Deploys and removes the versions of models, and adds to reports what this node has measured of their
//! speed. The grid does the deployment itself; this file checks the grants and fills in the audit record.

use embergrid_api::{
    admin::{Leftovers, RemoveModel},
    resource::{
        Applied, Spec,
        binding::{BindingSpec, Mode},
        model::ModelStatus,
    },
};
use embergrid_catalog::{Action, Catalog, Command, ModelVersion};
use embergrid_node::{
    runtime::{Deployed, Package},
    scoring::{deadline_warning, suggested_deadline_ms},
};
use embergrid_types::{Digest, Result, shown_name};
use futures_util::{FutureExt, future::BoxFuture};

use crate::{
    access::{Caller, Context, Handle, audit::detail},
    service::Service,
};

impl Handle<RemoveModel> for Service {
    async fn handle(
        &self,
        cx: &mut Context,
        RemoveModel { model, version }: RemoveModel,
    ) -> Result<Leftovers> {
        let reference = format!("{}@{version}", shown_name(&model));
        cx.act.add_details(detail::model(&cx.catalog, &reference));
        cx.act.set_subject(reference);

        self.grid.propose(Command::RemoveModel { model: model.clone(), version }).await?;
        Ok(Leftovers {
            leftovers: self.grid.catalog().model_removal_warning(&model, version).into_iter().collect(),
        })
    }
}

impl Service {
    /// Deploys a version of the model `name` on every node. `upload` receives its files, and is polled only
    /// if the caller may deploy. A deploy that fails has changed nothing.
    pub async fn deploy(
        &self,
        caller: &Caller,
        name: &str,
        upload: BoxFuture<'_, Result<Package>>,
    ) -> Result<Deployed> {
        // `act` is the audit record of the deployment.
        let mut act = caller.begin("Admin/Deploy", Action::Deploy(name), &shown_name(name))?;

        // The upload is not part of the audited work below, because an abandoned upload has changed nothing.
        let package = upload.await;
        let manifest = package.iter().flat_map(|package| &package.manifest);
        act.add_details(manifest.map(|text| format!("manifest {}", Digest::of(text.as_bytes()))));

        let work = async {
            let package = package?;
            // The token may have been revoked during the upload.
            caller.check("Admin/Deploy", Action::Deploy(&package.name))?;
            self.grid.deploy(package, caller.id()).await
        };
        let details = |Deployed { name, version, digest, alias, .. }: &Deployed| {
            let followers =
                alias.iter().flat_map(|alias| detail::followers(&self.grid.catalog(), name, alias));
            let alias = alias.iter().map(|alias| format!("alias {alias}"));
            alias.chain([detail::version(name, *version, *digest)]).chain(followers).collect()
        };
        act.perform(work.boxed(), details).await
    }

    /// A dry run of [`deploy`](Self::deploy), on this node only. Returns the version that it would add.
    pub async fn describe_upload(
        &self,
        caller: &Caller,
        name: &str,
        upload: BoxFuture<'_, Result<Package>>,
    ) -> Result<ModelVersion> {
        let subject = format!("dry run of {}", shown_name(name));
        let mut act = caller.begin("Admin/Deploy", Action::Deploy(name), &subject)?;
        let described = async { self.grid.describe_package(upload.await?).await }.boxed().await;
        act.end_rate_limited(described.as_ref().err());
        described
    }

    /// Adds each version's executor on this node to a model's status.
    pub(crate) fn observe_model(
        &self,
        catalog: &Catalog,
        name: &str,
        mut status: ModelStatus,
    ) -> Result<ModelStatus> {
        let versions = catalog.model(name)?.versions().values();
        for (reported, version) in status.versions.iter_mut().zip(versions) {
            reported.execution = Some(self.grid.describe_execution(version));
            reported.suggested_deadline_ms = self.latency_us(version).map(suggested_deadline_ms);
        }
        Ok(status)
    }

    /// Adds a warning to each applied binding, which ties a model to a map, if its model is too slow for the
    /// time that a write waits for its score.
    pub(crate) fn warn_of_slow_models(&self, catalog: &Catalog, report: &mut [Applied]) {
        let warning = |name: &str| {
            let binding = catalog.binding(name).ok().filter(|binding| binding.spec.mode == Mode::Sync)?;
            deadline_warning(self.latency_us(catalog.model_of(binding).ok()??)?, binding.spec.deadline_ms)
        };
        for applied in report.iter_mut().filter(|applied| applied.resource.kind == BindingSpec::KIND) {
            applied.changes.extend(warning(&applied.resource.name));
        }
    }

    fn latency_us(&self, version: &ModelVersion) -> Option<u64> {
        self.grid.loaded_model(version).ok()?.latency_us()
    }
}

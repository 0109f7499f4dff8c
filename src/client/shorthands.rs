//! Shorthands for the usual administrative calls on maps, models and *bindings*. A binding ties a model to a
//! map, so that each written row is scored. Most shorthands build a request for [`Client::call`]. The
//! deployment of a model has a gRPC method of its own, which streams its files.

use bytes::Bytes;
use embergrid_api::{
    admin::{Apply, Effect, RemoveModel, Status},
    report::status::ClusterStatus,
    resource::{Applied, Json, Spec, Typed, binding::BindingSpec, map::MapSpec, model::ModelSpec},
};
use embergrid_types::{Class, Result, Timestamp};

use super::{Client, Description, channel};
use crate::wire::{
    file_pieces,
    v1::{self, deploy_request::Part},
};

/// A model version to upload: the files of its directory.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    /// The model's name.
    pub name: String,
    /// The version number. The default is the number in the manifest, or else the next number. A model that
    /// is identical to the latest version keeps that version's number.
    pub version: Option<u32>,
    /// The end of its training data, which overrides the manifest's.
    pub trained_until: Option<Timestamp>,
    /// An alias to move to this version.
    pub alias: Option<String>,
    /// Moves the alias even if a binding that follows it fills a vector column.
    pub force: bool,
    /// The text of the manifest.
    pub manifest: Option<String>,
    /// The path of the model among the files.
    pub model_file: String,
    /// Each file, as its path within the directory and its content.
    pub files: Vec<(String, Bytes)>,
    /// The path of the reference data among the files. Drift reports and explanations use this data. It is a
    /// `.csv`, `.jsonl` or `.parquet` file with at least 1,000 rows and a column for each feature.
    pub reference: Option<String>,
    /// Deploys even if the reference data is too small or does not fit the model. The reply reports the
    /// problem.
    pub is_reference_optional: bool,
}

/// The purpose of uploading a model.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Upload {
    Deploy,
    /// One node loads and describes the model, and nothing is deployed.
    DryRun,
}

impl Client {
    /// Creates or alters a map. `schema` is the text of a schema file. Without a schema, the map is a plain
    /// map, which stores bytes.
    ///
    /// To give a plain map settings such as `ttl` or `max_idle`, pass a file with `kind = "plain"`.
    ///
    /// On an existing map, you can add nullable columns and change the rolling features, `ttl`, `max_idle`,
    /// `lateness`, `keep` and `future`. Any other difference is a conflict.
    ///
    /// The client repeats the call if its connection breaks. The call may then report its own change as
    /// [`Unchanged`](crate::resource::Outcome::Unchanged).
    pub async fn create_map(&self, name: &str, schema: Option<&str>) -> Result<Applied> {
        self.create_map_with(name, schema, false).await
    }

    /// Like [`create_map`](Self::create_map). With `force`, it accepts a change after which a binding cannot
    /// be rolled back.
    pub async fn create_map_with(&self, name: &str, schema: Option<&str>, force: bool) -> Result<Applied> {
        let request = Apply::document("schema", schema.unwrap_or(r#"kind = "plain""#));
        self.apply_one(Effect::Idempotent, Apply { force, ..request.defining(MapSpec::KIND, Some(name)) })
            .await
    }

    /// Drops a map and its rows.
    pub async fn drop_map(&self, name: &str) -> Result<()> {
        self.delete(MapSpec::KIND, name).await.map(drop)
    }

    /// All maps.
    pub async fn maps(&self) -> Result<Vec<Typed<MapSpec>>> {
        self.list::<MapSpec>().await
    }

    /// Fetches the ids, the schema and the bindings of a map.
    pub async fn describe(&self, name: &str) -> Result<Description> {
        let described = self.call_idempotent(|channel| async move {
            channel::admin(channel).describe_map(v1::DescribeMapRequest { name: name.to_owned() }).await
        });
        Description::new(described.await?)
    }

    /// Uploads a model. It is deployed once every check has passed on every node.
    ///
    /// The call is safe to repeat. Without a version number, uploading a model that is identical to the
    /// latest version adds no new version. The reply then names that version, and `is_new` is false.
    pub async fn deploy(&self, model: Deployment) -> Result<v1::DeployReply> {
        self.upload(model, Upload::Deploy).await
    }

    pub(super) async fn upload(&self, model: Deployment, purpose: Upload) -> Result<v1::DeployReply> {
        let head = v1::DeployHead {
            dry_run: purpose == Upload::DryRun,
            name: model.name,
            version: model.version,
            trained_until_ms: model.trained_until.map(|until| until.0),
            alias: model.alias,
            force: model.force,
            manifest: model.manifest,
            model_file: model.model_file,
            reference: model.reference,
            is_reference_optional: model.is_reference_optional,
        };

        // The upload is one stream: the head, and then the chunks of each file.
        let deployed = self.call_once(|channel| {
            let head = std::iter::once(Part::Head(head.clone()));
            let files = model.files.clone();
            let chunks =
                files.into_iter().flat_map(|(path, content)| file_pieces(path, content)).map(Part::File);
            let parts = head.chain(chunks).map(|part| v1::DeployRequest { part: Some(part) });
            async move { channel::admin(channel).deploy(tokio_stream::iter(parts)).await }
        });
        deployed.await
    }

    /// All models.
    pub async fn models(&self) -> Result<Vec<Typed<ModelSpec>>> {
        self.list::<ModelSpec>().await
    }

    /// One model.
    pub async fn model(&self, name: &str) -> Result<Typed<ModelSpec>> {
        self.get::<ModelSpec>(name).await
    }

    /// Moves a model's alias to a version.
    pub async fn set_alias(&self, model: &str, alias: &str, version: u32) -> Result<Applied> {
        self.set_alias_with(model, alias, version, false).await
    }

    /// Like [`set_alias`](Self::set_alias). With `force`, it also moves a binding that fills a vector column.
    pub async fn set_alias_with(
        &self,
        model: &str,
        alias: &str,
        version: u32,
        force: bool,
    ) -> Result<Applied> {
        let spec = Json::of(&ModelSpec::alias(alias, version)).to_string();
        let request = Apply::document("spec", spec).defining(ModelSpec::KIND, Some(model));
        self.apply_one(Effect::Once, Apply { force, ..request }).await
    }

    /// Removes one version of a model, or with `None` the whole model. Every node frees its memory and its
    /// file. Returns a notice if the scores of stored rows can then no longer be explained.
    ///
    /// The call fails with `conflict` while a binding uses the model, or while an alias points to the version
    /// that you remove.
    pub async fn remove_model(&self, name: &str, version: Option<u32>) -> Result<Vec<String>> {
        let Some(version) = version else { return self.delete(ModelSpec::KIND, name).await };
        Ok(self.call(RemoveModel { model: name.to_owned(), version }).await?.leftovers)
    }

    /// Applies the text of a binding file. Returns the result, and the number of stored rows that have no
    /// score from the binding. That number is 0 if you may not read the map.
    pub async fn apply_binding(&self, definition: &str) -> Result<(Applied, u64)> {
        self.apply_binding_with(definition, false).await
    }

    /// Like [`apply_binding`](Self::apply_binding). With `force`, it accepts a change after which a binding
    /// cannot be rolled back. It also accepts a change of the model version that fills a vector column.
    pub async fn apply_binding_with(&self, definition: &str, force: bool) -> Result<(Applied, u64)> {
        let request = Apply::document("binding", definition).defining(BindingSpec::KIND, None);
        let applied = self.apply_one(Effect::Once, Apply { force, ..request }).await?;

        let binding = applied.resource.clone().typed::<BindingSpec>()?;
        let counted = async { self.map(&binding.spec.map).await?.unscored(&binding.name).await };
        match counted.await {
            Ok(unscored) => Ok((applied, unscored)),
            Err(error) if error.class == Class::Denied => Ok((applied, 0)),
            Err(error) => Err(error.within("the binding is applied, but stored rows were not counted")),
        }
    }

    /// All bindings.
    pub async fn bindings(&self) -> Result<Vec<Typed<BindingSpec>>> {
        self.list::<BindingSpec>().await
    }

    /// Deletes a binding. Stored scores are kept. Returns a notice for each rollback that becomes impossible.
    pub async fn delete_binding(&self, name: &str) -> Result<Vec<String>> {
        self.delete(BindingSpec::KIND, name).await
    }

    /// The status of the cluster, and if requested of each partition.
    pub async fn status(&self, partitions: bool) -> Result<ClusterStatus> {
        self.call(Status { partitions }).await
    }
}

//! Administration of maps, models, bindings and the cluster.

use bytes::Bytes;

use super::{Binding, Client, Defined, Description, channel};
use crate::wire::v1::{self, deploy_request::Part};
use embergrid_base::types::{Result, Timestamp};

/// Files are uploaded in chunks of this size.
const CHUNK_BYTES: usize = 1 << 20;

/// A model version to upload: the files of its folder.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    /// The model's name.
    pub name: String,
    /// Its version; `None`: that of the manifest, or the next one.
    pub version: Option<u32>,
    /// An alias to move to this version.
    pub alias: Option<String>,
    /// The text of the manifest.
    pub manifest: Option<String>,
    /// The path of the model among the files.
    pub model_file: String,
    /// The path within the folder and the content of each file.
    pub files: Vec<(String, Bytes)>,
}

impl Client {
    /// Creates or alters a map: a feature map if given the text of a schema file, otherwise a plain one.
    ///
    /// A plain map with settings such as `ttl` or `max_idle` takes a file with `kind = "plain"`. An existing map takes new
    /// nullable columns, other rolling features, and the file's `ttl`, `max_idle`, `lateness`, `keep` and `future`; any other
    /// difference is a conflict. The same definition again changes nothing, so the call is repeated if its connection breaks; it may
    /// then report its own change as [`Unchanged`](super::MapOutcome::Unchanged).
    pub async fn create_map(&self, name: &str, schema: Option<&str>) -> Result<Defined> {
        let request =
            v1::CreateMapRequest { name: name.to_string(), schema: schema.map(ToString::to_string) };
        let created = self.call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).create_map(request).await }
        });
        created.await?.try_into()
    }

    /// Drops a map and its rows.
    pub async fn drop_map(&self, name: &str) -> Result<()> {
        let request = v1::DropMapRequest { name: name.to_string() };
        let dropped = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).drop_map(request).await }
        });
        dropped.await.map(drop)
    }

    /// All maps.
    pub async fn maps(&self) -> Result<Vec<Description>> {
        let listed = self.call_idempotent(|channel| async move {
            channel::admin(channel).list_maps(v1::ListMapsRequest {}).await
        });
        listed.await?.maps.into_iter().map(Description::new).collect()
    }

    /// One map.
    pub async fn describe(&self, name: &str) -> Result<Description> {
        let request = v1::DescribeMapRequest { name: name.to_string() };
        let described = self.call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).describe_map(request).await }
        });
        Description::new(described.await?)
    }

    /// Uploads a model. It is deployed once every check has passed on every node.
    pub async fn deploy(&self, model: Deployment) -> Result<v1::DeployReply> {
        let head = v1::DeployHead {
            name: model.name,
            version: model.version,
            alias: model.alias,
            manifest: model.manifest,
            model_file: model.model_file,
        };
        let deployed = self.call_once(|channel| {
            let head = std::iter::once(Part::Head(head.clone()));
            let files = model.files.clone();
            let chunks = files.into_iter().flat_map(|(path, content)| chunks(path, content));
            let parts = head.chain(chunks).map(|part| v1::DeployRequest { part: Some(part) });
            async move { channel::admin(channel).deploy(tokio_stream::iter(parts)).await }
        });
        deployed.await
    }

    /// All models.
    pub async fn models(&self) -> Result<Vec<v1::ModelDescription>> {
        let listed = self.call_idempotent(|channel| async move {
            channel::admin(channel).list_models(v1::ListModelsRequest {}).await
        });
        Ok(listed.await?.models)
    }

    /// One model.
    pub async fn model(&self, name: &str) -> Result<v1::ModelDescription> {
        let request = v1::DescribeModelRequest { name: name.to_string() };
        let described = self.call_idempotent(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).describe_model(request).await }
        });
        described.await
    }

    /// Moves a model's alias to a version.
    pub async fn set_alias(&self, model: &str, alias: &str, version: u32) -> Result<v1::ModelDescription> {
        let request = v1::SetAliasRequest { model: model.to_string(), alias: alias.to_string(), version };
        let moved = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).set_alias(request).await }
        });
        moved.await
    }

    /// Removes one version of a model, or with `None` the whole model. Every node frees its memory and its file.
    ///
    /// A conflict while a binding uses it, or an alias names that one version.
    pub async fn remove_model(&self, name: &str, version: Option<u32>) -> Result<()> {
        let request = v1::RemoveModelRequest { name: name.to_string(), version };
        let removed = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).remove_model(request).await }
        });
        removed.await.map(drop)
    }

    /// Applies the text of a binding file. Returns the binding and the number of stored rows without its score.
    pub async fn apply_binding(&self, definition: &str) -> Result<(Binding, u64)> {
        let request = v1::ApplyBindingRequest { definition: definition.to_string() };
        let applied = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).apply_binding(request).await }
        });
        let reply = applied.await?;
        Ok((Binding::new(reply.binding.unwrap_or_default()), reply.unscored))
    }

    /// All bindings.
    pub async fn bindings(&self) -> Result<Vec<Binding>> {
        let listed = self.call_idempotent(|channel| async move {
            channel::admin(channel).list_bindings(v1::ListBindingsRequest {}).await
        });
        Ok(listed.await?.bindings.into_iter().map(Binding::new).collect())
    }

    /// Deletes a binding. Stored scores are kept.
    pub async fn delete_binding(&self, name: &str) -> Result<()> {
        let request = v1::DeleteBindingRequest { name: name.to_string() };
        let deleted = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).delete_binding(request).await }
        });
        deleted.await.map(drop)
    }

    /// The status of the cluster, and if requested of each partition.
    pub async fn status(&self, partitions: bool) -> Result<v1::StatusReply> {
        let told = self.call_idempotent(|channel| async move {
            channel::admin(channel).status(v1::StatusRequest { partitions }).await
        });
        told.await
    }

    /// Resets lost partitions and, if requested, unavailable ones: they become empty. Returns how many were reset.
    pub async fn reset_lost(&self, unavailable: bool) -> Result<u32> {
        let reset = self.call_once(|channel| async move {
            channel::admin(channel).reset_lost(v1::ResetLostRequest { unavailable }).await
        });
        Ok(reset.await?.partitions)
    }

    /// Ends the divergence of partitions from copies that have returned with writes which they lack. With `keep_returned` they go
    /// on from those copies and lose what was written since; without, the copies are discarded. Returns how many had diverged.
    pub async fn resolve(&self, keep_returned: bool) -> Result<u32> {
        let resolved = self.call_once(|channel| async move {
            channel::admin(channel).resolve(v1::ResolveRequest { keep_returned }).await
        });
        Ok(resolved.await?.partitions)
    }

    /// Sets partition time back to cluster time after clocks were ahead, and returns that time. Where no majority of clocks
    /// decides, that of the node that is asked counts.
    pub async fn reset_time(&self) -> Result<Timestamp> {
        let reset = self.call_once(|channel| async move {
            channel::admin(channel).reset_time(v1::ResetTimeRequest {}).await
        });
        Ok(Timestamp(reset.await?.time_ms))
    }

    /// Drains a node, given by its id or name: other nodes take over its partitions until it restarts. The status shows when it
    /// is drained. Returns the node's id.
    pub async fn drain_node(&self, node: &str) -> Result<String> {
        let request = v1::DrainNodeRequest { node: node.to_owned() };
        let drained = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).drain_node(request).await }
        });
        Ok(drained.await?.id)
    }

    /// Removes a member that is down, given by its id or name. Refused while it may have the last copy of a partition and,
    /// without `force`, while restarted partitions have not been compared with its copies. Returns
    /// the node's id.
    pub async fn forget_node(&self, node: &str, force: bool) -> Result<String> {
        let request = v1::ForgetNodeRequest { node: node.to_owned(), force };
        let forgotten = self.call_once(|channel| {
            let request = request.clone();
            async move { channel::admin(channel).forget_node(request).await }
        });
        Ok(forgotten.await?.id)
    }

    /// The authorities by which clients know the nodes of this cluster: their certificates, in PEM. Only what comes over a
    /// connection that nobody else can have answered is to be trusted.
    pub async fn authorities(&self) -> Result<String> {
        let listed = self.call_idempotent(|channel| async move {
            channel::admin(channel).list_authorities(v1::ListAuthoritiesRequest {}).await
        });
        Ok(listed.await?.certificates)
    }

    /// Announces a new authority, for clients to trust beside the one in force. Returns the certificates of both.
    pub async fn renew_authority(&self) -> Result<String> {
        let renewed = self.call_once(|channel| async move {
            channel::admin(channel).renew_authority(v1::RenewAuthorityRequest {}).await
        });
        Ok(renewed.await?.certificates)
    }

    /// Puts the announced authority in force: clients that do not trust it cannot connect any more. Returns its certificate.
    pub async fn switch_authority(&self) -> Result<String> {
        let switched = self.call_once(|channel| async move {
            channel::admin(channel).switch_authority(v1::SwitchAuthorityRequest {}).await
        });
        Ok(switched.await?.certificates)
    }
}

/// Splits a file into chunks. An empty file is one empty chunk.
fn chunks(path: String, content: Bytes) -> impl Iterator<Item = Part> {
    let starts = (0..content.len().max(1)).step_by(CHUNK_BYTES);
    starts.map(move |start| {
        let end = content.len().min(start + CHUNK_BYTES);
        Part::File(v1::FilePiece { path: path.clone(), data: content.slice(start..end) })
    })
}

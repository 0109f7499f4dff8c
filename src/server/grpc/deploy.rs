//! The gRPC call `Deploy`, which uploads a version of a model.
//!
//! The client streams a head with the name and the options, and then the files in pieces. They are collected
//! in memory, up to a limit, and handed to the deployment as one [`Package`].

use embergrid_client::wire::{
    from_status,
    v1::{self, deploy_request::Part},
};
use embergrid_node::runtime::{IncomingFiles, Package};
use embergrid_service::{Caller, Service, rows};
use embergrid_types::{Error, Result};
use futures_util::FutureExt;
use tonic::Streaming;

use crate::reference_file::take_reference;

/// Deploys the model whose head and files arrive in `parts`.
pub(super) async fn answer(
    service: &Service,
    caller: &Caller,
    mut parts: Streaming<v1::DeployRequest>,
) -> Result<v1::DeployReply> {
    let head = receive_head(&mut parts).await?;
    let name = head.name.clone();
    let upload = receive_files(head, parts, service.limits().model_bytes);
    let deployed = embergrid_endpoints::deploy(service, caller, &name, upload.boxed()).await?;

    Ok(v1::DeployReply {
        name: deployed.name,
        version: deployed.version,
        is_new: deployed.is_new,
        digest: deployed.digest.to_string(),
        alias: deployed.alias,
        nodes: deployed.nodes,
        inherited_from: deployed.inherited_from,
        changes: deployed.changes,
        drift: deployed.drift,
    })
}

/// Receives the head, which precedes the files.
async fn receive_head(parts: &mut Streaming<v1::DeployRequest>) -> Result<v1::DeployHead> {
    match parts.message().await.map_err(from_status)?.and_then(|request| request.part) {
        Some(Part::Head(head)) => Ok(head),
        _ => Err(Error::invalid("the first message of a deployment must be its head")),
    }
}

/// Receives a model's files. Their total size, also in memory, is at most `max_bytes`.
async fn receive_files(
    head: v1::DeployHead,
    mut parts: Streaming<v1::DeployRequest>,
    max_bytes: usize,
) -> Result<Package> {
    let mut files = IncomingFiles::new(max_bytes);
    while let Some(request) = parts.message().await.map_err(from_status)? {
        let Some(Part::File(piece)) = request.part else {
            return Err(Error::invalid("a deployment has one head, and files after it"));
        };
        files.append(piece.path, &piece.data)?;
    }

    let mut files = files.finish();
    let reference = head.reference.map(|path| take_reference(&mut files, &path, head.is_reference_optional));
    Ok(Package {
        name: head.name,
        version: head.version,
        trained_until: head
            .trained_until_ms
            .map(|until| rows::time("trained_until_ms", until))
            .transpose()?,
        alias: head.alias,
        force: head.force,
        manifest: head.manifest,
        model_file: head.model_file,
        files,
        reference: reference.transpose()?,
    })
}

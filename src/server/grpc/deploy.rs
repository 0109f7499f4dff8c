//! The gRPC calls `Deploy`, which uploads a version of a model, and `Fetch`, which returns its files.
//!
//! The client streams a head with the name and the options, and then the files in pieces. They are collected
//! in memory, up to a limit, and handed to the deployment as one [`Package`].

use embergrid_api::resource::Json;
use embergrid_client::wire::{
    file_pieces, from_status,
    v1::{self, deploy_request::Part, fetch_request::Version},
};
use embergrid_node::runtime::{IncomingFiles, Package};
use embergrid_service::{Caller, Fetched, Service, rows};
use embergrid_types::{Error, Result};
use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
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
    let dry_run = head.dry_run;
    let upload = receive_files(head, parts, service.limits().model_bytes);
    if dry_run {
        let version = service.describe_upload(caller, &name, upload.boxed()).await?;
        return Ok(v1::DeployReply {
            name,
            version: version.version,
            digest: version.digest.to_string(),
            fingerprint: version.fingerprint().to_string(),
            description: Json::of(&version).to_string(),
            ..Default::default()
        });
    }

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
        ..Default::default()
    })
}

/// Streams the files of a version.
pub(super) async fn fetch(
    service: &Service,
    caller: &Caller,
    request: v1::FetchRequest,
) -> Result<BoxStream<'static, Result<v1::FilePiece>>> {
    let Fetched { files, memory } = match request.version {
        Some(Version::Model(model)) => service.fetch_model(caller, &model, None).await?,
        Some(Version::Processor(processor)) => service.fetch_processor(caller, &processor).await?,
        None => return Err(Error::invalid("expected a model or a processor, got neither")),
    };

    let pieces = files.into_iter().flat_map(|(path, content)| file_pieces(path, content));
    let pieces = pieces.map(move |piece| {
        // This moves the reservation into the stream, which holds the files until it is dropped.
        let _ = &memory;
        Ok(piece)
    });
    Ok(stream::iter(pieces).boxed())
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

//! The calls between nodes during the deploy of a model.
//!
//! The coordinating node sends each other node the files in [`Part`]s, and then a [`Prepare`], on which that
//! node loads and tests the model. Whether or not the deploy succeeds, a final [`Settle`] lets the node
//! release what it holds for it.

use std::time::Duration;

use bytes::Bytes;
use embergrid_catalog::ModelVersion;
use embergrid_net::{Call, Lane, Net, Peer, Raw};
use embergrid_types::{CatalogVersion, Error, NodeId, Result};
use serde::{Deserialize, Serialize};

use super::{DeployId, Package, uploads::Bounds};
use crate::runtime::grid::Grid;

/// The maximum size of one part of a file.
pub(super) const PART_BYTES: usize = 8 << 20;
/// The timeout for connecting to a live node.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The interval between checks of the connection.
const CONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The timeout for uploading one part.
pub(super) const PART_WITHIN: Duration = Duration::from_secs(60);
/// The timeout for a node to load and test a model.
const TRIAL_WITHIN: Duration = Duration::from_secs(300);
/// The timeout for the local catalog to catch up with a deploy.
const ADOPT_WITHIN: Duration = Duration::from_secs(5);

/// The next part of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Part {
    /// The coordinating node's number for the deploy.
    pub(super) number: u64,
    /// Path within the directory.
    pub(super) path: String,
    /// The offset in the file.
    pub(super) at: u64,
    pub(super) bytes: Raw,
}

impl Call for Part {
    const NAME: &'static str = "model.part";
    const LANE: Lane = Lane::Bulk;
    type Answer = ();
}

/// A request to load and test the uploaded files.
#[derive(Debug, Serialize, Deserialize)]
struct Prepare {
    number: u64,
    name: String,
    version: Option<u32>,
    manifest: Option<String>,
    model_file: String,
    /// The name of the backend that runs the model on the node that asks.
    backend: String,
}

impl Call for Prepare {
    const NAME: &'static str = "model.prepare";
    const LANE: Lane = Lane::Bulk;
    type Answer = ModelVersion;
}

/// Notifies a node that the deploy has finished.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Settle {
    pub(super) number: u64,
    /// A catalog version that has the model, if the deploy succeeded.
    pub(super) version: CatalogVersion,
}

impl Call for Settle {
    const NAME: &'static str = "model.settle";
    type Answer = ();
}

/// Asks a node to load and test the model.
pub(super) async fn try_at(
    grid: &Grid,
    node: NodeId,
    number: u64,
    package: Package,
    expected: &ModelVersion,
) -> Result<()> {
    let net = grid.net().ok_or_else(|| Error::unavailable("this node has no network"))?;
    connected(net, node).await?;

    let Package { name, version, manifest, model_file, files, .. } = package;
    for (path, content) in files {
        for part in parts(number, &path, &content) {
            net.call(node, &part, PART_WITHIN).await?;
        }
    }

    let backend = grid.loaded_model(expected)?.model.backend().to_string();
    let prepare = Prepare { number, name, version, manifest, model_file, backend };
    let prepared = net.call(node, &prepare, TRIAL_WITHIN).await?;
    if prepared != *expected {
        return Err(Error::internal("the other node has loaded a different model")
            .hint("run the same release on all nodes"));
    }
    Ok(())
}

/// Waits until the node can be called.
async fn connected(net: &Net, node: NodeId) -> Result<()> {
    let connected = async {
        while !net.reaches(node, Lane::Bulk) {
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
    };
    tokio::time::timeout(CONNECT_WITHIN, connected).await.map_err(|_| {
        Error::unavailable("it is not connected").hint(
            "nothing was deployed; deploy again when `embergrid cluster status` shows it as down, \
                   or up again",
        )
    })
}

/// Splits a file into parts. An empty file is one empty part.
fn parts(number: u64, path: &str, content: &Bytes) -> impl Iterator<Item = Part> {
    let starts = (0..content.len().max(1)).step_by(PART_BYTES);
    starts.map(move |start| {
        let end = content.len().min(start + PART_BYTES);
        Part { number, path: path.to_owned(), at: start as u64, bytes: Raw(content.slice(start..end)) }
    })
}

/// Handles the deploy requests of other nodes.
pub(super) fn answer(grid: &Grid, most_bytes: usize) {
    let Some(net) = grid.net() else { return };
    let node = grid.downgrade();
    net.answer(move |from, part: Part| {
        let node = node.upgrade();
        async move {
            let node = node?;
            let bounds = Bounds { most_bytes, budget: node.budget() };
            node.inner.deploys.uploads.take(deploy_id(from, part.number), part, &bounds, node.mono_us())
        }
    });

    let node = grid.downgrade();
    net.answer(move |from, prepare: Prepare| {
        let node = node.upgrade();
        async move { prepare_here(&node?, from, prepare).await }
    });

    let node = grid.downgrade();
    net.answer(move |from, Settle { number, version }| {
        let node = node.upgrade();
        async move {
            let node = node?;
            // Wait for the catalog version that tells whether to keep the loaded model. After a timeout it
            // may be unloaded too early, and is then loaded again later.
            let _ = tokio::time::timeout(ADOPT_WITHIN, node.adopt(version)).await;
            node.settle(deploy_id(from, number));
            Ok(())
        }
    });
}

fn deploy_id(from: Peer, number: u64) -> DeployId {
    DeployId { node: from.node, incarnation: from.incarnation, number }
}

/// Loads and tests the uploaded model. Fails if it would run on another backend than on the coordinating
/// node.
async fn prepare_here(node: &Grid, from: Peer, prepare: Prepare) -> Result<ModelVersion> {
    let deploy = deploy_id(from, prepare.number);
    let Prepare { name, version, manifest, model_file, backend, .. } = prepare;
    let files = node.inner.deploys.uploads.files(deploy)?;
    let package = Package {
        name,
        version,
        trained_until: None,
        alias: None,
        force: false,
        manifest,
        model_file,
        files,
        reference: None,
    };

    let tried = node.try_model(deploy, package).await?;
    let here = node.loaded_model(&tried)?.model.backend();
    if here.name() != backend {
        return Err(Error::conflict(format!(
            "expected the model to run on backend `{backend}`, got `{here}`"
        ))
        .hint(
            "nothing was deployed; set `backend` in the manifest, or give all nodes the same \
                   `scoring.backend`",
        ));
    }
    Ok(tried)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_make_up_the_file() {
        let content = Bytes::from((0..PART_BYTES + 5).map(|at| at as u8).collect::<Vec<_>>());
        let parts: Vec<Part> = parts(1, "model.onnx", &content).collect();
        assert_eq!(parts.iter().map(|part| part.at).collect::<Vec<_>>(), [0, PART_BYTES as u64]);
        let whole: Vec<u8> = parts.iter().flat_map(|part| part.bytes.0.iter().copied()).collect();
        assert_eq!(whole, content);
        let empty: Vec<Part> = super::parts(1, "empty", &Bytes::new()).collect();
        assert_eq!((empty.len(), empty[0].bytes.0.len()), (1, 0));
    }
}

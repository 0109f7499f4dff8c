//! From a version of the catalog to partitions that live by it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::{grid::Grid, models};
use crate::net::{Call, Net};
use embergrid_base::types::{Backoff, CatalogVersion, Error, Result};
use embergrid_core::{catalog::Catalog, partition::View, worker::Input};

/// Delays before a version that the node could not follow is tried again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// How long another node may take to cut over before it is no longer waited for.
const OTHERS_PATIENCE: Duration = Duration::from_secs(2);

/// Compiles each version of the catalog and lets every partition cut over to it.
pub(super) async fn follow(grid: Grid, view: watch::Sender<Arc<View>>) {
    let mut catalog = grid.inner.catalog.clone();
    let mut backoff = RETRY;
    let (mut served, mut freeing) = (BTreeSet::new(), JoinSet::new());
    loop {
        let latest = catalog.borrow_and_update().clone();
        let mut is_behind = false;
        if latest.version > view.borrow().version
            && let Err(error) = cut_over(&grid, &latest, &view).await
        {
            tracing::error!(%error, version = %latest.version, "this node cannot follow the catalog");
            is_behind = true;
        } else {
            // No partition scores with a removed version any more. Freeing waits for trials, which a cutover must not.
            let named = latest.model_versions().map(|version| version.digest).collect();
            for removed in served.difference(&named) {
                freeing.spawn(grid.clone().free_model(*removed));
            }
            while freeing.try_join_next().is_some() {}
            served = named;
        }
        tokio::select! {
            changed = catalog.changed() => {
                if changed.is_err() {
                    return;
                }
                backoff.reset();
            }
            () = sleep(backoff.next_delay(fastrand::u64(..))), if is_behind => {}
        }
    }
}

/// The servers see the view only when all partitions have it: what they admit by it finds it there. What scores by it is
/// loaded before, if it can be.
async fn cut_over(grid: &Grid, catalog: &Catalog, view: &watch::Sender<Arc<View>>) -> Result<()> {
    let (shared, engine) = (&grid.inner.shared, &grid.inner.options.engine);
    models::load_missing(&shared.models, &grid.inner.control, engine, catalog).await;
    let compiled = Arc::new(View::compile(catalog)?);
    shared.broadcast(|| Input::View(compiled.clone()));
    shared.adopted(compiled.version).await;
    view.send_replace(compiled);
    Ok(())
}

/// Asks a node to say when it has cut over.
#[derive(Serialize, Deserialize)]
struct AwaitView {
    version: CatalogVersion,
}

impl Call for AwaitView {
    const NAME: &'static str = "node.await_view";
    type Answer = ();
}

/// Answers other nodes that wait for this one.
pub(super) fn answer(grid: &Grid, net: &Net) {
    let view = grid.inner.view.clone();
    net.answer(move |_, AwaitView { version }| {
        let view = view.clone();
        async move { reached(view, version).await }
    });
}

/// Returns when this node's partitions have cut over.
pub(super) async fn reached(mut view: watch::Receiver<Arc<View>>, version: CatalogVersion) -> Result<()> {
    let there = view.wait_for(|view| view.version >= version).await;
    there.map(drop).map_err(|_| Error::unavailable("the node is shutting down"))
}

/// Waits, for a moment, until the other nodes have cut over too: who changes the metadata through one node finds it at
/// every other. One that is late is not waited for; it refuses what it does not know yet.
pub(super) async fn others_reached(grid: &Grid, version: CatalogVersion) {
    let Some(net) = grid.net() else { return };
    let asked = grid.peers(false).into_iter().map(|node| {
        let net = net.clone();
        async move {
            if let Err(error) = net.call(node, &AwaitView { version }, OTHERS_PATIENCE).await {
                tracing::debug!(%node, %error, "a node is late to cut over");
            }
        }
    });
    asked.collect::<JoinSet<()>>().join_all().await;
}

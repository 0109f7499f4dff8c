//! Cutover: switches this node's partitions to each new version of the catalog, the cluster's metadata.
//!
//! One task follows the catalog. For each version it loads the models and other files that are new, compiles
//! the definitions into a [`View`], and hands that to the workers. The servers get the view last, so no
//! request is validated against a definition that the partitions lack. A failed cutover is retried with
//! backoff.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use embergrid_catalog::Catalog;
use embergrid_core::{partition::View, worker::Input};
use embergrid_net::{Call, Net};
use embergrid_types::{Backoff, CatalogVersion, Error, Result};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::{DriftSubject, grid::Grid, models, processors, reference};

/// The delays before a failed cutover is retried.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// The timeout for another node to cut over.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Compiles each version of the catalog and lets every partition cut over to it.
pub(super) async fn follow(grid: Grid, view: watch::Sender<Arc<View>>) {
    let mut catalog = grid.inner.catalog.clone();
    let mut backoff = RETRY;
    // The models of the last catalog to which this node has cut over.
    let mut served = BTreeSet::new();
    let mut freeing = JoinSet::new();
    loop {
        let latest = catalog.borrow_and_update().clone();
        let mut is_behind = false;
        if latest.version > view.borrow().version
            && let Err(error) = cut_over(&grid, &latest, &view).await
        {
            tracing::error!(%error, version = %latest.version, "failed to switch to a new catalog version");
            is_behind = true;
        } else {
            // No partition scores with a removed version any more. Free it in a task: freeing waits for trial
            // runs, and a cutover must not.
            let named = latest.model_versions().map(|version| version.load_key()).collect();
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

/// Loads the new models if possible, and switches all partitions to the new view. Only then publishes the
/// view to the servers, so that the partitions know everything that a request was validated against.
async fn cut_over(grid: &Grid, catalog: &Catalog, view: &watch::Sender<Arc<View>>) -> Result<()> {
    let shared = &grid.inner.shared;
    let engine = &grid.inner.options.engine;
    reference::follow(grid, catalog).await;
    processors::follow(grid, catalog).await;
    models::load_missing(&shared.models, &grid.inner.control, engine, catalog).await;

    // The parts of the node that workers call must know the new definitions before the workers use them.
    shared.reasons.follow(catalog);
    let compiled = Arc::new(grid.newest_view().recompile(catalog)?);
    shared.shadows.follow(&compiled, shared.clock.mono_us());
    shared.newest_view.store(compiled.clone());
    let subjects = DriftSubject::all(catalog, &compiled);
    shared.drift.follow(&subjects, &shared.models);
    shared.shares.follow(&subjects, shared.clock.now().wall, shared.clock.mono_us());

    shared.broadcast(|| Input::View(compiled.clone()));
    shared.adopted(compiled.version).await;
    view.send_replace(compiled);
    Ok(())
}

/// Asks a node to respond once it has cut over to `version`.
#[derive(Serialize, Deserialize)]
struct AwaitView {
    version: CatalogVersion,
}

impl Call for AwaitView {
    const NAME: &'static str = "node.await_view";
    type Answer = ();
}

/// Registers the handler of [`AwaitView`].
pub(super) fn answer(grid: &Grid, net: &Net) {
    let view = grid.inner.view.clone();
    net.answer(move |_, AwaitView { version }| {
        let view = view.clone();
        async move { reached(view, version).await }
    });
}

/// Waits until this node's partitions have cut over to `version`.
pub(super) async fn reached(mut view: watch::Receiver<Arc<View>>, version: CatalogVersion) -> Result<()> {
    let there = view.wait_for(|view| view.version >= version).await;
    there.map(drop).map_err(|_| Error::shutting_down())
}

/// Waits briefly until the other nodes have cut over too, so that a metadata change made through one node is
/// visible on all. A node that misses the timeout rejects requests for objects that it does not know yet.
pub(super) async fn others_reached(grid: &Grid, version: CatalogVersion) {
    let Some(net) = grid.net() else { return };
    let calls = grid.peers(false).into_iter().map(|node| {
        let net = net.clone();
        async move {
            if let Err(error) = net.call(node, &AwaitView { version }, PEER_TIMEOUT).await {
                tracing::debug!(%node, %error, "failed to wait for another node's cutover");
            }
        }
    });
    calls.collect::<JoinSet<()>>().join_all().await;
}

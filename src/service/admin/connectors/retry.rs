//! Handles the call that sends a connector's dead letters (the records that it has given up) again.
//!
//! The retry is forwarded to the node that runs the connector, because that node has its files and its sink.

use std::{sync::Arc, time::Duration};

use embergrid_api::{
    admin::{Retried, RetryConnector},
    resource::connector::ConnectorAction,
};
use embergrid_catalog::UserId;
use embergrid_net::{Call, Lane, Net};
use embergrid_node::runtime::Grid;
use embergrid_types::{CatalogVersion, Error, Result};
use serde::{Deserialize, Serialize};

use super::ConnectorHost;
use crate::{
    access::{Context, Handle},
    service::Service,
};

/// The time limit of a call, which may wait for another retry and then for a slow page of dead letters.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);

/// Asks the node that runs a connector to retry its dead letters.
#[derive(Serialize, Deserialize)]
struct RunRetry {
    /// The sender's catalog version, which the receiver waits for.
    catalog: CatalogVersion,
    request: RetryConnector,
    /// The user who becomes the connector's author if it has none, as after a restore.
    adopter: Option<UserId>,
}

impl Call for RunRetry {
    const NAME: &'static str = "connectors.retry";
    const LANE: Lane = Lane::Bulk;
    type Answer = Retried;
}

impl RunRetry {
    async fn run(self, grid: Grid, host: Arc<dyn ConnectorHost>) -> Result<Retried> {
        grid.adopt(self.catalog).await?;
        let retry = tokio::time::timeout(RETRY_TIMEOUT, host.retry(grid, self.request, self.adopter));
        retry.await.unwrap_or_else(|_| {
            Err(Error::deadline("the retry makes no progress")
                .hint("see `embergrid connector list`, and run it again"))
        })
    }
}

pub(super) fn serve(grid: &Grid, net: &Net, host: Arc<dyn ConnectorHost>) {
    let grid = grid.downgrade();
    net.answer(move |_, call: RunRetry| {
        let grid = grid.upgrade();
        let host = host.clone();
        async move { call.run(grid?, host).await }
    });
}

impl Handle<RetryConnector> for Service {
    async fn handle(&self, cx: &mut Context, request: RetryConnector) -> Result<Retried> {
        let catalog = cx.catalog.clone();
        let name = &request.connector;
        let adopter = self.authorize_action(cx, name, ConnectorAction::Retry { force: request.force })?;

        let node = catalog.connector_node(name).ok_or_else(|| {
            Error::conflict(format!("no node can run the connector `{name}`"))
                .hint("see `embergrid cluster status`")
        })?;

        let call = RunRetry { catalog: catalog.version, request, adopter };
        let retried = match &self.connectors {
            Some(host) if node == self.grid.me() => call.run(self.grid.clone(), host.clone()).await?,
            _ => self.grid.call_node(node, &call, RETRY_TIMEOUT).await?,
        };
        cx.act.add_details([format!("{} sent", retried.sent)]);
        Ok(retried)
    }
}

//! Tells the catalog, the cluster's replicated metadata, which labels a source connector maps from columns of
//! its upstream table.
//!
//! A *label* is a column whose value becomes known after the row was scored, such as `is_fraud`. A label that
//! a source maps belongs to it: the label follows the table, and no other writer may change it (protocol rule
//! 97).
//!
//! The catalog cannot tell this from the spec. A label reads the column of its own name unless the spec says
//! otherwise, and only the running task finds out whether the table has such a column.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeSet, time::Duration};

use embergrid_catalog::{Command, ConnectorCommand};
use embergrid_types::Result;

use super::driver::Driver;

/// The pause before another attempt to reach the catalog.
const PAUSE: Duration = Duration::from_millis(500);

impl Driver {
    /// The labels that the latest catalog lists for the source.
    fn reported_labels(&self) -> BTreeSet<String> {
        let catalog = self.grid.catalog();
        match catalog.sources().get(&self.source.connector.name) {
            Some(source) => source.labels.clone(),
            None => BTreeSet::new(),
        }
    }

    /// Replaces the labels of the source. The partitions know them when it returns.
    pub(super) async fn report_labels(&self, labels: BTreeSet<String>) -> Result<()> {
        if labels == self.reported_labels() {
            return Ok(());
        }
        let task = self.source.connector.task_on(self.grid.me());
        self.grid.propose(Command::Connector(ConnectorCommand::Labels(task, labels))).await.map(drop)
    }

    /// Adds the labels whose fields have appeared in change records, such as Debezium's. For such a source,
    /// only the records show which columns the table has.
    ///
    /// It retries until it succeeds, because a partition that does not know a label as the source's would
    /// ignore a record that revokes the label, such as the delete of a chargeback.
    pub(super) async fn report_seen_labels(&self) {
        let map = &self.map.map;
        let Some(schema) = map.schema() else { return };
        if self.source.spec.envelope.is_none() || map.enrichment.labels.is_empty() {
            return;
        }

        let seen = self.watch.seen_columns().into_iter().map(|index| &schema.columns()[index].name);
        let mut labels = self.reported_labels();
        labels.extend(seen.filter(|name| map.enrichment.labels.contains(name)).cloned());
        while self.report_labels(labels.clone()).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

//! Warns of a compacted topic in which the rows of an entity share a record key.

use std::{sync::Arc, time::Duration};

use embergrid_api::resource::{sink::Removals, warning::WarningKind};
use embergrid_types::Result;

use super::admin::Admin;
use crate::{definition::SinkDefinition, status::TaskStatus};

/// The pause between two reads of the topic's `cleanup.policy`.
const INTERVAL: Duration = Duration::from_secs(5);

/// The warning that a sink gets while its topic is compacted.
pub(super) struct Compaction {
    warning: String,
}

impl Compaction {
    /// None if the record keys identify rows, or if the user has chosen them.
    pub(super) fn of(sink: &SinkDefinition) -> Option<Self> {
        let spec = &sink.entry.spec;
        let map = &sink.map.map;
        let schema = map.schema().filter(|_| spec.key.is_none() && spec.removals != Removals::Delete)?;
        let key = map.key_name.as_deref().unwrap_or("__key");
        let affinity = &schema.columns()[schema.affinity()?].name;
        let warning = format!(
            "the topic `{}` is compacted, and will keep only the last record of each `{affinity}`: give the sink \
             `key = [{key:?}, {affinity:?}]` to keep every row, or `key = [{affinity:?}]` if that is intended",
            spec.location()
        );
        Some(Compaction { warning })
    }

    /// The warning, if the topic is compacted now.
    pub(super) async fn check(&self, admin: &Admin) -> Result<Option<String>> {
        let policy = admin.setting(c"cleanup.policy").await?;
        Ok(policy.filter(|policy| policy.contains("compact")).map(|_| self.warning.clone()))
    }

    /// Keeps the warning up to date. The producer reports brokers that cannot be reached.
    pub(super) async fn watch(self, admin: Admin, status: Arc<TaskStatus>) {
        loop {
            if let Ok(warning) = self.check(&admin).await {
                status.warn(WarningKind::CompactedTopic, warning);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

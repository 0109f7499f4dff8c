//! Warns if the compaction of a sink's topic would discard rows.
//!
//! By default, the key of a Kafka record is the row's affinity (such as the card of a payment), which many
//! rows share. A compacted topic keeps only the last record of each key, and so only one row for each card.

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
    /// Returns `None` if the sink needs no warning, because its record keys identify rows or the user has
    /// chosen them.
    pub(super) fn of(sink: &SinkDefinition) -> Option<Self> {
        let spec = &sink.entry.spec;
        if spec.key.is_some() || spec.removals == Removals::Delete {
            return None;
        }

        let map = &sink.map.map;
        let schema = map.schema()?;
        let key = map.key_name.as_deref().unwrap_or("__key");
        let affinity = &schema.columns()[schema.affinity()?].name;
        let warning = format!(
            "the topic `{}` is compacted, and will keep only the last record of each `{affinity}`: give the \
             sink `key = [{key:?}, {affinity:?}]` to keep every row, or `key = [{affinity:?}]` if that is \
             intended",
            spec.location()
        );
        Some(Compaction { warning })
    }

    /// The warning, if the topic is compacted now.
    pub(super) async fn check(&self, admin: &Admin) -> Result<Option<String>> {
        let policy = admin.setting(c"cleanup.policy").await?;
        let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
        Ok(if is_compacted { Some(self.warning.clone()) } else { None })
    }

    /// Keeps the warning in `status` up to date. Errors are ignored, since the sink's producer already
    /// reports unreachable brokers.
    pub(super) async fn watch(self, admin: Admin, status: Arc<TaskStatus>) {
        loop {
            if let Ok(warning) = self.check(&admin).await {
                status.warn(WarningKind::CompactedTopic, warning);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

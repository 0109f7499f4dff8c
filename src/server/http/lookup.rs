//! Finds the rows of keys that lack their affinity.

use std::{sync::Arc, time::Duration};

use crate::server::{
    query::{DistributedScan, RowForm, Selection},
    rows,
    service::{Service, no_row},
};
use embergrid_base::{
    row::{Found, KeyLookup},
    types::{Error, Key, Result},
};
use embergrid_core::partition::MapView;

/// The timeout of a lookup that waits for others to end.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Offers every key of the map to the lookup.
pub(super) async fn scan(service: &Service, map: &Arc<MapView>, lookup: &mut KeyLookup) -> Result<()> {
    let _permit = service.lookups.admit(MAX_WAIT).await?;
    let selection = Selection::new(map.clone(), String::new(), service.grid.cluster_time(), RowForm::Keys)?;
    let mut scan = DistributedScan::new(service.grid.clone(), selection, u64::MAX, service.queries.begin())?;
    while let Some(page) = scan.next().await? {
        page.rows.into_iter().try_for_each(|row| lookup.offer(rows::key(row.key)?))?;
    }
    Ok(())
}

/// The complete key: `not_found` if no row has the id, a conflict if several have.
pub(super) fn complete(lookup: &KeyLookup, map: &MapView, key: &Key) -> Result<Key> {
    match lookup.find(key) {
        Found::One(key) => Ok(key),
        Found::Absent => Err(no_row(map, key)),
        Found::Ambiguous => {
            Err(Error::conflict(format!("several rows have the key {key}, and none was changed"))
                .hint("give its affinity"))
        }
    }
}

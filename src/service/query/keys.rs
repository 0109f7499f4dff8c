//! Finds the rows of keys that lack their affinity, the part of a key that decides its partition. Such a row
//! may be in any partition, so one scan over all keys of the map serves all keys of a request.

use std::{sync::Arc, time::Duration};

use embergrid_base::row::{Found, KeySearch};
use embergrid_core::partition::MapView;
use embergrid_types::{Error, Key, Result};

use super::{Query, RowForm};
use crate::{
    access::Caller,
    encoding::rows,
    service::{Service, no_row},
};

/// The time limit for a scan to wait for admission.
const MAX_WAIT: Duration = Duration::from_secs(10);

impl Service {
    /// Scans the map, and offers every key to `lookup`, which holds the keys that are searched for.
    ///
    /// # Errors
    /// `overloaded` if it has waited too long for other key scans.
    pub(crate) async fn find_keys(
        &self,
        caller: &Caller,
        map: &Arc<MapView>,
        lookup: &mut KeySearch,
    ) -> Result<()> {
        let _permit = self.key_scans.admit(MAX_WAIT).await?;

        let query =
            Query { map: map.clone(), condition: String::new(), limit: u64::MAX, form: RowForm::Keys };
        let mut scan = self.scan(caller, query)?;
        while let Some(page) = scan.next().await? {
            for row in page.rows {
                lookup.offer(rows::key(row.key)?)?;
            }
        }
        Ok(())
    }
}

/// Returns the key with its affinity, after [`Service::find_keys`]. Fails with `not_found` if no row has the
/// id, and with `conflict` if several do.
pub(crate) fn complete_key(lookup: &KeySearch, map: &MapView, key: &Key) -> Result<Key> {
    match lookup.find(key) {
        Found::One(key) => Ok(key),
        Found::Absent => Err(no_row(map, key)),
        Found::Ambiguous => {
            Err(Error::conflict(format!("several rows have the key {key}, and none was changed"))
                .hint("specify the key's affinity"))
        }
    }
}

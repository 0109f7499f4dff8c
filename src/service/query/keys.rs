//! Finds the rows of keys that lack their affinity, the part of a key that decides its partition. Such a row
//! may be in any partition, so one scan over all keys of the map serves all keys of a request. The ids
//! that memory lacks are then looked up in the map's archive.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use embergrid_base::row::{Found, KeySearch};
use embergrid_core::{archive::Selection, partition::MapView};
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
    /// Scans the map, and offers every key to `lookup`, which holds the keys that are searched for. Then
    /// offers it the archived keys with the ids that it still lacks.
    ///
    /// # Errors
    /// `overloaded` if it has waited too long for other key scans.
    pub(crate) async fn find_keys(
        &self,
        caller: &Caller,
        map: &Arc<MapView>,
        lookup: &mut KeySearch,
    ) -> Result<()> {
        let permit = self.key_scans.admit(MAX_WAIT).await?;

        let query =
            Query { map: map.clone(), condition: String::new(), limit: u64::MAX, form: RowForm::Keys };
        let mut scan = self.scan(caller, query)?;
        while let Some(page) = scan.next().await? {
            for row in page.rows {
                lookup.offer(rows::key(row.key)?)?;
            }
        }
        drop(permit);

        for ids in lookup.absent().chunks(KeySearch::MAX_ARCHIVED) {
            for key in self.archived_keys(map, ids.to_vec()).await? {
                lookup.offer(key)?;
            }
        }
        Ok(())
    }

    /// The complete keys of the archived events whose ids are those of these keys. Of an id with several
    /// affinities it returns two, which show that it is ambiguous. The caller must have the grant `read`.
    ///
    /// # Errors
    /// `overloaded` if it has waited too long for other key scans, and the errors of the archive.
    pub async fn archived_keys(&self, map: &Arc<MapView>, ids: Vec<Key>) -> Result<Vec<Key>> {
        if ids.len() > KeySearch::MAX_ARCHIVED {
            return Err(Error::invalid("the request looks for more than 10,000 archived keys"));
        }
        if map.map.archive.is_none() {
            return Ok(Vec::new());
        }
        let _permit = self.key_scans.admit(MAX_WAIT).await?;

        let mut matches: BTreeMap<Key, BTreeSet<Key>> = BTreeMap::new();
        let mut reader = self.grid.read_archive(map, Selection { since: None, keys: Some(ids) }).await?;
        while let Some(rows) = reader.next().await? {
            for row in rows {
                let key = Key::from_packed(row.record.key())?;
                let keys = matches.entry(Key::new(key.payload(), None)?).or_default();
                if keys.len() < 2 || key.affinity().is_none() {
                    keys.insert(key);
                }
            }
        }
        Ok(matches.into_values().flatten().collect())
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

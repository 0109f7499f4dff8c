//! A preloaded map with incompressible values that can be recomputed from their keys.

use bytes::Bytes;
use embergrid_client::Client;
use embergrid_types::Result;

pub(crate) const VALUE_BYTES: usize = 100;
/// A key and its value.
pub(crate) const ROW_BYTES: usize = size_of::<i64>() + VALUE_BYTES;
const MAP: &str = "preloaded";
/// Rows written by one call.
const BATCH: u64 = 2_048;
/// Rows that a check reads.
const SAMPLE: u64 = 2_000;

/// Creates the map with so many rows.
pub(crate) async fn preload(client: &Client, rows: u64) -> Result<()> {
    client.create_map(MAP, None).await?;
    let map = client.map(MAP).await?;
    for first in (0..rows).step_by(BATCH as usize) {
        let batch = (first..rows.min(first + BATCH)).map(|key| (key as i64, value(key)));
        for put in map.put_all_raw(batch).await? {
            put?;
        }
    }
    Ok(())
}

/// Counts the rows and reads an even sample. A wrong answer ends the bench.
pub(crate) async fn check(client: &Client, rows: u64) -> Result<()> {
    let map = client.map(MAP).await?;
    assert_eq!(map.size().await?, rows, "rows are lost");
    let keys = (1..=SAMPLE).map(|step| step * (rows - 1) / SAMPLE);
    let found = map.get_all_raw(keys.clone().map(|key| key as i64)).await?;
    for (key, row) in keys.zip(found) {
        assert!(row?.is_some_and(|row| *row.bytes() == value(key)), "row {key} is lost or wrong");
    }
    Ok(())
}

fn value(key: u64) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(key).fill(&mut value);
    value.into()
}

//! The map that `bench set` writes and `bench get` reads. It is a plain map: its values are opaque bytes.

use bytes::Bytes;
use embergrid_client::Map;
use embergrid_types::Error;

use super::load::Load;
use crate::{command_env::CommandEnv, failure::Result};

/// The map's name.
pub(super) const MAP: &str = "bench";
/// The maximum number of distinct keys. A run with more rows reuses them.
const MAX_KEYS: u64 = 1_000_000;
/// The batch size for filling the map before the measurement.
const BATCH: u64 = 2048;

/// The maximum value size, in bytes.
const MAX_BYTES: usize = embergrid_base::row::MAX_ROW_BYTES;

/// Opens the map, and creates it if needed.
pub(super) async fn open(env: &CommandEnv, load: &Load) -> Result<Map> {
    let client = env.connect_by(load.connections).await?;
    client.create_map(MAP, None).await?;
    Ok(client.map(MAP).await?)
}

/// The number of distinct keys in a run.
pub(super) fn keys(load: &Load) -> u64 {
    load.requests.min(MAX_KEYS)
}

/// Builds a value of `bytes` bytes that is not trivially compressible.
pub(super) fn value(bytes: usize) -> Result<Bytes> {
    if bytes > MAX_BYTES {
        return Err(
            Error::invalid(format!("--value-size {bytes} is more than the limit of {MAX_BYTES}")).into()
        );
    }
    Ok((0..bytes).map(|at| (at * 37 + 11) as u8).collect::<Vec<_>>().into())
}

/// Writes every key that a run reads, unless the map has enough rows already. This is not measured.
pub(super) async fn fill(map: &Map, keys: u64, value: &Bytes) -> Result {
    if map.size().await? >= keys {
        return Ok(());
    }

    for first in (0..keys).step_by(BATCH as usize) {
        let batch = (first..keys.min(first + BATCH)).map(|key| (key as i64, value.clone()));
        for put in map.put_all_raw(batch).await? {
            put?;
        }
    }
    Ok(())
}

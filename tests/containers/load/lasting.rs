//! Rows that never change once they are written: whoever reads one knows what it must hold.

use bytes::Bytes;
use embergrid_client::Map;
use embergrid_types::Result;

use crate::dice::Dice;

/// What the row of a key holds, in so many bytes.
pub(super) fn value(key: u64, bytes: usize) -> Bytes {
    let mut dice = Dice::new(key);
    let words = (0..bytes / 8).flat_map(|_| dice.roll().to_le_bytes());
    words.collect::<Vec<u8>>().into()
}

/// How many of these rows are not there, or not as they were written.
pub(super) async fn missing(map: &Map, keys: impl Iterator<Item = u64> + Clone, bytes: usize) -> Result<u64> {
    let found = map.get_all_raw(keys.clone().map(|key| key as i64)).await?;
    let mut missing = 0;
    for (key, row) in keys.zip(found) {
        missing += u64::from(row?.is_none_or(|row| *row.bytes() != value(key, bytes)));
    }
    Ok(missing)
}

//! Window keys on the wire (protocol rule 93).
//!
//! The hash of an entity would let a client without `read` test guesses at a withheld expression. So the keys of a section with
//! an expression travel encrypted. Equal entities keep equal keys, by which a client ranks its rows.

use embergrid_base::types::{Digest, MapId, Result, Turn, WindowKey};
use embergrid_client::wire::v1;
use embergrid_core::partition::MapView;
use embergrid_node::runtime::Grid;

const PURPOSE: &str = "embergrid 2026 window keys";
/// The rounds of encryption; decryption takes them backwards.
const ENCRYPT: [u8; 4] = [0, 1, 2, 3];
const DECRYPT: [u8; 4] = [3, 2, 1, 0];

/// A window key as clients and puts have it; none if the map has no such section.
pub(super) fn to_wire(grid: &Grid, map: &MapView, window: WindowKey) -> Option<WindowKey> {
    translate(grid, map, window, ENCRYPT)
}

/// The turns of a put: one for each window state, and at most as many as a row can take. More would let any client fill the
/// reorder buffers. They are not matched to the row's entities, which the writer chooses just as freely; the partition skips the others.
pub(super) fn turns_of(grid: &Grid, map: &MapView, put: &v1::PutOp) -> Result<Vec<Turn>> {
    let is_live = !matches!(put.mode(), v1::PutMode::DryRun | v1::PutMode::History);
    let most = if is_live { 2 * map.ordered_sections().count() } else { 0 };
    let decrypt = |turn: Turn| Some(Turn { window: translate(grid, map, turn.window, DECRYPT)?, ..turn });
    Ok(put.checked_turns()?.into_iter().filter_map(decrypt).take(most).collect())
}

fn translate(grid: &Grid, map: &MapView, window: WindowKey, rounds: [u8; 4]) -> Option<WindowKey> {
    let section = map.ordered_sections().find(|section| section.number == window.section)?;
    if section.plain_columns().iter().all(Option::is_some) {
        return Some(window);
    }
    let (key, tweak) = (grid.catalog().derive_key(PURPOSE).ok()?, map.map.id.section(window.section));
    Some(WindowKey { entity: feistel(&key, tweak, window.entity, rounds), ..window })
}

/// A Feistel network over 64 bits (Luby and Rackoff, 1988). The tweak keeps a client from encrypting its guesses in a map of its own.
fn feistel(key: &[u8; 32], tweak: MapId, block: u64, rounds: [u8; 4]) -> u64 {
    let mut input = [0; 41];
    input[..32].copy_from_slice(key);
    input[32..36].copy_from_slice(&tweak.0.to_le_bytes());
    let (mut left, mut right) = ((block >> 32) as u32, block as u32);
    for round in rounds {
        input[36..40].copy_from_slice(&right.to_le_bytes());
        input[40] = round;
        let Digest([a, b, c, d, ..]) = Digest::of(&input);
        (left, right) = (right, left ^ u32::from_le_bytes([a, b, c, d]));
    }
    u64::from(right) << 32 | u64::from(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_cluster_and_section_decrypt_a_key() {
        let encrypted = feistel(&[1; 32], MapId(1), 4711, ENCRYPT);
        let decrypts = |(key, tweak)| feistel(&[key; 32], MapId(tweak), encrypted, DECRYPT) == 4711;
        assert_eq!([(1, 1), (2, 1), (1, 2)].map(decrypts), [true, false, false]);
    }
}

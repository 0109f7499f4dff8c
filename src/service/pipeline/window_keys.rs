//! Window keys on the wire (protocol rule 93).
//!
//! Rolling features are aggregates over the earlier events of an *entity*, such as a card. A map has a
//! *section* for each kind of entity, which a column or an expression names. A window key identifies the
//! state of one entity's features, by its section and a hash of the entity. A client gets the keys of its
//! rows, and gives the rows that share one a *rank*, so that they are counted in order.
//!
//! A client without the permission `read` may not see the expressions, but a plain hash would let it test
//! guesses at them. So in a section with an expression, a message authentication code (MAC) replaces the
//! hash. Equal entities still have equal keys, which is all that a client needs to rank its rows.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::cell::LazyCell;

use embergrid_client::wire::v1;
use embergrid_core::partition::MapView;
use embergrid_node::runtime::Grid;
use embergrid_types::{BatchRank, Key, Result, WindowKey};

/// Converts a window key to the form that clients see and send; `None` if the map has no such section.
pub(super) fn to_wire(grid: &Grid, map: &MapView, window: WindowKey) -> Option<WindowKey> {
    if !has_expression(map, window.section)? {
        return Some(window);
    }

    let mut mac = blake3::Hasher::new_keyed(&grid.catalog().derive_key("embergrid 2026 window keys").ok()?);
    // The section's id keeps a client from computing the MACs of its guesses in a map of its own.
    mac.update(&map.map.id.section(window.section).0.to_le_bytes()).update(&window.entity.to_le_bytes());
    Some(WindowKey { entity: u64::from_le_bytes(*mac.finalize().as_bytes().first_chunk()?), ..window })
}

/// Decodes the ranks of a put, and keeps at most as many as a row can take. More would let any client fill
/// the buffers in which partitions reorder writes.
///
/// A MAC is converted back by comparing it with those of the row's own entities. A plain hash needs no such
/// check, because the partition skips a rank that is not the row's.
pub(super) fn ranks_of(grid: &Grid, map: &MapView, key: &Key, put: &v1::PutOp) -> Result<Vec<BatchRank>> {
    let is_live = !matches!(put.mode(), v1::PutMode::DryRun | v1::PutMode::History);
    let most = if is_live { 2 * map.ordered_sections().count() } else { 0 };

    let windows = LazyCell::new(|| map.window_keys(key, &put.value));
    let from_wire = |batch_rank: BatchRank| {
        if !has_expression(map, batch_rank.window.section)? {
            return Some(batch_rank);
        }
        let mut own = windows.iter().copied().filter(|window| window.section == batch_rank.window.section);
        Some(BatchRank {
            window: own.find(|window| to_wire(grid, map, *window) == Some(batch_rank.window))?,
            ..batch_rank
        })
    };
    Ok(put.checked_ranks()?.into_iter().filter_map(from_wire).take(most).collect())
}

/// Whether a section names its entities (`entity` or `read_by`) by an expression, and not by plain columns;
/// `None` if the map has no such section.
fn has_expression(map: &MapView, number: u8) -> Option<bool> {
    Some(map.ordered_sections().find(|section| section.number == number)?.plain_columns().contains(&None))
}

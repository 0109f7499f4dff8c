//! Inflates gzip pages. The library's own codec has no size limit, unlike those for Snappy and Zstandard.

use std::io::Read;

use ::parquet::column::page::Page;
use flate2::bufread::MultiGzDecoder;

use super::corrupt;
use embergrid_base::types::Result;

/// Replaces the bytes of a page as it is stored. Fails as soon as they exceed `limit`.
pub(super) fn inflate(page: &mut Page, limit: usize) -> Result<()> {
    let (stored, level_bytes) = match page {
        Page::DataPageV2 { is_compressed: false, .. } => return Ok(()),
        // In version 2, the levels are not compressed.
        Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
            (buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)
        }
        Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
    };
    let (levels, values) =
        stored.split_at_checked(level_bytes).ok_or_else(|| corrupt("a page is shorter than its levels"))?;
    if values.is_empty() {
        return Ok(());
    }
    let mut inflated = Vec::with_capacity(limit + 1);
    levels
        .chain(MultiGzDecoder::new(values))
        .take(limit as u64 + 1)
        .read_to_end(&mut inflated)
        .map_err(corrupt)?;
    if inflated.len() > limit {
        return Err(corrupt("a page inflates beyond the size in its header"));
    }
    *stored = inflated.into();
    Ok(())
}

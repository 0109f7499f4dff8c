//! Checks a file source before it is applied.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_types::Result;

use super::{
    input::Input,
    is_outdated,
    listing::File,
    reader::{CHUNK_BYTES, Reader},
    warnings::Finding,
};
use crate::{adapter::Checked, definition::SourceDefinition, source::Item};

/// The most files, and steps in each, that a check reads.
const CHECKED_FILES: usize = 8;
const CHECKED_STEPS: usize = 32;

/// Refuses a table, and a source that can read none of its first files. It warns of a bad file, or if there
/// is none yet.
pub(crate) async fn check_source(source: &SourceDefinition, preview: usize) -> Result<Checked> {
    let mut input = Input::new(source)?;
    let listing = input.list(BTreeSet::new(), 0).await?;
    let files = Vec::from_iter(listing.files.iter().filter(|file| file.is_wanted).take(CHECKED_FILES));
    let mut items = Vec::new();
    let mut faults = Vec::new();
    for file in &files {
        match sample(&input, file, preview.max(1)).await {
            Ok(more) => items.extend(more),
            Err(error) if is_outdated(&error) => {}
            Err(error) => faults.push((file.name.clone(), error)),
        }
        if items.len() >= preview.max(1) {
            break;
        }
    }
    if let Some((path, error)) = faults.first().filter(|_| faults.len() == files.len()) {
        return Err(error.clone().within(path));
    }
    items.truncate(preview);
    let bad = faults.iter().chain(&listing.faults).next().map(|(path, error)| Finding::bad(path, error));
    let finding = bad.or((!listing.has_match).then_some(Finding::NoMatch));
    Ok(Checked { items, warning: finding.map(|finding| finding.text(&source.entry)) })
}

async fn sample(input: &Input, file: &Arc<File>, count: usize) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    if input.is_unfinished(file).await? {
        return Ok(items);
    }
    let mut reader = input.open(file, &file.name, CHUNK_BYTES).await?;
    if let Reader::Parquet(parquet) = &mut reader {
        parquet.show_records();
    }
    for _ in 0..CHECKED_STEPS {
        let Some(more) = reader.next().await? else { break };
        items.extend(more);
        if items.len() >= count {
            break;
        }
    }
    Ok(items)
}

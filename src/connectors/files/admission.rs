//! Helps a file source to choose which waiting files are opened next.
//!
//! A file is read as a *split*, an ordered sequence of records whose progress the cluster tracks, and a
//! source has a limited number of open splits. A new file gets one only if it is readable. If the source
//! merges its files by event time and not all of them fit, those with the earliest events go first.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::SortKey;
use embergrid_types::{Offset, Result};

use super::{
    input::Input,
    listing::File,
    plan::{Kinship, Waiting},
    reader::SAMPLE_BYTES,
};
use crate::source::MergeWriter;

/// Checks that a file can be read, as far as its footer, its header and its decompression show. If not, the
/// file is set aside, to be tried again later.
pub(super) async fn is_readable(input: &Input, file: &Arc<File>) -> Result<bool> {
    let check = async {
        let mut reader = input.open(file, &file.name, SAMPLE_BYTES).await?;
        reader.check_header().await?;
        if reader.is_compressed() { input.is_intact(file).await } else { Ok(true) }
    };
    match check.await {
        Ok(is_intact) => Ok(is_intact),
        Err(error) => {
            input.set_aside(file, error)?;
            Ok(false)
        }
    }
}

/// A cache of the first event of each file that waits for a place in a merge, by the file's id and version.
#[derive(Default)]
pub(super) struct FirstEvents(BTreeMap<(u64, u64), Option<SortKey>>);

impl FirstEvents {
    /// The earliest event of the waiting files, which must have been [sorted](Self::sort).
    pub(super) fn earliest(&self, waiting: &[Waiting]) -> Option<SortKey> {
        waiting.iter().find_map(|Waiting { file, .. }| self.0.get(&(file.id, file.version))?.clone())
    }

    /// Sorts new files by their first events. Files that continue a known one stay in front.
    pub(super) async fn sort(
        &mut self,
        waiting: &mut [Waiting],
        input: &Input,
        merge: &MergeWriter,
    ) -> Result<()> {
        // The cache is rebuilt, which drops the files that no longer wait.
        let mut cached = std::mem::take(&mut self.0);
        for Waiting { file, kinship } in &*waiting {
            let first = match cached.remove(&(file.id, file.version)) {
                Some(first) => first,
                // `None` sorts before every event.
                None if matches!(kinship, Kinship::Known(_)) => None,
                None => match first_event(input, file, merge).await {
                    Ok(first) => first,
                    Err(error) => {
                        input.set_aside(file, error)?;
                        None
                    }
                },
            };
            self.0.insert((file.id, file.version), first);
        }

        waiting.sort_by_key(|Waiting { file, .. }| self.0.get(&(file.id, file.version)));
        Ok(())
    }
}

/// Reads a file up to its first event, and returns the sort key of that event.
async fn first_event(input: &Input, file: &Arc<File>, merge: &MergeWriter) -> Result<Option<SortKey>> {
    let mut reader = input.open(file, &file.name, SAMPLE_BYTES).await?;
    // Resuming at zero makes a Parquet file that is out of order sort its rows first.
    reader.resume(Offset::ZERO, Offset::ZERO);
    while let Some(items) = reader.next().await? {
        if let Some(first) = items.iter().find_map(|item| merge.sort_key(item)) {
            return Ok(Some(first));
        }
    }
    Ok(None)
}

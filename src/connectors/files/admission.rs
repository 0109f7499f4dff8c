//! Picks the waiting files that get a split.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::SortKey;
use embergrid_types::{Offset, Result};

use super::{
    input::Input,
    listing::File,
    plan::{Origin, Waiting},
    reader::SAMPLE_BYTES,
};
use crate::source::MergeWriter;

/// Whether a file can be read, as far as footer, header and decompression show. If not, it is set aside.
pub(super) async fn is_readable(input: &Input, file: &Arc<File>) -> Result<bool> {
    let check = async {
        let mut reader = input.open(file, &file.name, SAMPLE_BYTES).await?;
        reader.check_header().await?;
        if reader.is_compressed() { input.is_intact(file).await } else { Ok(true) }
    };
    check.await.or_else(|error| input.set_aside(file, error).map(|()| false))
}

/// The first events of the files that wait for a place in a merge, by id and version.
#[derive(Default)]
pub(super) struct FirstEvents(BTreeMap<(u64, u64), Option<SortKey>>);

impl FirstEvents {
    /// The first event of files that were sorted.
    pub(super) fn earliest(&self, waiting: &[Waiting]) -> Option<SortKey> {
        waiting.iter().find_map(|Waiting { file, .. }| self.0.get(&(file.id, file.version))?.clone())
    }

    /// Sorts new files by their first events. Known files stay in front.
    pub(super) async fn sort(
        &mut self,
        waiting: &mut [Waiting],
        input: &Input,
        merge: &MergeWriter,
    ) -> Result<()> {
        let mut known = std::mem::take(&mut self.0);
        for Waiting { file, origin } in &*waiting {
            let first = match known.remove(&(file.id, file.version)) {
                Some(first) => first,
                None if matches!(origin, Origin::Known(_)) => None,
                None => (first_event(input, file, merge).await)
                    .or_else(|error| input.set_aside(file, error).map(|()| None))?,
            };
            self.0.insert((file.id, file.version), first);
        }
        waiting.sort_by_key(|Waiting { file, .. }| self.0.get(&(file.id, file.version)));
        Ok(())
    }
}

async fn first_event(input: &Input, file: &Arc<File>, merge: &MergeWriter) -> Result<Option<SortKey>> {
    let mut reader = input.open(file, &file.name, SAMPLE_BYTES).await?;
    reader.resume(Offset::ZERO, Offset::ZERO);
    while let Some(items) = reader.next().await? {
        if let Some(first) = items.iter().find_map(|item| merge.sort_key(item)) {
            return Ok(Some(first));
        }
    }
    Ok(None)
}

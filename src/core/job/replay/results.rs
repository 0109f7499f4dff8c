//! The results of a replay for one partition: adds the static lookups to the windows, and amends the rows.

use embergrid_base::{
    row::{Scalar, with_known},
    types::{Error, Key, KeyRef, MapId, Result, SchemaId, Timestamp},
};

use super::{
    completion::{self, Gaps},
    windows::ReplayedRow,
};
use crate::{
    catalog::JobPart,
    enrich::Section,
    expr::{Source, StepBudget},
    job::{pace::next_batch, pass::Target},
    partition::{MapView, ReplayMode},
    store::Record,
};

pub(crate) async fn store(
    target: &Target<'_>,
    mode: ReplayMode,
    mut rows: Vec<ReplayedRow>,
) -> Result<JobPart> {
    let (total, mut part) = (rows.len(), JobPart::new(target.partition));
    rows.retain(|row| row.values.is_some());
    part.tally.done = (total - rows.len()) as u64;
    let mut rows = rows.into_iter();
    let sized = |row: ReplayedRow, _: &StepBudget| Ok(Some((row.record.size(), row)));
    while let Some(mut batch) = next_batch(&mut rows, target.pass.batch_rows, sized).await? {
        look_up(target, mode, &mut batch).await?;
        let amendments = Vec::from_iter(batch.into_iter().filter_map(|ReplayedRow { record, values }| {
            let amend = |values: Vec<u8>| completion::amend(target.map, mode, &record, &values);
            part.count(record.key(), values?.map_err(|error| *error).and_then(amend))?
        }));
        target.amend(mode, amendments).await?;
    }
    Ok(part)
}

/// Adds the static lookups to the values of rows.
async fn look_up(target: &Target<'_>, mode: ReplayMode, batch: &mut [ReplayedRow]) -> Result<()> {
    let Some(enricher) = &target.map.enricher else { return Ok(()) };
    let mut wanted = (Vec::new(), Vec::new());
    for (index, row) in batch.iter_mut().enumerate() {
        match lookups(target.map, mode, &row.record) {
            Ok(lookups) => wanted.extend(lookups.into_iter().map(|(section, key)| ((index, section), key))),
            Err(error) => row.refuse(error),
        }
    }
    let (readers, keys) = wanted;
    let found = target.pass.retry(|| target.pass.host.read_rows(&keys)).await?;
    for ((index, section), record) in readers.into_iter().zip(found) {
        let copies = section.read(record.as_ref().map(Record::value), Timestamp(0), SchemaId(0), None);
        let copies =
            copies.ok_or_else(|| Error::conflict("the schema of a map that is looked up has changed"))?;
        if let Some(Ok(values)) = &batch[index].values {
            let values = with_known(&enricher.schema, values, section.columns(), &copies.values());
            batch[index].values = Some(values.map_err(Box::new));
        }
    }
    Ok(())
}

/// The rows of other maps that a row needs, each with its section. A lookup that has found nothing stays so.
fn lookups<'a>(
    view: &'a MapView,
    mode: ReplayMode,
    row: &Record,
) -> Result<Vec<(&'a Section, (MapId, Key))>> {
    let Some(gaps) = Gaps::of(view, mode, row)? else { return Ok(Vec::new()) };
    let (steps, mut wanted) = (StepBudget::for_row(), Vec::new());
    let source = Source::row(gaps.row, KeyRef::from_packed(row.key())?, &steps);
    for (section, lookup) in gaps.lookups().filter(|(_, of)| gaps.row.value(of.found) != Scalar::Bool(false))
    {
        let key = section.key(&source)?.map(|key| (lookup.map, key));
        wanted.extend(view.enricher.as_ref().and_then(|enricher| enricher.section(section.number)).zip(key));
    }
    Ok(wanted)
}

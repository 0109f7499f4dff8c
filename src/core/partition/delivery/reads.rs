//! Answers to the context reads of other partitions (protocol rules 59 to 61).

use embergrid_base::{
    row::{Editor, RowRef},
    types::{KeyRef, PartitionId},
};

use super::Exchanges;
use crate::{
    enrich::{Enricher, Section},
    expr::{Source, StepBudget},
    partition::{Effect, Exchange, Read, replication::Phase},
    store::Record,
};

impl Exchanges<'_> {
    /// Answers a read from the committed state, under the lease. It waits for no lock and appends no entry.
    pub(crate) fn answer_read(&self, from: PartitionId, read: &Read, effects: &mut Vec<Effect>) {
        let store = &self.log.state.store;
        if matches!(self.log.phase, Phase::TakingOver { .. }) || !store.leased(self.log.env.now.mono_us) {
            return;
        }
        let enricher = self.view.maps.get(&read.map).and_then(|map| map.enricher.as_ref());
        let Some(enricher) = enricher.filter(|enricher| enricher.schema.id() >= read.schema) else { return };
        let Some(section) = enricher.section(read.id.section).filter(|_| !self.view.is_restoring) else {
            return;
        };
        let hash = store.hash(read.key.packed());
        let record = store.read(section.table(), hash, read.key.packed());
        let row = values(enricher, section, record.as_ref(), read);
        effects.push(Effect::exchange(from, Exchange::Values { id: read.id, row: row.map(Into::into) }));
    }
}

/// The values of a section, as a packed row that has nothing else.
fn values(enricher: &Enricher, section: &Section, record: Option<&Record>, read: &Read) -> Option<Vec<u8>> {
    let steps = StepBudget::for_row();
    let source = read.row.as_ref().and_then(|row| {
        let key = KeyRef::from_packed(row.key()).ok()?;
        Some(Source::row(RowRef::trusted(&enricher.schema, row.value()).ok()?, key, &steps))
    });
    let known = section.read(record.map(Record::value), read.at, read.ready, source.as_ref())?;
    let mut row = Editor::blank(&enricher.schema);
    row.set_known(section.columns(), &known).ok()?;
    row.finish().ok()
}

//! The inputs of the oracles of sources and sinks.

use embergrid_catalog::{Catalog, Command, Source};
use embergrid_core::partition::Entry;
use embergrid_types::{MapId, PartitionId};

use crate::{
    cluster::{
        oracle::{Timeline, Verdict, sinks::Mirror, sources},
        target::{Item, Transaction},
        world::{PARTITIONS, World},
    },
    readings::{SINKS, SOURCE},
};

impl World {
    /// None in runs without connectors.
    fn source(&self) -> Option<&Source> {
        self.control.latest().sources().get(SOURCE).map(|source| &**source)
    }

    /// The map that the source writes, and the sinks follow.
    pub(super) fn sourced_map(&self) -> MapId {
        self.control.latest().sources()[SOURCE].connector.map
    }

    /// Whether the source merges its splits.
    pub(super) fn is_merged(&self) -> bool {
        self.source().is_some_and(|source| {
            !self.reads_table() && source.merges(&self.view.maps[&self.sourced_map()].map)
        })
    }

    /// An entry is committed for the first time.
    pub(in crate::cluster::world) fn check_watermarks(
        &mut self,
        partition: PartitionId,
        entry: &Entry,
    ) -> Verdict {
        let catalog = self.control.latest().clone();
        let Some(source) = catalog.sources().get(SOURCE) else { return Ok(()) };
        self.seen.retried_letters +=
            u64::from(self.oracles.check_retried(&self.connectors.topic, source, partition, entry)?);
        if self.is_merged() {
            self.oracles.check_merged(&self.connectors.topic, source, partition, entry)?;
        }
        self.oracles.check_passed(&self.connectors.topic, source, partition, entry)?;
        self.seen.swept_rows += u64::from(sources::is_sweep(entry));
        Ok(())
    }

    /// A command is applied. Counts the records that new generations lack.
    pub(in crate::cluster::world) fn check_generations(
        &mut self,
        command: &Command,
        before: &Catalog,
        after: &Catalog,
    ) -> Verdict {
        if !self.plan.connectors {
            return Ok(());
        }
        let pairs = (0..).map(PartitionId).zip(before.configurations().iter().zip(after.configurations()));
        for (partition, (was, is)) in pairs.filter(|(_, (was, is))| was.generation < is.generation) {
            let applied =
                |generation| self.oracles.of(partition).of(generation).map_or(0, |of| of.sources.applied);
            let lost = applied(was.generation).saturating_sub(applied(is.generation));
            match command {
                Command::ResetLost { .. } => self.seen.reread_after_reset += lost,
                _ => self.seen.reread_after_recovery += lost,
            }
        }
        sources::check_step(command, before, after)
    }

    /// A target has committed.
    pub(super) fn check_transaction(&mut self, sink: usize, transaction: &Transaction) -> Verdict {
        let map = self.sourced_map();
        transaction.items.iter().try_for_each(|(partition, item)| {
            self.seen.sink_changes += u64::from(matches!(item, Item::Change(_)));
            self.seen.sink_overruns += u64::from(matches!(item, Item::Overrun));
            let said = self.oracles.delivered(sink, *partition, item, map);
            said.map_err(|broken| format!("the target of {}, partition {partition}: {broken}", SINKS[sink]))
        })
    }

    /// The content of each target for each partition, with the committed history of that partition.
    fn mirrors(&self) -> impl Iterator<Item = (String, Option<&Mirror>, &Timeline)> {
        let all = (0..SINKS.len()).flat_map(|sink| (0..PARTITIONS).map(move |at| (sink, PartitionId(at))));
        all.map(|(sink, partition)| {
            let name = format!("the target of {}, partition {partition}", SINKS[sink]);
            (name, self.oracles.mirrors.get(&(sink, partition)), self.oracles.of(partition).timeline())
        })
    }

    /// A connector that has not caught up.
    pub(in crate::cluster::world) fn lagging_connector(&self) -> Option<String> {
        self.oracles.unread(&self.connectors.topic, self.source()?).or_else(|| {
            self.mirrors()
                .find(|(_, mirror, timeline)| {
                    !mirror.is_some_and(|mirror| mirror.is_current(timeline, self.sourced_map()))
                })
                .map(|(name, ..)| format!("{name} is behind"))
        })
    }

    /// All have caught up.
    pub(in crate::cluster::world) fn check_connectors(&mut self) -> Verdict {
        self.check_upstream()?;
        let Some(source) = self.source() else { return Ok(()) };
        self.oracles.check_source(&self.connectors.topic, source)?;
        self.mirrors().try_for_each(|(name, mirror, timeline)| {
            let said = mirror.ok_or("it has nothing")?.check(timeline, self.sourced_map());
            said.map_err(|broken| format!("{name}: {broken}"))
        })
    }
}

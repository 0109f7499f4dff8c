//! Replicas start and end with the configurations.

use std::sync::Arc;

use embergrid_catalog::{Catalog, Configuration};
use embergrid_types::{JoinId, Now};

use super::{Effect, Worker, unit::Replica};
use crate::partition::{Core, Input, RoleKind, Setup};

impl Worker {
    /// Brings every partition of this worker to the configuration that the catalog has of it.
    pub(super) fn follow_placement(&mut self, now: Now, catalog: Arc<Catalog>, effects: &mut Vec<Effect>) {
        self.placement = catalog.clone();
        self.router.primaries = super::Primaries::of(&catalog);
        for unit in 0..self.units.len() {
            if let Some(configuration) = catalog.configuration(self.units[unit].partition) {
                self.configure(now, unit, configuration, effects);
                if self.units[unit].replica.is_none() {
                    self.tend_dormant(now, unit, configuration, effects);
                }
            }
        }
        self.links.keep_nodes(|node| catalog.member(node).is_some());
    }

    fn configure(&mut self, now: Now, unit: usize, configuration: &Configuration, effects: &mut Vec<Effect>) {
        let mine = configuration.replica_at(self.setup.me).map(|replica| replica.join);
        let held = self.units[unit].replica.as_ref();
        let is_known = held.is_some_and(|replica| {
            let known = replica.core.configuration();
            (known.generation, known.epoch) >= (configuration.generation, configuration.epoch)
        });
        if is_known || (held.is_none() && mine.is_none()) {
            return;
        }
        let configuration = Arc::new(configuration.clone());
        if let Some(join) = held.map(|replica| replica.join) {
            self.leave_links(self.units[unit].partition);
            // It is told even if it is dropped next: requests that wait in it are refused or forwarded.
            self.feed_core(now, unit, Input::Configuration(configuration.clone()), effects);
            if mine != Some(join) {
                self.drop_replica(unit, effects);
            }
        }
        if let Some(join) = mine
            && self.units[unit].replica.is_none()
        {
            self.start_replica(now, unit, configuration, join, effects);
        }
        let held = self.units[unit].replica.as_ref().map(|replica| replica.join);
        debug_assert_eq!(held, mine, "a replica lives exactly as long as the placement names it");
        self.publish_reader(unit, effects);
    }

    /// Starts a replica, from its dormant copy if the node is durable.
    fn start_replica(
        &mut self,
        now: Now,
        unit: usize,
        configuration: Arc<Configuration>,
        join: JoinId,
        effects: &mut Vec<Effect>,
    ) {
        let partition = self.units[unit].partition;
        let setup = Setup {
            partitions: self.setup.partitions,
            partition,
            configuration,
            me: join,
            limits: self.setup.limits,
            timing: self.setup.timing,
            seed: self.setup.seed ^ u64::from(partition.0),
        };
        let mut core =
            if self.is_durable { self.durable_core(now, unit, setup, effects) } else { Core::new(setup) };
        core.set_publishing(self.setup.reports_commits);
        core.set_lookup_memory(self.lookup_memory.clone());
        self.units[unit].replica = Some(Replica::new(join, core, self.is_durable));
        self.feed_core(now, unit, Input::Keys(self.full.keys), effects);
        self.feed_core(now, unit, Input::FullDisks(self.full.disks.clone()), effects);
        self.feed_core(now, unit, Input::Full(self.full.nodes().clone()), effects);
        self.feed_core(now, unit, Input::View(self.view.clone()), effects);
    }

    fn drop_replica(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        self.close_feed(unit, effects);
        if let Some(replica) = self.units[unit].replica.take() {
            self.retain(unit, Box::new(replica.core.into_dormant()), effects);
        }
        self.deadlines.set(unit, u64::MAX);
        self.rows.note(unit, 0);
        self.keys.note(unit, 0);
        self.answers.note(unit, 0);
    }

    /// Readers read from the primary alone, and each from the tenure in which it was made.
    fn publish_reader(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        let partition = self.units[unit].partition;
        let primary = self.core(partition).filter(|core| core.role_kind() == RoleKind::Primary);
        let reader = primary.map(Core::reader);
        if reader.is_none() {
            self.close_feed(unit, effects);
        }
        effects.push(Effect::Read(partition, reader));
    }
}

//! The storm is over: everything comes back, everybody is answered, all replicas become equal; and then what
//! was promised is looked for.

use embergrid_core::{partition::Core, store::Record};
use embergrid_types::{Key, MapId, NodeId, PartitionId};

use super::{
    super::oracle::{Verdict, balance, debts, expiry, replicas},
    PARTITIONS, World,
};
use crate::grid;

/// By then, everything is well again.
pub(super) const PATIENCE_US: u64 = 60_000_000;

impl World {
    pub(super) fn heal(&mut self) -> Verdict {
        self.is_calm = true;
        self.network.heal();
        self.flow_again();
        for at in 0..self.machines.len() {
            let machine = &mut self.machines[at];
            let mut disk = machine.disk.0.lock();
            disk.set_fuse(None);
            disk.fails_sync = false;
            drop(disk);
            machine.paused_until_us = machine.paused_until_us.min(self.now_us);
            if !machine.is_on && machine.is_member {
                let node = machine.node;
                self.after(1, super::Event::PowerOn(node));
            }
        }
        self.fill_memory();
        self.outlast_disk(PATIENCE_US)?;
        self.outlast_memory_limit(PATIENCE_US)?;
        self.get_well()?;
        let committed = self.commit_points();
        self.let_expire()?;
        self.check_logged(&committed)?;
        // A goodbye may have come meanwhile.
        self.get_well()?;
        self.outlast_bad_link()?;
        self.get_well()?;
        self.check_archive()?;
        self.get_well()?;
        self.check_retention()?;
        self.check_purged()?;
        self.check_end()?;
        self.check_archived_windows()?;
        self.repair_windows()
    }

    /// After the loss of entries, a rebuild makes the live windows equal to the rows (protocol rule 91). A
    /// run whose storm had no rebuild also gets one here, where it can hide no fault from the other oracles.
    fn repair_windows(&mut self) -> Verdict {
        let mut partitions = (0..PARTITIONS).map(PartitionId);
        let has_loss = partitions.clone().any(|partition| self.oracles.of(partition).is_waived());
        if !self.plan.context || (self.seen.rebuilt_states > 0 && !has_loss) {
            return Ok(());
        }
        self.rebuild_at_rest()?;
        partitions.try_for_each(|partition| {
            self.oracles.check_rebuilt(&self.cores(partition).ok_or("a replica is missing")?)
        })
    }

    /// Starts a rebuild, and waits until it has ended.
    pub(super) fn rebuild_at_rest(&mut self) -> Verdict {
        let until_us = self.now_us + PATIENCE_US;
        self.start_rebuild();
        while !self.is_rebuilding() && self.now_us < until_us {
            self.step()?;
        }
        self.get_well()
    }

    /// Until nothing ails.
    fn get_well(&mut self) -> Verdict {
        let until_us = self.now_us + PATIENCE_US;
        let mut looked_us = self.now_us;
        while let Some(ailing) = self.ailing() {
            if self.now_us > until_us {
                return Err(format!("it does not heal: {ailing}"));
            }
            while self.now_us < looked_us + 50_000 {
                self.step()?;
            }
            looked_us = self.now_us;
        }
        Ok(())
    }

    /// All is well: in a moment nothing is left that should have expired.
    fn let_expire(&mut self) -> Verdict {
        let until_us = self.now_us + 1_000 * expiry::MAX_LATE_MS as u64 + 100_000;
        while self.now_us < until_us {
            self.step()?;
        }
        for partition in (0..PARTITIONS).map(PartitionId) {
            let node = self.control.latest().configuration(partition).and_then(|held| held.primary_node());
            let machine = &self.machines[node.ok_or("lost")?.0 as usize - 1];
            let Some(process) = &machine.process else { continue };
            let Ok(now) = process.now(&machine.clock, self.now_us).wall.known() else { continue };
            let said = expiry::check(self.oracles.of(partition).timeline(), now);
            said.map_err(|broken| format!("partition {partition}: {broken}"))?;
        }
        Ok(())
    }

    pub(super) fn primary_core(&self, partition: PartitionId) -> Option<&Core> {
        let node = self.control.latest().configuration(partition)?.primary_node()?;
        self.machines[node.0 as usize - 1].process.as_ref()?.core(partition)
    }

    /// The replicas of a partition, as of the latest configuration.
    pub(super) fn cores(&self, partition: PartitionId) -> Option<Vec<&Core>> {
        let configuration = self.control.latest().configuration(partition)?;
        let core = |node: NodeId| self.machines[node.0 as usize - 1].process.as_ref()?.core(partition);
        configuration.in_sync.iter().map(|replica| core(replica.node)).collect()
    }

    /// What is not well yet.
    fn ailing(&self) -> Option<String> {
        let catalog = self.control.latest();
        let unanswered: usize =
            self.clients.iter().map(|client| client.connection.session.unanswered()).sum();
        if unanswered > 0 {
            let states = (0..PARTITIONS).map(|partition| self.state_of(PartitionId(partition)));
            let calls = self.clients.iter().flat_map(|client| client.calls.values());
            return Some(format!(
                "{unanswered} operations are unanswered, {:?}\n{}",
                calls.collect::<Vec<_>>(),
                states.collect::<String>()
            ));
        }
        if self.oracles.outbox_events() > 0 {
            return Some("events stay in outboxes".into());
        }
        if let Some(job) = self.operated_jobs().first() {
            return Some(format!("a job does not end: {job:?}"));
        }
        if self.is_backing_up() {
            return Some("a backup does not end".into());
        }
        if self.is_rebuilding() {
            return Some("the rebuild does not end".into());
        }
        if let Some(job) = self.jobs_on_visits().first().or(self.jobs_on_tickets().first()) {
            return Some(format!("a job does not end: {job:?}"));
        }
        if self.lacks_replay() || self.lacks_copies() {
            return Some("the seed or the replay does not end".into());
        }
        if let Some(lagging) = self.lagging_connector().or_else(|| self.lagging_archive()) {
            return Some(lagging);
        }
        if catalog.up().len() < self.members().count() {
            return Some("nodes are down".into());
        }
        if catalog.members().any(|member| member.has_disk_fault) {
            return Some("nodes do not return after a fault of their disks".into());
        }
        if catalog.members().any(|member| member.has_link_fault()) {
            return Some("nodes do not return after their links are repaired".into());
        }
        if let Some(node) = self.unpurged_node() {
            return Some(format!("node {node} does not finish its purge"));
        }
        if let Some(uneven) = balance::uneven(catalog) {
            return Some(uneven);
        }
        (0..PARTITIONS).map(PartitionId).find_map(|partition| {
            let configuration = catalog.configuration(partition)?;
            let Some(cores) = self.cores(partition) else {
                return Some(format!("partition {partition}: a replica is missing: {configuration:?}"));
            };
            if let Some(row) = debts::owed(self.oracles.of(partition).timeline()) {
                return Some(format!("partition {partition}: nobody scores or explains {row:?}"));
            }
            if cores.iter().any(|core| core.cut_bytes() > 0) {
                return Some(format!("partition {partition} keeps rows for a backup that is closed"));
            }
            let is_full = balance::is_whole(catalog, configuration);
            let is_told = |core: &&Core| **core.configuration() == *configuration && core.under_way() == 0;
            let end = self.primary_core(partition).map(Core::end);
            // A backup may hold what a primary before had prepared, until something else takes its place.
            let is_even = |core: &&Core| Some(core.position()) == end;
            let is_read =
                self.control.latest().configuration(partition)?.primary_node().is_some_and(|node| {
                    let machine = &self.machines[node.0 as usize - 1];
                    let mono_us = machine.clock.mono_us(self.now_us);
                    machine.process.as_ref().is_some_and(|process| process.is_readable(partition, mono_us))
                });
            if !is_read || !is_full || !cores.iter().all(is_told) || !cores.iter().all(is_even) {
                return Some(self.state_of(partition));
            }
            let late = self
                .subscribers
                .iter()
                .filter(|subscriber| !subscriber.is_closed)
                .find(|subscriber| subscriber.followers[usize::from(partition.0)].place() != end);
            late.map(|late| {
                let place = late.followers[usize::from(partition.0)].place();
                format!("partition {partition}: a subscriber is at {place:?}, not {end:?}")
            })
        })
    }

    /// Who holds a partition, and how far they are.
    fn state_of(&self, partition: PartitionId) -> String {
        let mut state =
            format!("partition {partition}: {:?}\n", self.control.latest().configuration(partition));
        for machine in &self.machines {
            let Some(core) = machine.process.as_ref().and_then(|process| process.core(partition)) else {
                continue;
            };
            state += &format!(
                "  node {}: {:?}, epoch {}, committed {}, prepared {}, serves {}, leased {}, {} under way\n",
                machine.node,
                core.role_kind(),
                core.configuration().epoch,
                core.position(),
                core.end(),
                core.is_serving(),
                core.reader().check(machine.clock.mono_us(self.now_us)).is_ok(),
                core.under_way()
            );
        }
        state
    }

    fn check_end(&mut self) -> Verdict {
        let maps: Vec<MapId> = self.view.maps.keys().copied().collect();
        for partition in (0..PARTITIONS).map(PartitionId) {
            let cores = self.cores(partition).ok_or("a replica is missing")?;
            let timeline = self.oracles.of(partition).timeline();
            let said = replicas::check(timeline, &cores, &maps)
                .and_then(|()| timeline.ledger.check_backfilled(&timeline.payments()))
                .and_then(|()| self.oracles.check_window_states(partition, &cores));
            said.map_err(|broken| format!("partition {partition}: {broken}"))?;
        }
        self.check_erased()?;
        self.check_tickets()?;
        self.oracles.check_order()?;
        self.check_rows()?;
        self.check_connectors()?;
        self.sum_up();
        Ok(())
    }

    /// What clients were told is what they find, where nothing was lost.
    fn check_rows(&self) -> Verdict {
        let amount = |map: &'static str| {
            move |record: Option<Record>| {
                record.map(|record| grid::read(&self.view, grid::map_id(&self.view, map), record.value()).0)
            }
        };
        let found = |name: &str, key: &Key| match self.oracles.holds(key) {
            true => self.stored(grid::map_id(&self.view, name), key).map(Some),
            false => Ok(None),
        };
        self.oracles.once.check(|key| Ok(found(grid::COUNTERS, key)?.map(amount(grid::COUNTERS))))?;
        self.oracles.tallies.check(|key| Ok(found(grid::TALLIES, key)?.map(amount(grid::TALLIES))))?;
        self.oracles.acknowledged.check(|key| Ok(found(grid::MEMBERS, key)?.map(amount(grid::MEMBERS))))?;
        self.oracles.lists.check(|key| {
            let list = |record: Option<Record>| record.map(|record| grid::items(&self.view, record.value()));
            Ok(found(grid::LISTS, key)?.map(list))
        })
    }

    /// What the primary gives for a key, read as any client would.
    fn stored(&self, map: MapId, key: &Key) -> Result<Option<Record>, String> {
        let partition = self.oracles.partition_of(key);
        let node = self.control.latest().configuration(partition).and_then(|held| held.primary_node());
        let machine = &self.machines[node.ok_or("lost")?.0 as usize - 1];
        let reader =
            machine.process.as_ref().ok_or("down")?.reader(partition).map_err(|error| error.to_string())?;
        let found = reader.read(map, key.packed(), || machine.clock.mono_us(self.now_us));
        found.map_err(|error| error.to_string())
    }

    fn sum_up(&mut self) {
        for partition in (0..PARTITIONS).map(PartitionId) {
            for timeline in self.oracles.of(partition).timelines() {
                self.seen.entries += timeline.entries.len() as u64;
                self.seen.scored_late += timeline.scored_late;
                self.seen.expired += timeline.expired;
                self.seen.silences += timeline.latest.silences;
                self.seen.chained_rows += timeline.chained_rows;
                self.seen.canary_rows += timeline.canary_rows;
                self.seen.add(&timeline.ledger.seen);
                self.seen.add(&timeline.tickets.seen);
            }
        }
        self.seen.mostly_by_link = u64::from(self.seen.entries_by_link > self.seen.entries_by_frame);
        if let Some(ledger) = &self.oracles.context {
            self.seen.add(&ledger.seen);
        }
        let followers = self.subscribers.iter().flat_map(|subscriber| &subscriber.followers);
        self.seen.events += followers.map(|follower| follower.events).sum::<u64>();
        for at in 0..self.machines.len() {
            self.bury(at);
        }
    }

    /// Counts what a node has seen; it ends, or the run does.
    pub(in crate::cluster) fn bury(&mut self, machine: usize) {
        if let Some(process) = &self.machines[machine].process {
            self.seen.truncated += process.truncated;
            self.seen.overruns += process.overruns();
        }
    }
}

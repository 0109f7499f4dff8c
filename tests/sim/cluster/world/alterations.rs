//! An operator changes the definition of a map while it is written, without waiting for the jobs of the
//! earlier changes.

use std::sync::Arc;

use embergrid_catalog::{Command, Job};
use embergrid_types::PartitionId;

use super::{
    super::{
        clock,
        events::Event,
        oracle::{Verdict, alterations},
    },
    PARTITIONS, World,
};
use crate::tickets::{self, Definition};

impl World {
    /// The unfinished jobs on the tickets.
    pub(super) fn jobs_on_tickets(&self) -> Vec<Arc<Job>> {
        let jobs = self.control.latest().jobs();
        jobs.filter(|job| job.map_name == tickets::MAP && !job.state.is_over()).cloned().collect()
    }

    pub(super) fn run_alterations(&mut self) -> Verdict {
        let pause_us = self.dice.between(1_000, 20_000);
        self.after(pause_us, Event::Alter);

        // Each change restarts the jobs, so changes are rarer while there are any.
        let jobs = self.jobs_on_tickets();
        if !self.is_calm && self.dice.percent(if jobs.is_empty() { 4 } else { 1 }) {
            self.alter();
        }

        for job in jobs {
            for partition in (0..PARTITIONS).map(PartitionId) {
                if !self.has_pass(&job, partition) {
                    self.begin_job_pass(job.clone(), partition);
                }
            }
        }
        self.poll_passes(|_, _| true)
    }

    /// Proposes a change as a node does for `apply --force`, after a preview that must succeed.
    fn alter(&mut self) {
        let catalog = self.control.latest().clone();
        let mut definition = Definition::of(catalog.map(tickets::MAP).unwrap());
        let dropped = definition.change(&mut self.dice).map(|column| format!("{}.{column}", tickets::MAP));

        let Command::Apply(set) = definition.command() else { unreachable!("a map is applied") };
        let mut set = set.with_dropped(dropped.as_slice()).unwrap();
        set.force = true;
        set.at = clock::elapsed(self.now_us);
        set.row_counts.insert(tickets::MAP.to_owned(), 0);
        set.expected = Some(set.resource_versions(&catalog).unwrap());

        let command = Command::Apply(set);
        embergrid_core::binding::admit(&catalog, &command).unwrap();
        self.order(command);
        self.seen.alterations += 1;
    }

    /// At the end, every ticket fits the last definition.
    pub(super) fn check_tickets(&self) -> Verdict {
        let Some(map) = self.view.maps.values().find(|map| map.map.name == tickets::MAP) else {
            return Ok(());
        };

        let histories = || (0..PARTITIONS).map(|partition| self.oracles.of(PartitionId(partition)));
        let has_lost_writes = histories().any(|history| history.is_waived());
        for ((table, _), record) in histories().flat_map(|history| &history.timeline().rows) {
            if *table == map.map.id {
                alterations::check_settled(map, record, has_lost_writes)?;
            }
        }
        Ok(())
    }
}

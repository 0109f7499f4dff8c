//! The storm is over.

use super::{
    super::{Command, PARTITION},
    Chaos, HOSTS,
};
use crate::{
    binding::{Score, ScoreValue},
    partition::{Core, tests::bench::*},
    worker::Input,
};

impl Chaos {
    /// Nothing bad happens any more: everybody is answered, and all replicas become equal.
    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.paused_until_us.fill(0);
        (1..=HOSTS).for_each(|node| self.restart(node));
        for _ in 0..2_000 {
            if self.is_healed() {
                return self.check_end();
            }
            self.round();
        }
        let latest = self.cluster.control.latest().clone();
        let primary = self.primary();
        let is_serving = self.cluster.is_serving(primary);
        panic!(
            "it does not heal: {latest:?}, serving {is_serving}, {} unanswered",
            self.clients.repeat_all().len()
        );
    }

    fn round(&mut self) {
        for node in 1..=HOSTS {
            self.reset_lost(node);
            self.add_learner(node);
            self.cluster.control.command(Command::PromoteEligible, self.cluster.now_us);
            self.tell_view(node);
            let latest = self.cluster.control.configurations.len();
            self.configure(node, latest);
            self.cluster.grant(node);
        }
        for proposed in std::mem::take(&mut self.cluster.proposed) {
            self.apply(proposed, true);
        }
        let primary = self.primary();
        for request in self.clients.repeat_all() {
            self.cluster.input(primary, Input::Request(PARTITION, Box::new(request)));
        }
        for (node, task) in std::mem::take(&mut self.cluster.scores) {
            let result = Ok([Score { column: 1, value: ScoreValue::F32(0.5) }].into_iter().collect());
            self.cluster.input(node.0, Input::Scored(PARTITION, task.ticket, result));
        }
        self.cluster.settle();
        self.listen();
        self.cluster.pass(20_000);
        self.cluster.settle();
        self.listen();
    }

    fn is_healed(&self) -> bool {
        let latest = self.cluster.control.latest();
        let ends = self.holders().map(|core| {
            let knows = core.configuration() == latest && core.under_way() == 0;
            knows.then(|| (core.position(), core.end()))
        });
        let ends: Vec<_> = ends.collect();
        latest.in_sync.len() == self.replicas
            && ends.len() == self.replicas
            && self.clients.repeat_all().is_empty()
            && ends.iter().all(|end| end.is_some_and(|(position, end)| position == end) && *end == ends[0])
    }

    /// The replicas of the latest configuration.
    fn holders(&self) -> impl Iterator<Item = &Core> {
        let latest = self.cluster.control.latest();
        let hosts = self.cluster.hosts.iter().filter(|host| latest.replica_at(host.node).is_some());
        hosts.filter_map(|host| host.core())
    }

    fn check_end(&mut self) {
        self.cluster.assert_equal();
        let history = &self.cluster.history;
        let primary = self.primary();
        let core = self.cluster.hosts[primary as usize - 1].core().unwrap();
        assert_eq!(Some(core.position()), history.entries.last().map(|entry| entry.position));
        for core in self.holders() {
            let reader = core.reader();
            for map in [PLAIN, SCORED] {
                let rows = history.rows.iter().filter(|((of, _), _)| *of == map).count();
                assert_eq!(reader.len(map), Ok(rows));
            }
            let kept: Vec<_> = core.log().upto(core.position().seq).collect();
            let first = history.entries.len() - kept.len();
            assert!(kept.eq(&history.entries[first..]), "another log");
        }
    }
}

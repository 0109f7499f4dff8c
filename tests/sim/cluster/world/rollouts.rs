//! Rollouts: an operator tries candidates, and whichever node takes itself for the control leader judges
//! their steps.

use embergrid_api::resource::{
    Json,
    rollout::{RolloutAction, RolloutSpec},
    toml_section,
};
use embergrid_catalog::{Binding, Candidate, Command, GuardCounts, GuardVerdict};
use embergrid_types::NodeId;

use super::{
    super::{
        clock,
        control::{Asked, Asker},
        events::{ControlEvent, Event},
        oracle::{Verdict, rollouts},
    },
    World,
};
use crate::grid;

/// A step has too few rows for evidence on the shares of outcomes.
const PLAN: &str = r#"{"steps": [0, 50], "hold": "1s", "min_rows": 4, "max_failed": 0.3, "max_late": 0.5, "max_changed": 0.1,
    "exempt": ["approve", "decline", "review"]}"#;

impl World {
    pub(super) fn roll_out(&mut self) -> Verdict {
        if self.is_calm {
            return Ok(());
        }
        let pause_us = self.dice.between(50_000, 400_000);
        self.after(pause_us, Event::Rollout);

        let latest = self.control.latest().clone();
        for binding in latest.bindings().filter(|binding| binding.spec.model_name() == Some("risk")) {
            if let Some(action) = self.choose_action(binding) {
                self.order(binding.command(action, clock::elapsed(self.now_us)));
            }
        }

        // A former leader may not know yet that it is one.
        let former = self.any_founder();
        let judge = match self.control.leader {
            Some(leader) if self.dice.percent(70) => leader,
            _ => former,
        };
        let applied = self.machine(judge).applied;
        let catalog = self.control.state(applied).clone();
        catalog
            .bindings()
            .flat_map(|binding| &binding.candidate)
            .try_for_each(|candidate| self.judge(judge, candidate))
    }

    fn choose_action(&mut self, binding: &Binding) -> Option<RolloutAction> {
        let is_guarded = binding.candidate.as_ref().map(|candidate| candidate.plan.is_some());
        Some(match (is_guarded, self.dice.below(100)) {
            (_, 0..4) => RolloutAction::Rollback { only_candidate: false },
            (None, _) => self.draw_candidate(binding),
            (Some(false), ..30) => RolloutAction::Canary {
                percent: self.dice.one_of(&[30.0, 60.0, 100.0]).try_into().unwrap(),
                by: None,
            },
            (Some(false), ..60) => RolloutAction::Promote { guarded: true },
            (Some(false), ..65) => RolloutAction::Promote { guarded: false },
            _ => return None,
        })
    }

    /// Any version. Some candidates compute the same feature by another expression, and so get an id of their
    /// own.
    fn draw_candidate(&mut self, binding: &Binding) -> RolloutAction {
        let mut spec = binding.spec.clone();
        spec.model = Some(format!("risk@{}", self.dice.one_of(&grid::ROLLED_OUT)).parse().unwrap());
        spec.rollout = Some(Json::parse_str::<RolloutSpec>(PLAN).unwrap());
        if self.dice.percent(30) {
            spec.features.entry("amount".into()).or_insert("amount".into()).push_str(" + 0");
        }
        let file = toml_section(&format!("binding.{}", binding.name), &Json::of(&spec)).unwrap();
        RolloutAction::shadow(None, Some(format!("format = 1\n{file}"))).unwrap()
    }

    /// Sums the counts of the nodes that `judge` reaches. Its verdict may take long to reach the log.
    fn judge(&mut self, judge: NodeId, candidate: &Candidate) -> Verdict {
        let mut counts = GuardCounts::default();
        let mut is_complete = true;
        for machine in self.members() {
            let is_reached =
                machine.is_running(self.now_us) && self.network.connects(judge.into(), machine.node.into());
            if is_reached && let Some(process) = &machine.process {
                counts.merge(&process.shadows.counts(candidate));
            } else {
                let configurations = self.control.latest().configurations();
                is_complete &= configurations.iter().all(|held| held.primary_node() != Some(machine.node));
            }
        }

        let now = clock::elapsed(self.now_us);
        let Some(GuardVerdict::End(command)) = candidate.judge(&counts, is_complete, now) else {
            return Ok(());
        };
        rollouts::judged(candidate, &command, &counts, is_complete)?;

        let asked = Box::new(Asked { by: Asker::Operator, command: Command::Rollout(command) });
        let delay_us = self.dice.one_of(&[1_000, 1_000, 300_000, 1_500_000]);
        self.after(delay_us, Event::Control(ControlEvent::Propose(asked)));
        Ok(())
    }
}

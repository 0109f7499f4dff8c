//! One check: all states within a scope, or as many as it takes to find a counterexample.

use std::{fmt::Debug, hash::Hash};

use serde_json::{Value, json};
use stateright::{Checker, Expectation, HasDiscoveries, Model};

use crate::{
    grid::Grid,
    link::{self, Link},
    scope, variants,
};

/// A model within a scope, with the rules or a variant of them.
pub(crate) trait Subject:
    Model<State: Clone + Debug + Hash + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>
    + Copy
    + Send
    + Sync
    + 'static
{
    /// The scope, for `--json`.
    fn bounds(&self) -> Value;

    /// Whether a rule is broken, so that a counterexample is expected.
    fn is_variant(&self) -> bool;
}

/// What one check is to show.
pub(crate) struct Check {
    pub(crate) name: String,
    is_variant: bool,
    bounds: Value,
    /// Searches the model on so many threads.
    search: Box<dyn Fn(usize) -> Outcome>,
}

/// What it showed.
pub(crate) struct Outcome {
    pub(crate) is_as_expected: bool,
    unique: usize,
    depth: usize,
    /// Each property, and in how many steps its example was found, or its counterexample.
    properties: Vec<(Expectation, &'static str, Option<usize>)>,
    /// The steps to the first counterexample.
    story: Vec<String>,
}

/// Everything that is checked: for each model the rules in each scope, and then each variant.
pub(crate) fn all() -> Vec<Check> {
    let mut all = Vec::new();
    all.extend(scope::ALL.map(|scope| Check::new(scope.name, Grid { scope, variant: None })));
    for variants::Case { name, variant, scope } in variants::ALL {
        all.push(Check::new(name, Grid { scope, variant: Some(variant) }));
    }
    all.extend(link::scope::ALL.map(|scope| Check::new(scope.name, Link { scope, variant: None })));
    for (name, variant, scope) in link::variants::ALL {
        all.push(Check::new(&format!("a_link_that_{name}"), Link { scope, variant: Some(variant) }));
    }
    all
}

/// The rules are looked at depth first, which takes the least memory; variants breadth first, for a short
/// story.
fn search(model: impl Subject, threads: usize) -> Outcome {
    let checker = model.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures);
    if model.is_variant() {
        outcome(&checker.spawn_bfs().join())
    } else {
        outcome(&checker.spawn_dfs().join())
    }
}

fn outcome<M: Subject>(checker: &impl Checker<M>) -> Outcome {
    let found = checker.discoveries();
    let properties: Vec<_> = checker
        .model()
        .properties()
        .into_iter()
        .map(|property| {
            let steps = found.get(property.name).map(|path| path.clone().into_actions().len());
            (property.expectation, property.name, steps)
        })
        .collect();
    let broken = properties.iter().find(|(kind, _, steps)| *kind == Expectation::Always && steps.is_some());
    let is_reached =
        properties.iter().all(|(kind, _, steps)| *kind == Expectation::Always || steps.is_some());
    let story = broken.and_then(|(_, name, _)| found.get(name)).map(|path| {
        let actions = path.clone().into_actions();
        actions
            .iter()
            .map(|action| format!("{action:?}"))
            .chain([format!("{:#?}", path.last_state())])
            .collect()
    });
    Outcome {
        is_as_expected: if checker.model().is_variant() {
            broken.is_some()
        } else {
            broken.is_none() && is_reached
        },
        unique: checker.unique_state_count(),
        depth: checker.max_depth(),
        properties,
        story: story.unwrap_or_default(),
    }
}

impl Check {
    fn new(name: &str, model: impl Subject) -> Self {
        let claim = if model.is_variant() { "a_counterexample_to" } else { "the_rules_hold_in" };
        Check {
            name: format!("{claim}_{name}"),
            is_variant: model.is_variant(),
            bounds: model.bounds(),
            search: Box::new(move |threads| search(model, threads)),
        }
    }

    pub(crate) fn run(&self, threads: usize) -> Outcome {
        (self.search)(threads)
    }

    pub(crate) fn json(&self, outcome: &Outcome) -> Value {
        let properties = outcome.properties.iter().map(|(kind, name, steps)| {
            json!({ "kind": format!("{kind:?}").to_lowercase(), "name": name, "found_in_steps": steps })
        });
        json!({
            "name": self.name,
            "is_variant": self.is_variant,
            "bounds": self.bounds,
            "as_expected": outcome.is_as_expected,
            "unique_states": outcome.unique,
            "depth": outcome.depth,
            "properties": properties.collect::<Vec<_>>(),
        })
    }

    /// In lines: how much was looked at, and what was found.
    pub(crate) fn print(&self, outcome: &Outcome, tells: bool) {
        let verdict = if outcome.is_as_expected { "ok" } else { "FAILED" };
        let Outcome { unique, depth, .. } = outcome;
        println!("test {} ... {verdict} ({unique} unique states, depth {depth})", self.name);
        for (kind, name, steps) in &outcome.properties {
            match (self.is_variant, kind, steps) {
                (false, Expectation::Always, None) => println!("    always: {name}"),
                (false, _, Some(steps)) if *kind != Expectation::Always => {
                    println!("    sometimes: {name} ({steps} steps)");
                }
                (false, _, None) => println!("    NEVER: {name}"),
                (_, Expectation::Always, Some(steps)) => println!("    not so in {steps} steps: {name}"),
                _ => {}
            }
        }
        if tells || (!self.is_variant && !outcome.is_as_expected) {
            outcome.story.iter().for_each(|line| println!("      {line}"));
        }
    }

    pub(crate) fn unique_of_rules(&self, outcome: &Outcome) -> usize {
        if self.is_variant { 0 } else { outcome.unique }
    }
}

impl Subject for Grid {
    fn bounds(&self) -> Value {
        let scope::Scope { wanted, min_in_sync, writes, faults, additions, appointments, .. } = self.scope;
        json!({
            "in_sync": wanted, "min_in_sync": min_in_sync, "writes": writes, "faults": faults,
            "additions": additions, "appointments": appointments,
        })
    }

    fn is_variant(&self) -> bool {
        self.variant.is_some()
    }
}

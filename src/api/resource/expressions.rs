//! Withholds the SQL expressions in a spec from a user who may see the resource, but not the rows of its map.
//!
//! Expressions read those rows, so defining or seeing one takes the grant `read` on the map.

use super::{binding::BindingSpec, feature::FeatureSpec, map::MapSpec, sink::SinkSpec};

/// The placeholder for an expression. It is not valid SQL, so that applying a spec without its expressions
/// fails.
const WITHHELD: &str = "<withheld>";

/// Replaces each expression with the placeholder. Returns whether there were any.
fn withhold<'a>(expressions: impl IntoIterator<Item = &'a mut String>) -> bool {
    let mut has_any = false;
    for expression in expressions {
        *expression = WITHHELD.to_owned();
        has_any = true;
    }
    has_any
}

fn of_features(features: &mut [FeatureSpec]) -> impl Iterator<Item = &mut String> {
    features.iter_mut().flat_map(FeatureSpec::expressions_mut)
}

impl MapSpec {
    /// Replaces its expressions with a placeholder. Returns whether it had any.
    pub fn withhold_expressions(&mut self) -> bool {
        let mut all: Vec<_> = self.computed.iter_mut().map(|column| &mut column.expr).collect();
        if let Some(rolling) = &mut self.rolling {
            all.extend(of_features(&mut rolling.features));
        }
        if let Some(context) = &mut self.context {
            all.extend(context.lookups.iter_mut().map(|lookup| &mut lookup.key));
            for windows in &mut context.windows {
                all.push(&mut windows.entity);
                if let Some(read_by) = &mut windows.read_by {
                    all.push(read_by);
                }
                all.extend(of_features(&mut windows.features));
            }
        }

        withhold(all)
    }
}

impl BindingSpec {
    /// Replaces the expressions of the model's inputs with a placeholder. Removes the decision rules and
    /// `[reasons]` entirely, because even their names would tell a reader how to evade them. Returns whether
    /// anything was withheld.
    pub fn withhold_expressions(&mut self) -> bool {
        if let Some(decision) = &mut self.decision {
            decision.rules.clear();
        }
        let had_reasons = self.reasons.take().is_some();
        withhold(self.features.values_mut()) || had_reasons || self.decision.is_some()
    }
}

impl SinkSpec {
    /// Replaces its condition with a placeholder. Returns whether it had one.
    pub fn withhold_expressions(&mut self) -> bool {
        withhold(&mut self.condition)
    }
}

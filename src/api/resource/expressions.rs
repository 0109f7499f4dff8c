//! The expressions in specs. They read the rows of a map, so defining or seeing one takes the grant `read` on
//! it.

use super::{binding::BindingSpec, feature::FeatureSpec, map::MapSpec, sink::SinkSpec};

/// The placeholder for an expression. It is not valid SQL, so that applying a spec without its expressions
/// fails.
const WITHHELD: &str = "<withheld>";

fn withhold<'a>(expressions: impl IntoIterator<Item = &'a mut String>) -> bool {
    let mut has_any = false;
    for expression in expressions {
        (*expression, has_any) = (WITHHELD.to_owned(), true);
    }
    has_any
}

fn of_features(features: &mut [FeatureSpec]) -> impl Iterator<Item = &mut String> {
    features.iter_mut().flat_map(FeatureSpec::expressions_mut)
}

impl MapSpec {
    /// Replaces its expressions with a placeholder. Returns whether it had any.
    pub fn withhold_expressions(&mut self) -> bool {
        let mut all = Vec::from_iter(self.computed.iter_mut().map(|column| &mut column.expr));
        all.extend(self.rolling.iter_mut().flat_map(|rolling| of_features(&mut rolling.features)));
        if let Some(context) = &mut self.context {
            all.extend(context.lookups.iter_mut().map(|lookup| &mut lookup.key));
            for windows in &mut context.windows {
                all.push(&mut windows.entity);
                all.extend(&mut windows.read_by);
                all.extend(of_features(&mut windows.features));
            }
        }
        withhold(all)
    }
}

impl BindingSpec {
    /// Replaces its features with a placeholder, and removes its rules and `[reasons]`, whose names would
    /// also teach evasion. Returns whether it had any.
    pub fn withhold_expressions(&mut self) -> bool {
        self.decision.iter_mut().for_each(|decision| decision.rules.clear());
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

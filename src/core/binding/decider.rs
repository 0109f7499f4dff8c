//! The rules of a binding, compiled. A *binding* attaches a model, rules or both to a map. Its rules turn a
//! row and the row's scores into a decision such as `decline`.
//!
//! The rules are a decision list. The first one whose condition is true gives the outcome, and `otherwise`
//! gives it if none is. The primary evaluates them once, when it completes the row of a write (protocol rule
//! 78).
//!
//! A value is *missing* if it should be there and could not be had, such as a score that came too late.
//! Unlike a null, it does not make a condition false: a late score must not lead past `risk > 0.8` to an
//! approval. A rule that depends on a missing value, or that fails, *falls back*: it ends the evaluation with
//! the binding's `fallback` outcome.
//!
//! So each rule has two possible decisions. They are numbered: `2 * n` if rule `n` matches, `2 * n + 1` if it
//! falls back, and the last number for `otherwise`. The compiled program returns that number.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use embergrid_api::resource::{
    binding::Mode,
    decision::{DecisionSpec, FALLBACK_SUFFIX, OTHERWISE, RuleSpec, revision_of_rule},
};
use embergrid_base::row::{CONTEXT, Kind, RowRef, Schema};
use embergrid_catalog::{Binding, Catalog, Map};
use embergrid_definitions::{
    enrich::ComputedColumns,
    expr::{BatchRow, LaneMask, Machine, Periodicity, Predicate, Program, StepBudget},
};
use embergrid_types::{BindingId, Error, KeyRef, Result};

use super::{Compiled, compile::check_readable};

/// The compiled `[decision]` of one revision of a binding. Column indices refer to the map's present schema.
#[derive(Debug)]
pub struct Decider {
    /// The binding's id.
    pub binding: BindingId,
    /// The binding's name.
    pub name: Arc<str>,
    /// The binding's revision.
    pub revision: u32,
    /// The column that stores the outcome.
    pub column: usize,
    /// The column that stores the deciding rule, if the binding names one.
    pub rule_column: Option<usize>,
    /// All possible decisions: for each rule its match and then its fallback, and last that of `otherwise`.
    pub decisions: Vec<Decision>,
    /// The columns that the rules read, without scores, in ascending order.
    pub inputs: Vec<usize>,
    /// The score columns that the rules read, in ascending order. The deciders that serve writes also have
    /// [the scores from which these are computed](Self::with_earlier_scores).
    pub scores: Vec<usize>,
    /// The columns that the rules read and that are computed from scores. A write has no value for them until
    /// it is scored, so `inputs` and `scores` have the columns that they are computed from instead.
    pub computed_from_scores: Vec<usize>,
    /// The columns that only other revisions of the rules read, each with the first and the last of these
    /// revisions. Stored rows may have been decided by them.
    former_inputs: Vec<(usize, RangeInclusive<u32>)>,
    /// The condition of each rule.
    conditions: Vec<Predicate>,
    /// The conditions as one program, which returns an index into `decisions`.
    program: Program,
}

/// One possible result of a [`Decider`].
#[derive(Debug, PartialEq, Eq)]
pub struct Decision {
    /// The outcome, such as `decline`.
    pub outcome: String,
    /// The rule and the revision: `high@7`, `high@7:fallback` or `otherwise@7`.
    pub rule: String,
    /// Whether the rule could not be evaluated.
    pub is_fallback: bool,
}

impl Decider {
    /// Compiles the rules of a binding of `catalog`. Returns `None` if the binding has no rules.
    ///
    /// # Errors
    /// `invalid` or `conflict` if a column of the decision is not text, if a rule is not a condition, or if
    /// it reads a value that is not known when the row is written.
    pub fn compile(catalog: &Catalog, binding: &Binding) -> Result<Option<Decider>> {
        let Some(spec) = &binding.spec.decision else { return Ok(None) };
        let decider = compile_decision(catalog, binding, spec)
            .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))?;
        Ok(Some(decider))
    }

    /// Adds to [`scores`](Self::scores) the scores from which they are computed. If a rule reads a classifier
    /// that reads an embedding, the decision rests on both (protocol rule 102).
    ///
    /// `bindings` are those of the map, in topological order.
    #[must_use]
    pub fn with_earlier_scores(mut self, bindings: &[Arc<Compiled>]) -> Self {
        // Walking from the later bindings to the earlier ones follows a chain of any length in one pass.
        for binding in bindings.iter().rev() {
            if self.reads_scores_of(binding) {
                self.scores.extend(&binding.score_inputs);
            }
        }

        let distinct: BTreeSet<usize> = self.scores.into_iter().collect();
        Decider { scores: distinct.into_iter().collect(), ..self }
    }

    /// Evaluates the rules on a row, and returns the index of the result in [`decisions`](Self::decisions).
    pub fn decide(&self, row: RowRef<'_>, key: KeyRef<'_>) -> usize {
        let steps = StepBudget::for_row();
        let rows = [BatchRow::new(row, key, &steps)];
        // The machine evaluates a batch with one lane for each row. Here it has one lane, and runs the
        // program from its entry point 0.
        let mut machine = Machine::<1>::new(&self.program, &rows);
        let index = machine.run(0, LaneMask::all(1));
        machine.scalar(index, 0).as_i64().expect("every exit of the rules sets an index") as usize
    }

    /// The columns in which a missing value can have led to the decision with this index: those of the rule
    /// that has fallen back, and those of the evaluated rules that call `MISSING`.
    pub fn causes(&self, decision: usize) -> impl Iterator<Item = usize> {
        // Each rule has two decisions: its match, and its fallback.
        let deciding_rule = decision / 2;
        let evaluated = self.conditions.iter().enumerate().take(deciding_rule + 1);
        evaluated
            .filter(move |(rule, condition)| {
                let has_fallen_back = decision == 2 * rule + 1;
                has_fallen_back || condition.tests_missing()
            })
            .flat_map(|(_, condition)| condition.columns())
    }

    /// The [`inputs`](Self::inputs) of these rules, and those of the revision that has decided a stored row.
    pub fn inputs_for(&self, row: RowRef<'_>) -> impl Iterator<Item = usize> {
        let former =
            self.former_inputs.iter().filter(move |(_, revisions)| self.may_have_decided(revisions, row));
        self.inputs.iter().copied().chain(former.map(|(column, _)| *column))
    }

    /// Whether one of these revisions may have made the decision of a stored row.
    fn may_have_decided(&self, revisions: &RangeInclusive<u32>, row: RowRef<'_>) -> bool {
        if row.is_null(self.column) {
            return false;
        }
        match self.stored_rule(row).and_then(revision_of_rule) {
            Some(revision) => revisions.contains(&revision),
            // Only the rule column names the revision. Without it, any revision may have decided.
            None => true,
        }
    }

    /// Whether the decision of a stored row is a fallback. If the row does not name its rule, it counts as
    /// one if it has the fallback's outcome.
    pub fn has_fallen_back(&self, row: RowRef<'_>) -> bool {
        match self.stored_rule(row) {
            Some(rule) => rule.ends_with(FALLBACK_SUFFIX),
            None => self.decisions.iter().any(|decision| {
                decision.is_fallback && row.value(self.column).as_str() == Some(&decision.outcome)
            }),
        }
    }

    /// The text in a row's rule column, such as `high@7`.
    fn stored_rule<'a>(&self, row: RowRef<'a>) -> Option<&'a str> {
        row.value(self.rule_column?).as_str()
    }

    /// Whether the rules read a score of this binding.
    pub fn reads_scores_of(&self, binding: &Compiled) -> bool {
        binding.outputs.iter().any(|output| self.scores.contains(&output.column))
    }

    /// The columns that a decision is written to.
    pub fn columns(&self) -> impl Iterator<Item = usize> + use<> {
        std::iter::once(self.column).chain(self.rule_column)
    }

    /// The decisions of the rules that are periodic functions of timestamps, such as a test of the weekday.
    /// Drift monitoring leaves them out.
    pub fn periodic_decisions(&self, columns: &Periodicity) -> impl Iterator<Item = &Decision> {
        let matches = self.decisions.iter().filter(|decision| !decision.is_fallback);
        let rules = self.conditions.iter().zip(matches);
        rules.filter(|(condition, _)| condition.is_periodic(columns)).map(|(_, decision)| decision)
    }
}

fn compile_decision(catalog: &Catalog, binding: &Binding, spec: &DecisionSpec) -> Result<Decider> {
    let (map, schema) = map_and_schema(catalog, binding)?;
    let from_scores = map.shape().computed_from_scores()?;
    let mut conditions = Vec::new();
    for rule in &spec.rules {
        let condition = compile_rule(catalog, map, schema, &from_scores, rule)
            .map_err(|error| error.within(format_args!("rule `{}`", rule.name)))?;
        conditions.push(condition);
    }

    let named: BTreeSet<usize> = conditions.iter().flat_map(Predicate::columns).collect();
    let read = from_scores.roots(named.iter().copied());
    let computed_from_scores = named.difference(&read).copied().collect();

    let mut former_inputs = Vec::new();
    for (name, revisions) in &binding.read_by_rules {
        for column in from_scores.roots(schema.column(name)) {
            if read.contains(&column) || schema.columns()[column].is_score {
                continue;
            }
            // The column may have become a label since, and writing a label never changes a decision.
            if map.enrichment.check_not_label(schema, column).is_ok() {
                former_inputs.push((column, revisions.clone()));
            }
        }
    }
    let (scores, inputs) = read.into_iter().partition(|column| schema.columns()[*column].is_score);

    let decision_column = |name: &str| text_column(schema, name).map_err(|error| error.within("[decision]"));
    Ok(Decider {
        binding: binding.id,
        name: binding.name.as_str().into(),
        revision: binding.revision,
        column: decision_column(&spec.column)?,
        rule_column: spec.rule_column.as_deref().map(decision_column).transpose()?,
        decisions: possible_decisions(spec, binding.revision),
        inputs,
        scores,
        computed_from_scores,
        former_inputs,
        program: Program::of_rules(schema, &conditions),
        conditions,
    })
}

/// Compiles the condition of one rule. An error does not name the rule.
pub(super) fn compile_rule(
    catalog: &Catalog,
    map: &Map,
    schema: &Schema,
    from_scores: &ComputedColumns,
    rule: &RuleSpec,
) -> Result<Predicate> {
    parse_condition(map, schema, from_scores, &rule.when, |score| check_awaited(catalog, map, score))
}

/// The map of a binding, and its present schema.
pub(super) fn map_and_schema<'c>(catalog: &'c Catalog, binding: &Binding) -> Result<(&'c Map, &'c Schema)> {
    let map = catalog.map(&binding.spec.map)?;
    let schema = map.schema().ok_or_else(|| Error::internal("a plain map has a binding"))?;
    Ok((map, schema))
}

/// Lists the decisions in the order in which [`Program::of_rules`] numbers them.
fn possible_decisions(spec: &DecisionSpec, revision: u32) -> Vec<Decision> {
    let decision = |rule: &str, outcome: &str, is_fallback: bool| Decision {
        outcome: outcome.to_owned(),
        rule: format!("{rule}@{revision}{}", if is_fallback { FALLBACK_SUFFIX } else { "" }),
        is_fallback,
    };

    let mut decisions = Vec::with_capacity(2 * spec.rules.len() + 1);
    for rule in &spec.rules {
        decisions.push(decision(&rule.name, &rule.then, false));
        decisions.push(decision(&rule.name, &spec.fallback, true));
    }
    decisions.push(decision(OTHERWISE, &spec.otherwise, false));
    decisions
}

/// The index of the column `name`, which must hold texts.
pub(super) fn text_column(schema: &Schema, name: &str) -> Result<usize> {
    let column = schema.require(name)?;
    match schema.columns()[column].kind {
        Kind::Str => Ok(column),
        kind => Err(Error::invalid(format!("the score column `{name}` is {kind}, not str"))
            .hint("declare another score column, of the type `str`")),
    }
}

/// Parses a condition that may read only the values that a row has when it is written. `check_score` gets the
/// name of each score column that it reads, directly or through the computed columns `from_scores`, and may
/// reject it.
pub(super) fn parse_condition(
    map: &Map,
    schema: &Schema,
    from_scores: &ComputedColumns,
    text: &str,
    check_score: impl Fn(&str) -> Result<()>,
) -> Result<Predicate> {
    let condition = Predicate::parse(text, &map.scope())?;

    let active = map.active_columns();
    for index in from_scores.roots(condition.columns()) {
        let column = &schema.columns()[index];
        if column.is_score {
            check_score(&column.name)?;
        } else if !column.is_stored {
            return Err(Error::invalid(format!("the column `{}` is not stored", column.name))
                .hint("only a model can read it: let the rule read that model's score"));
        } else if !column.is_hidden() {
            check_readable(map, schema, &active, index)?;
        } else if column.name != CONTEXT {
            return Err(Error::invalid(format!("the column `{}` is hidden", column.name))
                .hint(format!("of the hidden columns, rules may read only `{CONTEXT}`")));
        }
    }
    Ok(condition)
}

/// Checks that a write waits for the score in `column`. Otherwise the column would be null whenever a rule
/// reads it.
fn check_awaited(catalog: &Catalog, map: &Map, column: &str) -> Result<()> {
    let mut bindings = catalog.bindings_of(map.id);
    let Some(writer) = bindings.find(|binding| binding.spec.columns().any(|written| written == column))
    else {
        return Err(Error::conflict(format!("no binding would write the score column `{column}`"))
            .hint("bind a model to it with `mode = \"sync\"`, or change the rule first"));
    };

    if !writer.spec.outputs.contains_key(column) {
        return Err(Error::invalid(format!(
            "the column `{column}` holds a decision or reasons, which rules cannot read"
        ))
        .hint("repeat the condition of that decision"));
    }
    if writer.spec.mode == Mode::Async {
        return Err(Error::conflict(format!(
            "the score `{column}` would come after the decision, because the binding `{}` is async",
            writer.name
        ))
        .hint("give that binding `mode = \"sync\"`, or change the rule first"));
    }
    Ok(())
}

//! The rules of a binding, compiled: a decision list in which missing values propagate (protocol rule 78).

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use embergrid_api::resource::{
    binding::Mode,
    decision::{DecisionSpec, FALLBACK_SUFFIX, OTHERWISE, RuleSpec, revision_of_rule},
};
use embergrid_base::row::{CONTEXT, Kind, RowRef, Schema};
use embergrid_catalog::{Binding, Catalog, Map};
use embergrid_definitions::expr::{BatchRow, LaneMask, Machine, Periodicity, Predicate, Program, StepBudget};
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
    /// The column of the outcome.
    pub column: usize,
    /// The column of the rule.
    pub rule_column: Option<usize>,
    /// Its possible decisions: for each rule its match and then its fallback, and last that of `otherwise`.
    pub decisions: Vec<Decision>,
    /// The columns that its rules read, without scores, in ascending order.
    pub inputs: Vec<usize>,
    /// The score columns that its rules read, in ascending order. In a view also
    /// [those behind them](Self::with_earlier_scores).
    pub scores: Vec<usize>,
    /// The columns that only other revisions of its rules read, with the first and the last of these.
    former_inputs: Vec<(usize, RangeInclusive<u32>)>,
    conditions: Vec<Predicate>,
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
    /// Compiles the rules of a binding of `catalog`; none if it has none.
    ///
    /// # Errors
    /// `invalid` or `conflict` if a column of the decision is not text, or a rule is no condition or reads
    /// what is not known when the row is written.
    pub fn compile(catalog: &Catalog, binding: &Binding) -> Result<Option<Decider>> {
        let compiled = binding.spec.decision.as_ref().map(|spec| compile(catalog, binding, spec));
        compiled.transpose().map_err(|error| error.within(format_args!("binding `{}`", binding.name)))
    }

    /// Adds the scores from which those of its rules are computed: a decision rests on the whole chain
    /// (protocol rule 102). `bindings` are those of its map, in topological order.
    #[must_use]
    pub fn with_earlier_scores(mut self, bindings: &[Arc<Compiled>]) -> Self {
        for binding in bindings.iter().rev() {
            if self.reads_scores_of(binding) {
                self.scores.extend(&binding.score_inputs);
            }
        }
        Decider { scores: Vec::from_iter(BTreeSet::from_iter(self.scores)), ..self }
    }

    /// The index in [`decisions`](Self::decisions) for a row.
    pub fn decide(&self, row: RowRef<'_>, key: KeyRef<'_>) -> usize {
        let steps = StepBudget::for_row();
        let rows = [BatchRow::new(row, key, &steps)];
        let mut machine = Machine::<1>::new(&self.program, &rows);
        let index = machine.run(0, LaneMask::all(1));
        machine.scalar(index, 0).as_i64().expect("every exit of the rules sets an index") as usize
    }

    /// The columns whose being missing can have led to the decision with this index: those of the rule that
    /// has fallen back, and those of the evaluated rules that call `MISSING`.
    pub fn causes(&self, decision: usize) -> impl Iterator<Item = usize> {
        let evaluated = self.conditions.iter().enumerate().take(decision / 2 + 1);
        evaluated
            .filter(move |(at, rule)| decision == 2 * at + 1 || rule.tests_missing())
            .flat_map(|(_, rule)| rule.columns())
    }

    /// Its [`inputs`](Self::inputs), and those of the revision that has decided a stored row. Without a rule
    /// column, any may have.
    pub fn inputs_for(&self, row: RowRef<'_>) -> impl Iterator<Item = usize> {
        let has_decided = move |revisions: &RangeInclusive<u32>| {
            !row.is_null(self.column)
                && self
                    .stored_rule(row)
                    .and_then(revision_of_rule)
                    .is_none_or(|revision| revisions.contains(&revision))
        };
        let former = self.former_inputs.iter().filter(move |(_, revisions)| has_decided(revisions));
        self.inputs.iter().copied().chain(former.map(|(column, _)| *column))
    }

    /// Whether the decision of a stored row is a fallback. Without a rule column, the outcome has to tell.
    pub fn has_fallen_back(&self, row: RowRef<'_>) -> bool {
        match self.stored_rule(row) {
            Some(rule) => rule.ends_with(FALLBACK_SUFFIX),
            None => self.decisions.iter().any(|decision| {
                decision.is_fallback && row.value(self.column).as_str() == Some(&decision.outcome)
            }),
        }
    }

    fn stored_rule<'a>(&self, row: RowRef<'a>) -> Option<&'a str> {
        row.value(self.rule_column?).as_str()
    }

    /// Whether its rules read a score of this binding.
    pub fn reads_scores_of(&self, binding: &Compiled) -> bool {
        binding.outputs.iter().any(|output| self.scores.contains(&output.column))
    }

    /// The columns that it writes.
    pub fn columns(&self) -> impl Iterator<Item = usize> + use<> {
        std::iter::once(self.column).chain(self.rule_column)
    }

    /// The decisions of the rules that are periodic functions of timestamps.
    pub fn periodic_decisions(&self, columns: &Periodicity) -> impl Iterator<Item = &Decision> {
        let matches = self.decisions.iter().filter(|decision| !decision.is_fallback);
        let rules = self.conditions.iter().zip(matches);
        rules.filter(|(condition, _)| condition.is_periodic(columns)).map(|(_, decision)| decision)
    }
}

fn compile(catalog: &Catalog, binding: &Binding, spec: &DecisionSpec) -> Result<Decider> {
    let (map, schema) = map_of(catalog, binding)?;
    let condition = |rule: &RuleSpec| {
        compile_rule(catalog, map, schema, rule)
            .map_err(|error| error.within(format_args!("rule `{}`", rule.name)))
    };
    let conditions = spec.rules.iter().map(condition).collect::<Result<Vec<_>>>()?;
    let read: BTreeSet<usize> = conditions.iter().flat_map(Predicate::columns).collect();
    let former = binding
        .read_by_rules
        .iter()
        .filter_map(|(name, revisions)| Some((schema.column(name)?, revisions.clone())));
    let is_former = |at: usize| {
        !read.contains(&at)
            && !schema.columns()[at].is_score
            && map.enrichment.check_not_label(schema, at).is_ok()
    };
    let former_inputs = former.filter(|(at, _)| is_former(*at)).collect();
    let (scores, inputs) = read.into_iter().partition(|at| schema.columns()[*at].is_score);
    let column = |name: &str| text_column(schema, name).map_err(|error| error.within("[decision]"));
    Ok(Decider {
        binding: binding.id,
        name: binding.name.as_str().into(),
        revision: binding.revision,
        column: column(&spec.column)?,
        rule_column: spec.rule_column.as_deref().map(column).transpose()?,
        decisions: decisions(spec, binding.revision),
        inputs,
        scores,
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
    rule: &RuleSpec,
) -> Result<Predicate> {
    condition(map, schema, &rule.when, |score| check_awaited(catalog, map, score))
}

pub(super) fn map_of<'c>(catalog: &'c Catalog, binding: &Binding) -> Result<(&'c Map, &'c Schema)> {
    let map = catalog.map(&binding.spec.map)?;
    Ok((map, map.schema().ok_or_else(|| Error::internal("a plain map has a binding"))?))
}

fn decisions(spec: &DecisionSpec, revision: u32) -> Vec<Decision> {
    let decision = |rule: &str, outcome: &str, is_fallback: bool| Decision {
        outcome: outcome.to_owned(),
        rule: format!("{rule}@{revision}{}", if is_fallback { FALLBACK_SUFFIX } else { "" }),
        is_fallback,
    };
    let of_rule = |rule: &RuleSpec| {
        [decision(&rule.name, &rule.then, false), decision(&rule.name, &spec.fallback, true)]
    };
    spec.rules.iter().flat_map(of_rule).chain([decision(OTHERWISE, &spec.otherwise, false)]).collect()
}

pub(super) fn text_column(schema: &Schema, name: &str) -> Result<usize> {
    let at = schema.require(name)?;
    match schema.columns()[at].kind {
        Kind::Str => Ok(at),
        kind => Err(Error::invalid(format!("the score column `{name}` is {kind}, not str"))
            .hint("declare another score column, of the type `str`")),
    }
}

/// Parses a condition over the values that a row has when it is served. `check_score` refuses score columns
/// by name.
pub(super) fn condition(
    map: &Map,
    schema: &Schema,
    text: &str,
    check_score: impl Fn(&str) -> Result<()>,
) -> Result<Predicate> {
    let condition = Predicate::parse(text, &map.scope())?;
    let active = map.active_columns();
    for at in condition.columns() {
        let column = &schema.columns()[at];
        if column.is_score {
            check_score(&column.name)?;
        } else if !column.is_hidden() {
            check_readable(map, schema, &active, at)?;
        } else if column.name != CONTEXT {
            return Err(Error::invalid(format!("the column `{}` is hidden", column.name))
                .hint(format!("of the hidden columns, rules may read only `{CONTEXT}`")));
        }
    }
    Ok(condition)
}

/// Refuses a score column that is null whenever a write is decided.
fn check_awaited(catalog: &Catalog, map: &Map, column: &str) -> Result<()> {
    let mut bindings = catalog.bindings_of(map.id);
    match bindings.find(|binding| binding.spec.columns().any(|written| written == column)) {
        None => Err(Error::conflict(format!("no binding would write the score column `{column}`"))
            .hint("bind a model to it with `mode = \"sync\"`, or change the rule first")),
        Some(writer) if !writer.spec.outputs.contains_key(column) => Err(Error::invalid(format!(
            "the column `{column}` holds a decision or reasons, which rules cannot read"
        ))
        .hint("repeat the condition of that decision")),
        Some(writer) if writer.spec.mode == Mode::Async => Err(Error::conflict(format!(
            "the score `{column}` would come after the decision, because the binding `{}` is async",
            writer.name
        ))
        .hint("give that binding `mode = \"sync\"`, or change the rule first")),
        Some(_) => Ok(()),
    }
}

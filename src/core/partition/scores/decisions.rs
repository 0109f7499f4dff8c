//! Decisions: the rules of a map's bindings, applied to a row with its scores (protocol rule 78).

use std::sync::Arc;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_types::{KeyRef, Result, Timestamp};
use smallvec::SmallVec;

use super::kept::is_settled;
use crate::{
    binding::{Compiled, Decider, Decision},
    partition::{draft::Draft, view::MapView},
    store::{Lineage, Record},
};

/// A decision that was made for a write.
#[derive(Clone, Debug)]
pub struct Decided {
    /// The rules.
    pub decider: Arc<Decider>,
    /// The index in their [decisions](Decider::decisions).
    pub index: usize,
    /// The event time of the written row, if it has one.
    pub row_time: Option<Timestamp>,
}

impl Decided {
    /// The decisions of a row that has its scores.
    pub(crate) fn all<'a>(
        deciders: impl Iterator<Item = &'a Arc<Decider>>,
        key: KeyRef<'_>,
        row: RowRef<'_>,
        row_time: Option<Timestamp>,
    ) -> SmallVec<[Decided; 1]> {
        deciders
            .map(|decider| Decided { decider: decider.clone(), index: decider.decide(row, key), row_time })
            .collect()
    }

    /// Adds the columns of the decision, with their values.
    fn add_values<'a>(&'a self, values: &mut Values<'a>) {
        let Decision { outcome, rule, .. } = &self.decider.decisions[self.index];
        values.push((self.decider.column, Scalar::Str(outcome)));
        if let Some(column) = self.decider.rule_column {
            values.push((column, Scalar::Str(rule)));
        }
    }
}

impl MapView {
    /// Puts the decisions of some of the map's deciders into a row, and returns them.
    ///
    /// # Errors
    /// `invalid` if the row gets too long.
    pub(crate) fn decide<'a>(
        &self,
        deciders: impl Iterator<Item = &'a Arc<Decider>>,
        key: KeyRef<'_>,
        row: &mut Draft,
    ) -> Result<SmallVec<[Decided; 1]>> {
        let Some(schema) = self.map.schema() else { return Ok(SmallVec::new()) };
        let scored = RowRef::trusted(schema, row)?;
        let decided = Decided::all(deciders, key, scored, self.event_time(&scored));
        let mut values = Values::new();
        decided.iter().for_each(|decided| decided.add_values(&mut values));
        row.set_all(schema, &values)?;
        drop(values);
        Ok(decided)
    }

    /// Whether a row has a decision that rests on its scores of this binding.
    pub fn is_behind_decision(&self, binding: &Compiled, record: &Record) -> bool {
        // The binding may have taken over the columns of a deleted one.
        let is_inherited = |from: &Lineage<'_>| {
            self.owner(from.binding).is_none()
                && !is_settled(binding, record)
                && self.null_columns(binding, record).next().is_none()
        };
        record
            .lineage()
            .any(|from| from.is_decisive && (binding.has_had(from.binding) || is_inherited(&from)))
            || self.decisions_on(binding, record).next().is_some()
    }

    /// The deciders whose decisions of a row rest on its scores of this binding. The lineage says so, unless
    /// the score was late or the binding was made again: then the present rules tell.
    pub(crate) fn decisions_on<'a>(
        &'a self,
        binding: &'a Compiled,
        record: &'a Record,
    ) -> impl Iterator<Item = &'a Arc<Decider>> {
        self.deciders.iter().filter(move |decider| {
            let Some(Ok(row)) = self.map.schema().map(|schema| RowRef::trusted(schema, record.value()))
            else {
                return false;
            };
            let mut scores = binding.outputs.iter().map(|output| output.column);
            !row.is_null(decider.column)
                && match record.lineage().find(|from| binding.has_had(from.binding)) {
                    Some(from) if from.is_decisive || from.job.is_some() => from.is_decisive,
                    _ => scores.any(|score| decider.scores.contains(&score) && !row.is_null(score)),
                }
        })
    }
}

type Values<'a> = SmallVec<[(usize, Scalar<'a>); 2]>;

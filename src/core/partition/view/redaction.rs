//! Redaction of replies for writers without the grant `read`.
//!
//! A put's reply has no columns but its scores. The reason why a binding refuses a row may still quote an
//! input ("the feature `customer_country` is \"DE\", a category that the model does not know"), and so reveal
//! context to any writer. The rule behind a decision would teach a writer how to evade it, and so would an
//! expression that an error quotes.

use embergrid_base::row::{RowRef, Scalar, with_scores};
use embergrid_types::{Error, Result};

use super::MapView;
use crate::{
    binding::Compiled,
    partition::request::Outcome,
    store::{Lineage, Parts, Record},
};

/// Ends the part of an error's message that every writer may see.
const CANNOT_SCORE: &str = "` cannot score the row with its context";
/// Begins the message of a conflict with a stored event. The name of the column follows, which would help to
/// guess the stored row.
pub(crate) const EVENT_IS_STORED: &str = "the event is stored already, with another value";
const WITHHELD: &str =
    "the reason may quote expressions, context or computed columns, and requires the grant `read` on the map";
/// The texts after which an error quotes an expression, each with its replacement. A section of windows is
/// named by its entity.
const QUOTES: [(&str, &str); 2] = [("context `", "in the context"), ("`: in `", "`: in its expression")];

impl MapView {
    /// Whether an input of the binding may hold context, or a value that was computed from it.
    fn reads_context(&self, binding: &Compiled) -> bool {
        self.enricher.as_ref().is_some_and(|enricher| {
            let columns = enricher.schema.columns();
            binding.input_columns().any(|at| columns.get(at).is_some_and(|column| column.is_derived))
        })
    }

    /// Marks the error with which a binding refuses a write, if [`redact`](Self::redact) must withhold its
    /// details.
    pub(crate) fn mark_refusal(&self, binding: &Compiled, error: Error) -> Error {
        if error.is_transient() || !self.reads_context(binding) {
            return error;
        }
        error.within(format_args!("the binding `{}{CANNOT_SCORE}", binding.name))
    }

    /// The reply to a put without the rules of its decisions, and without the reasons that may quote context
    /// or computed columns. It names no uncounted or ignored columns either, which would confirm a guess of a
    /// stored value.
    pub fn redact(&self, answer: Result<Outcome>) -> Result<Outcome> {
        let outcome = answer.map_err(redact_error)?;
        let record = outcome.record.map(|record| self.redact_rules(self.redact_reasons(record)));
        Ok(Outcome { record: record.transpose()?, uncounted: None, ignored: None, ..outcome })
    }

    /// Keeps only those texts among the scores that are known to be outputs or outcomes: the partition may
    /// have rules that this view lacks. Fails for a row of a newer schema.
    fn redact_rules(&self, record: Record) -> Result<Record> {
        let Some(schema) = self.map.schema() else { return Ok(record) };
        let row = RowRef::trusted(schema, record.value())?;
        let is_output = |at: usize, from: Lineage<'_>| {
            self.owner(from.binding).is_some_and(|owner| owner.columns_under(from.binding).any(|of| of == at))
        };
        let is_public = |at: usize| {
            self.deciders.iter().any(|decider| decider.column == at)
                || record.lineage().any(|from| is_output(at, from))
        };
        let secret = self.text_scores.iter().filter(|at| !row.is_null(**at) && !is_public(**at));
        let nulls: Vec<_> = secret.map(|at| (*at, Scalar::Null)).collect();
        if nulls.is_empty() {
            return Ok(record);
        }
        Ok(Record::new(&Parts { value: &with_scores(schema, record.value(), &nulls)?, ..record.parts() }))
    }

    fn redact_reasons(&self, record: Record) -> Record {
        // The partition may have a binding that this view lacks.
        let is_secret = |from: &Lineage<'_>| {
            from.refusal.is_some_and(|reason| {
                without_expressions(reason).is_some()
                    || self.binding(from.binding).is_none_or(|binding| self.reads_context(binding))
            })
        };
        if !record.lineage().any(|from| is_secret(&from)) {
            return record;
        }
        let mut parts = record.parts();
        for from in parts.lineage.iter_mut().filter(|from| is_secret(from)) {
            from.refusal = Some(WITHHELD);
        }
        Record::new(&parts)
    }
}

/// The error of a write without expressions, without the column in which it differs from a stored event, and
/// without the reasons that may quote context or computed columns.
pub fn redact_error(error: Error) -> Error {
    if error.message.starts_with(EVENT_IS_STORED) {
        return Error { message: EVENT_IS_STORED.into(), ..error };
    }

    match error.message.split_once(CANNOT_SCORE) {
        Some((binding, _)) => Error::new(error.class, format!("{binding}{CANNOT_SCORE}")).hint(WITHHELD),
        None => match without_expressions(&error.message) {
            Some(message) => Error { message: message.into(), ..error },
            None => error,
        },
    }
}

/// A message without the expressions that it quotes; none if it quotes none.
fn without_expressions(message: &str) -> Option<String> {
    let quotes =
        QUOTES.iter().filter_map(|(quote, replacement)| Some((message.split_once(quote)?, replacement)));
    let ((before, quoted), replacement) = quotes.min_by_key(|((before, _), _)| before.len())?;
    Some(format!("{before}{replacement}{}", quoted.rsplit_once('`').map_or("", |(_, cause)| cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_details_of_a_marked_refusal_are_withheld() {
        let error = Error::invalid("the feature `country` is \"DE\"").hint("the model knows only \"FR\"");
        assert_eq!(redact_error(error.clone()), error);
        let marked = error.within(format_args!("the binding `fraud{CANNOT_SCORE}"));
        let expected = Error::invalid("the binding `fraud` cannot score the row with its context");
        assert_eq!(redact_error(marked), expected.hint(WITHHELD));
    }
}

//! Compiles `random()` to a function of the row's key, which the module [`random`] computes.

use embergrid_types::{Error, Result};

use super::{Compiler, Typed};
use crate::expr::{function::Function, node::Node, random, value::Type};

impl Compiler<'_> {
    /// Compiles the call at `position`, the suffix for error messages, which also tells it from other calls.
    pub(super) fn random(&self, position: &str) -> Result<Typed> {
        let Some(statement) = self.statement else {
            return Err(Error::invalid(format!("only a SELECT can call random(){position}")).hint(
                "any other expression must give the same result for the same row, also in a retry or a \
                 backfill: store a random number in a column, or use `md5` of the key",
            ));
        };

        // A statement without `FROM` has a single row, which has no key.
        let mut identity = Vec::new();
        if statement.qualifier.is_some() {
            identity.push(Node::Key { declared: self.scope.key });

            // Keys may repeat under different affinities, as when each card numbers its payments from 1.
            if let Some(affinity) = self.scope.schema.and_then(|schema| schema.affinity()) {
                identity.push(Node::Column(affinity));
            }
        }

        let seed = random::seed_of_call(statement.context.seed, position);
        Ok(Function::Random { seed }.of(identity, Type::Float))
    }
}

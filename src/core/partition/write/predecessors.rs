//! Precedence between the writes of a client (protocol rule 58).

use std::{collections::BTreeSet, num::NonZeroU64};

use embergrid_types::{Error, Precedence, Result};

/// The most tokens that are kept. Only those pile up whose successors never come.
const MAX_TOKENS: usize = 4096;

/// The tokens of the writes that this primary has resolved, until their successors come. They are soft state:
/// the loss of one costs its client a retry.
#[derive(Debug, Default)]
pub(super) struct Predecessors(BTreeSet<NonZeroU64>);

impl Predecessors {
    /// Refuses a write whose predecessor has not been resolved.
    pub(super) fn check(&mut self, precedence: &mut Precedence) -> Result<()> {
        if precedence.after.take().is_none_or(|token| self.0.remove(&token)) {
            return Ok(());
        }
        Err(Error::conflict("the write has overtaken the one that it must follow")
            .hint("send it again after that one"))
    }

    /// Lets the successor of a write follow.
    pub(super) fn resolved(&mut self, precedence: &mut Precedence) {
        let Some(token) = precedence.token.take() else { return };
        if self.0.len() == MAX_TOKENS {
            self.0.clear();
        }
        self.0.insert(token);
    }
}

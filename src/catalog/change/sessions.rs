//! Grants blocks of session ids to nodes.
//!
//! A session id identifies a client's writes across retries, so none may be given out twice. Each node gets a
//! block in advance, and can then open sessions without asking the control group (protocol rule 11).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, SessionId};

use super::Change;
use crate::{command::Response, limits::MAX_SESSION_BLOCK, state::Catalog};

/// Grants the next `count` ids. No definition changes, so the catalog's version stays.
pub(super) fn grant(catalog: &mut Catalog, count: u32) -> Change {
    if !(1..=MAX_SESSION_BLOCK).contains(&count) {
        return Err(Error::invalid(format!("a block of {count} sessions cannot be granted"))
            .hint(format!("blocks have 1 to {MAX_SESSION_BLOCK}")));
    }

    let first = catalog.next.session;
    let next = first
        .checked_add(u64::from(count))
        .ok_or_else(|| Error::unavailable("the cluster has no session ids left"))?;
    catalog.next.session = if Mutant::GrantsSessionsTwice.is_on() { next - 1 } else { next };
    Ok((Response::Sessions { first: SessionId(first), count }, false))
}

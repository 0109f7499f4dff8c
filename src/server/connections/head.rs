//! Charges the heads of HTTP/1 requests to the node's memory budget.
//!
//! hyper buffers a head before any middleware sees it. So the connection's stream counts the bytes as it
//! reads them, and many clients that never finish their heads cannot exhaust the node's memory.

use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_node::budget::{Budget, FREE_BYTES, Reservation, Tenant};
use embergrid_types::Result;

/// Reserves the bytes that a connection receives between two requests.
#[derive(Debug)]
pub(super) struct HeadMemory {
    reservation: Reservation,
    /// Unknown before the first bytes. HTTP/2 limits its headers by itself.
    is_http1: Option<bool>,
}

impl HeadMemory {
    pub(super) fn new(budget: &Budget) -> Self {
        let reservation =
            budget.reservation(MemoryOwner::Requests, Tenant::ANONYMOUS).with_allowance(4 * FREE_BYTES);
        HeadMemory { reservation, is_http1: None }
    }

    /// Whether the connection has shown that it is not HTTP/2.
    pub(super) fn is_http1(&self) -> bool {
        self.is_http1 == Some(true)
    }

    /// Counts bytes that have arrived while no request was in flight. After an error the connection must be
    /// closed.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }

        // An HTTP/2 connection begins with a fixed preface.
        let is_http1 = *self.is_http1.get_or_insert_with(|| !bytes.starts_with(b"PRI * HTTP/2.0"));
        if !is_http1 {
            return Ok(());
        }
        self.reservation.take(bytes.len())
    }

    /// Releases the head of a request that is being answered.
    pub(super) fn release(&mut self) {
        self.reservation.clear();
    }
}

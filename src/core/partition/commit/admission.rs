//! Admission control: limits the operations between their arrival and their reply.

use embergrid_types::Error;

use crate::partition::{
    limits::Limits,
    request::{Op, Request},
};

/// The operations in progress, and their limits.
#[derive(Debug)]
pub(crate) struct Admission {
    ops: usize,
    bytes: usize,
    max_ops: usize,
    max_bytes: usize,
}

/// The share of the limits that one operation takes until its reply is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    bytes: usize,
}

impl Cost {
    /// The bytes of the request, and as many reserved for its reply.
    pub(crate) fn of(request: &Request) -> Cost {
        const FIXED: usize = 512;
        let value = match &request.op {
            Op::Put { value, .. } => value.len(),
            Op::Update(update) => update.text().len(),
            Op::Patch(patch) => patch.size(),
            Op::Invoke(invocation) => invocation.size(),
            Op::Remove { .. } | Op::RemoveUnchanged { .. } | Op::SetTtl { .. } | Op::Features { .. } => 0,
        };
        Cost { bytes: FIXED + request.key.packed().len() + 2 * value }
    }
}

impl Admission {
    pub(crate) fn new(limits: &Limits) -> Self {
        Admission { ops: 0, bytes: 0, max_ops: limits.ops, max_bytes: limits.op_bytes }
    }

    /// Refuses an operation that exceeds the limits. One that is larger than the limit is admitted alone.
    pub(crate) fn check(&self, cost: Cost) -> Result<(), Error> {
        let fits = self.ops < self.max_ops && self.bytes.saturating_add(cost.bytes) <= self.max_bytes;
        if fits || self.ops == 0 {
            return Ok(());
        }
        Err(Error::overloaded(format!(
            "the partition has {} operations of {} bytes under way",
            self.ops, self.bytes
        ))
        .hint("retry after a pause"))
    }

    pub(crate) fn enter(&mut self, cost: Cost) {
        self.ops += 1;
        self.bytes += cost.bytes;
    }

    pub(crate) fn leave(&mut self, cost: Cost) {
        self.ops -= 1;
        self.bytes -= cost.bytes;
    }

    /// The number of operations in progress.
    pub(crate) fn ops(&self) -> usize {
        self.ops
    }
}

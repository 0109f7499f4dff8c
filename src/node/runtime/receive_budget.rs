//! One memory budget for all model uploads and large request bodies that are being received.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use embergrid_base::types::{BytePool, ByteShare, Error, Result, Shortage};

/// The budget of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct ReceiveBudget {
    pool: BytePool,
    max: usize,
}

impl ReceiveBudget {
    /// Creates a budget of `max` bytes.
    pub fn new(max: usize) -> Self {
        ReceiveBudget { pool: BytePool::default(), max }
    }

    /// Creates an empty share for one request.
    pub fn share(&self) -> ReceiveShare {
        ReceiveShare { charged: self.pool.share(self.max), allowance: AtomicUsize::new(0) }
    }
}

/// The part of the budget that one request holds. It is released on drop.
#[derive(Debug)]
pub struct ReceiveShare {
    charged: ByteShare,
    /// The bytes that the request may still take without charging the budget.
    allowance: AtomicUsize,
}

impl ReceiveShare {
    /// Exempts the next `bytes` bytes from the budget.
    pub fn with_allowance(self, bytes: usize) -> Self {
        self.allowance.store(bytes, Relaxed);
        self
    }

    /// The bytes charged to the budget.
    pub fn bytes(&self) -> usize {
        self.charged.bytes()
    }

    /// Takes `bytes` more. Fails with `overloaded` if the budget is exhausted, and with `invalid` if this request alone exceeds it.
    pub fn take(&self, bytes: usize) -> Result<()> {
        let allowed = self.allowance.update(Relaxed, Relaxed, |left| left.saturating_sub(bytes));
        self.charged
            .grow(bytes.saturating_sub(allowed))
            .map_err(|shortage| refusal(shortage, self.charged.limit()))
    }
}

#[cold]
fn refusal(shortage: Shortage, max: usize) -> Error {
    match shortage {
        Shortage::TooLarge => {
            let hint = "send less at a time, or raise the limit: `server.receive_bytes`, and at most a quarter of \
                        `node.memory_limit`";
            Error::invalid(format!("the request needs more than the {max} bytes that all requests may take"))
                .hint(hint)
        }
        Shortage::Exhausted => {
            Error::overloaded(format!("uploads and request bodies have reached their limit of {max} bytes"))
                .hint("try again in a moment; the limit is `server.receive_bytes`")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::Class;

    #[test]
    fn requests_share_one_budget_and_give_back_what_they_took() {
        let budget = ReceiveBudget::new(10);
        let (one, other) = (budget.share(), budget.share());
        one.take(4).unwrap();
        one.take(2).unwrap();
        other.take(4).unwrap();
        assert_eq!(other.take(1).unwrap_err().class, Class::Overloaded);
        drop(one);
        other.take(6).unwrap();
        drop(other);
        budget.share().take(10).unwrap();
        let small = budget.share().with_allowance(5);
        small.take(3).and_then(|()| small.take(12)).unwrap();
        assert_eq!(budget.share().take(1).unwrap_err().class, Class::Overloaded);
    }

    #[test]
    fn a_request_that_can_never_fit_is_not_told_to_retry() {
        let share = ReceiveBudget::new(10).share();
        share.take(6).unwrap();
        assert_eq!([5, usize::MAX].map(|bytes| share.take(bytes).unwrap_err().class), [Class::Invalid; 2]);
    }
}

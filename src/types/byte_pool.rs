//! Memory accounting: a shared count of bytes, and RAII shares of it. Nothing is allocated here, and nothing waits.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The count of bytes behind a memory budget. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct BytePool(Arc<AtomicUsize>);

/// The bytes that one consumer holds in a pool. They are released on drop.
#[derive(Debug)]
pub struct ByteShare {
    pool: BytePool,
    bytes: AtomicUsize,
    limit: usize,
}

/// The reason why a share cannot grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The share alone would exceed the limit, so a retry cannot succeed.
    TooLarge,
    /// Other shares hold the bytes.
    Exhausted,
}

impl BytePool {
    /// The bytes that all shares hold.
    #[inline]
    pub fn used(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// An empty share, which may grow until all shares together hold `limit` bytes.
    #[inline]
    pub fn share(&self, limit: usize) -> ByteShare {
        ByteShare { pool: self.clone(), bytes: AtomicUsize::new(0), limit }
    }
}

impl ByteShare {
    /// The bytes that this share holds.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// The limit for all shares together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Takes `bytes` more. A failure takes nothing.
    #[inline]
    pub fn grow(&self, bytes: usize) -> Result<(), Shortage> {
        let add = |held: usize| held.checked_add(bytes).filter(|sum| *sum <= self.limit);
        if self.pool.0.fetch_update(Relaxed, Relaxed, add).is_err() {
            return Err(if add(self.bytes()).is_some() { Shortage::Exhausted } else { Shortage::TooLarge });
        }
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Takes over the bytes of another share of the same pool.
    pub fn merge(&mut self, mut other: ByteShare) {
        debug_assert!(Arc::ptr_eq(&self.pool.0, &other.pool.0));
        *self.bytes.get_mut() += std::mem::take(other.bytes.get_mut());
    }
}

impl Drop for ByteShare {
    #[inline]
    fn drop(&mut self) {
        self.pool.0.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_stay_within_the_limit_and_release_their_bytes_once() {
        let pool = BytePool::default();
        let (mut one, other) = (pool.share(10), pool.share(10));
        one.grow(6).and_then(|()| other.grow(4)).unwrap();
        assert_eq!(one.grow(4), Err(Shortage::Exhausted));
        assert_eq!([5, usize::MAX].map(|bytes| one.grow(bytes)), [Err(Shortage::TooLarge); 2]);
        one.merge(other);
        assert_eq!((one.bytes(), pool.used()), (10, 10));
        drop(one);
        assert_eq!(pool.used(), 0);
    }
}

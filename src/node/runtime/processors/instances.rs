//! Pools of WebAssembly instances for entry processors, so that a call need not instantiate its module.
//!
//! An instance keeps data of earlier calls in its memory, so it serves only one map and one user, and each
//! such combination has its own pool. A call needs a *slot* of the pool, which limits the concurrent calls
//! and with them the number of instances.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use embergrid_catalog::{UserId, supervisor::MemoryOwner};
use embergrid_core::partition::{ProcessorOutput, ProcessorTask, View};
use embergrid_types::{Class, Digest, Error, MapId, Result};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    budget::{Budget, Tenant},
    runtime::start::cores,
    sandbox::Instance,
};

/// The concurrent calls of one pool, unless the node has more cores.
const MIN_SLOTS: usize = 8;
/// The expected memory of an instance: that of a typical Rust module, grown to the largest size at which it
/// is still reused. A node with little memory has fewer slots.
const SLOT_BYTES: usize = 5 << 20;
/// The longest wait for a slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);
/// A pool without calls is dropped after so many sweeps.
const IDLE_SWEEPS: u32 = 60;

/// A module, a map and a user.
type PoolKey = (Digest, MapId, Option<UserId>);

/// The pools of a node.
pub(in crate::runtime) struct InstancePools {
    pools: RwLock<BTreeMap<PoolKey, Arc<InstancePool>>>,
    slots: usize,
    budget: Budget,
}

/// The instances of one module, for one map and one user.
pub(super) struct InstancePool {
    #[expect(clippy::vec_box, reason = "an instance is large, and moves with each call")]
    idle: Mutex<Vec<Box<Instance>>>,
    slots: Arc<Semaphore>,
    idle_sweeps: AtomicU32,
    /// The pool's account in the memory budget. It gets half of the processors' share at most, so that a
    /// faulty module leaves memory for the others.
    pub(super) tenant: Tenant,
}

/// The permission to run one call.
pub(super) struct Slot {
    pool: Arc<InstancePool>,
    _permit: OwnedSemaphorePermit,
}

impl InstancePools {
    pub(super) fn new(budget: Budget) -> Self {
        // The instances of one pool must fit into half of the memory for processors.
        let slots = cores().max(MIN_SLOTS).min(budget.ceiling(MemoryOwner::Processors) / 2 / SLOT_BYTES);
        InstancePools { pools: RwLock::default(), slots, budget }
    }

    pub(super) fn pool_for(&self, task: &ProcessorTask) -> Arc<InstancePool> {
        let key = (task.processor.module.digest, task.map.map.id, task.invocation.user);
        if let Some(pool) = self.pools.read().get(&key) {
            return pool.clone();
        }

        let slots = Arc::new(Semaphore::new(self.slots));
        let tenant = Tenant::of(&key);
        let pool = InstancePool { idle: Mutex::default(), slots, idle_sweeps: AtomicU32::new(0), tenant };
        self.pools.write().entry(key).or_insert(Arc::new(pool)).clone()
    }

    /// Drops the pools that have had no call for a minute, or whose map is gone. Call it once a second.
    pub(in crate::runtime) fn sweep(&self, view: &View) {
        self.pools.write().retain(|(_, map, _), pool| {
            let is_recent = pool.idle_sweeps.fetch_add(1, Relaxed) < IDLE_SWEEPS;
            (is_recent && view.maps.contains_key(map)) || Arc::strong_count(pool) > 1
        });
    }

    /// Drops the pools of a module that was removed, which frees its code.
    pub(super) fn remove(&self, module: Digest) {
        self.pools.write().retain(|(digest, ..), _| *digest != module);
    }

    /// Drops idle instances while memory is scarce, so that they do not keep a call from running.
    pub(super) fn reclaim(&self) {
        let is_scarce =
            || self.budget.held(MemoryOwner::Processors) > self.budget.ceiling(MemoryOwner::Processors) / 2;
        for pool in self.pools.read().values().take_while(|_| is_scarce()) {
            pool.drop_idle();
        }
    }
}

impl InstancePool {
    fn drop_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop(idle);
    }

    /// A slot and an idle instance, if both are there and no call waits.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Option<(Slot, Box<Instance>)> {
        let slot = Slot { _permit: self.slots.clone().try_acquire_owned().ok()?, pool: self.clone() };
        Some((slot, self.idle.lock().pop()?))
    }

    /// Waits for a slot. Returns it with an idle instance, if there is one.
    pub(super) async fn acquire(self: Arc<Self>) -> Result<(Slot, Option<Box<Instance>>)> {
        let Ok(Ok(permit)) = tokio::time::timeout(SLOT_TIMEOUT, self.slots.clone().acquire_owned()).await
        else {
            let seconds = SLOT_TIMEOUT.as_secs();
            return Err(Error::overloaded(format!("earlier calls have kept it busy for {seconds} s"))
                .hint("retry in a moment"));
        };
        let idle = self.idle.lock().pop();
        Ok((Slot { pool: self, _permit: permit }, idle))
    }
}

impl Slot {
    /// Ends a call, and keeps its instance for the next one. If the call has failed for lack of memory, the
    /// idle instances are dropped, so that its retry can use their memory.
    pub(super) fn release(self, result: &Result<ProcessorOutput>, instance: Option<Box<Instance>>) {
        if result.as_ref().is_err_and(|error| error.class == Class::Overloaded) {
            self.pool.drop_idle();
        }
        if let Some(instance) = instance {
            self.pool.idle.lock().push(instance);
        }
        self.pool.idle_sweeps.store(0, Relaxed);
    }
}

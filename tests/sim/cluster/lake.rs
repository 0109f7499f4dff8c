//! What the tasks around an archive see of the world: a store that is slow, fails and loses answers, the
//! catalog of their node, and the primaries. The world fills the [`Lake`] before it polls them, and empties it
//! afterwards.

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, task::Poll, time::Duration};

use embergrid_catalog::{ArchiveChange, ArchiveRequest, Catalog, Command};
use embergrid_core::{
    archive::{
        ArchiveReader, Cluster, DataFile, FileReader, FileWriter, Image, LocalPartition, Manifest,
        MemoryStore, Page, PageQuery, Release, Selection, Store, StoredFile,
    },
    job::HostFuture,
    partition::{JobWork, MapView, View, WorkReply},
    store::Reader,
};
use embergrid_types::{Error, Incarnation, Key, MapId, NodeId, Now, PartitionId, Result};
use parking_lot::Mutex;

use super::Seen;
use crate::dice::Dice;

/// A call to a partition is repeated for this long.
const RETRY_US: u64 = 300_000;
/// The time after which a request to a primary, or a proposal, counts as lost.
const TIMEOUT_US: u64 = 600_000;

/// The files of the archive, and the mail between the world and the tasks.
pub(crate) struct Lake {
    pub(crate) files: MemoryStore,
    dice: Dice,
    pub(crate) now_us: u64,
    pub(crate) is_calm: bool,
    /// The store is down until then.
    pub(crate) outage_until_us: u64,
    /// The bytes that clients have written, roughly.
    pub(crate) row_bytes: u64,
    pub(crate) nodes: BTreeMap<NodeId, NodeState>,
    pub(crate) primaries: BTreeMap<PartitionId, (NodeId, Reader)>,
    last_tag: u64,
    pub(crate) submitted: Vec<Submitted>,
    /// The replies of primaries, by tag.
    pub(crate) replies: BTreeMap<u64, Result<WorkReply>>,
    pub(crate) proposed: Vec<(NodeId, u64, Command)>,
    /// The outcomes of proposals by tag, each with the length of the control log after it.
    pub(crate) outcomes: BTreeMap<u64, (usize, Result<()>)>,
    pub(crate) seen: Seen,
}

/// What a running node knows.
pub(crate) struct NodeState {
    pub(crate) incarnation: Incarnation,
    pub(crate) now: Now,
    /// The length of the control log that it has applied.
    pub(crate) applied: usize,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) view: Arc<View>,
}

/// Work for a primary.
pub(crate) struct Submitted {
    pub(crate) process: (NodeId, Incarnation),
    pub(crate) partition: PartitionId,
    pub(crate) tag: u64,
    pub(crate) map: Arc<MapView>,
    pub(crate) work: JobWork,
}

impl Lake {
    pub(crate) fn new(dice: Dice) -> Self {
        Lake {
            files: MemoryStore::default(),
            dice,
            now_us: 0,
            is_calm: false,
            outage_until_us: 0,
            row_bytes: 0,
            nodes: BTreeMap::new(),
            primaries: BTreeMap::new(),
            last_tag: 0,
            submitted: Vec::new(),
            replies: BTreeMap::new(),
            proposed: Vec::new(),
            outcomes: BTreeMap::new(),
            seen: Seen::default(),
        }
    }

    fn next_tag(&mut self) -> u64 {
        self.last_tag += 1;
        self.last_tag
    }

    /// True in so many of a thousand cases during the storm.
    fn strikes(&mut self, permille: u64) -> bool {
        !self.is_calm && self.dice.below(1_000) < permille
    }
}

/// The access of one task, which runs on a node.
#[derive(Clone)]
pub(crate) struct Access {
    lake: Arc<Mutex<Lake>>,
    node: NodeId,
    /// The task stands still in a call until then, and may be replaced meanwhile.
    stalled_until_us: Arc<Mutex<u64>>,
}

/// The chances of a call to the store, in thousandths.
#[derive(Clone, Copy)]
struct Risk {
    /// Of a delay of a few turns, before or after it takes effect.
    delay: u64,
    /// Of a pause for seconds before it takes effect.
    stall: u64,
    /// Of the loss of its answer.
    loss: u64,
}

/// A scan makes hundreds of reads, and must get through all of them now and then.
const READ: Risk = Risk { delay: 30, stall: 0, loss: 1 };
const WRITE: Risk = Risk { delay: 200, stall: 2, loss: 10 };
const COMMIT: Risk = Risk { delay: 500, stall: 20, loss: 30 };

impl Access {
    pub(crate) fn new(lake: &Arc<Mutex<Lake>>, node: NodeId) -> Self {
        Access { lake: lake.clone(), node, stalled_until_us: Arc::default() }
    }

    pub(crate) fn stalled_until_us(&self) -> u64 {
        *self.stalled_until_us.lock()
    }

    /// Flushes the archive and opens it, as a node does.
    pub(crate) async fn read_archive(
        &self,
        map: &Arc<MapView>,
        selection: Selection,
    ) -> Result<ArchiveReader> {
        let id = map.map.id;
        let change = ArchiveChange::Request(ArchiveRequest::default());
        self.propose(Command::Archive { map: id, since: map.map.require_archive()?.since, change }).await?;

        let requested = self.catalog().archive_state(id).requested;
        self.until(|lake| lake.nodes[&self.node].catalog.archive_state(id).outcome(requested)).await?;
        ArchiveReader::open(Arc::new(self.clone()), &self.catalog(), map.clone(), selection).await
    }

    async fn until<T>(&self, mut take: impl FnMut(&mut Lake) -> Option<T>) -> T {
        poll_fn(|_| take(&mut self.lake.lock()).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// The same, but `None` after a timeout.
    async fn within<T>(&self, timeout_us: u64, mut take: impl FnMut(&mut Lake) -> Option<T>) -> Option<T> {
        let until_us = self.now_us() + timeout_us;
        let take_in_time = |lake: &mut Lake| match take(lake) {
            None if lake.now_us < until_us => None,
            taken => Some(taken),
        };
        self.until(take_in_time).await
    }

    async fn sleep(&self, for_us: u64) {
        self.within(for_us, |_| None::<()>).await;
    }

    fn now_us(&self) -> u64 {
        self.lake.lock().now_us
    }

    fn strikes(&self, permille: u64) -> bool {
        self.lake.lock().strikes(permille)
    }

    async fn delay(&self, risk: Risk) {
        if self.strikes(risk.delay) {
            let for_us = self.lake.lock().dice.between(1, 15_000);
            self.sleep(for_us).await;
        }
    }

    /// Makes a call to the store. `effect` must do nothing before it is polled.
    async fn call<T>(&self, risk: Risk, effect: impl Future<Output = Result<T>>) -> Result<T> {
        self.delay(risk).await;
        if self.strikes(risk.stall) {
            let for_us = self.lake.lock().dice.between(200_000, 2_500_000);
            *self.stalled_until_us.lock() = self.now_us() + for_us;
            self.sleep(for_us).await;
        }

        let outage_until_us = self.lake.lock().outage_until_us;
        if self.now_us() < outage_until_us {
            self.sleep(1).await;
            return Err(Error::unavailable("the store is down"));
        }

        let result = effect.await;
        self.delay(risk).await;
        if self.strikes(risk.loss) {
            self.lake.lock().seen.lost_store_answers += 1;
            return Err(Error::unavailable("the store has not answered"));
        }
        result
    }

    fn files(&self) -> MemoryStore {
        self.lake.lock().files.clone()
    }

    /// The archived map at the present primary of a partition.
    fn open_partition(&self, map: MapId, id: PartitionId) -> Result<Partition> {
        let lake = self.lake.lock();
        let (node, reader) = lake.primaries.get(&id).ok_or_else(|| Error::unavailable("no primary"))?;
        let state = &lake.nodes[node];
        Ok(Partition {
            access: self.clone(),
            process: (*node, state.incarnation),
            id,
            view: state.view.maps[&map].clone(),
            reader: reader.clone(),
        })
    }

    /// Makes a call to a partition, and repeats it for a while after transient errors.
    async fn ask<T, F>(&self, map: MapId, id: PartitionId, call: impl Fn(Partition) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let until_us = self.now_us() + RETRY_US;
        loop {
            let result = match self.open_partition(map, id) {
                Ok(partition) => call(partition).await,
                Err(error) => Err(error),
            };
            match result {
                Err(error) if error.is_transient() && self.now_us() < until_us => self.sleep(30_000).await,
                result => return result,
            }
        }
    }
}

impl Cluster for Access {
    fn now(&self) -> Now {
        self.lake.lock().nodes[&self.node].now
    }

    fn random(&self) -> u64 {
        self.lake.lock().dice.roll()
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.lake.lock().nodes[&self.node].catalog.clone()
    }

    fn map(&self, map: MapId) -> Option<Arc<MapView>> {
        self.lake.lock().nodes[&self.node].view.maps.get(&map).cloned()
    }

    fn row_bytes(&self) -> u64 {
        self.lake.lock().row_bytes
    }

    fn wait<'a>(&'a self, seen: &'a Arc<Catalog>, timeout: Duration) -> HostFuture<'a, ()> {
        Box::pin(async move {
            let changed =
                |lake: &mut Lake| (!Arc::ptr_eq(&lake.nodes[&self.node].catalog, seen)).then_some(());
            self.within(timeout.as_micros() as u64, changed).await;
            Ok(())
        })
    }

    fn propose(&self, command: Command) -> HostFuture<'_, ()> {
        Box::pin(async move {
            let tag = self.lake.lock().next_tag();
            self.lake.lock().proposed.push((self.node, tag, command));

            let applied = |lake: &mut Lake| {
                let (index, outcome) = lake.outcomes.get(&tag)?;
                (*index <= lake.nodes[&self.node].applied).then(|| outcome.clone())
            };
            self.within(TIMEOUT_US, applied).await.unwrap_or_else(|| Err(Error::unavailable("nobody knows")))
        })
    }

    fn pull(&self, queries: Vec<(PartitionId, PageQuery)>) -> HostFuture<'_, Vec<Result<Page>>> {
        Box::pin(async move {
            let mut calls = Vec::new();
            for (id, query) in &queries {
                calls.push(self.ask(
                    query.map,
                    *id,
                    move |partition| async move { query.run(&partition).await },
                ));
            }
            Ok(join_all(calls).await)
        })
    }

    fn release(&self, releases: Vec<(PartitionId, Release)>) -> HostFuture<'_, ()> {
        Box::pin(async move {
            let mut calls = Vec::new();
            for (id, release) in &releases {
                calls.push(
                    self.ask(release.map, *id, move |partition| async move { release.run(&partition).await }),
                );
            }
            join_all(calls).await.into_iter().collect()
        })
    }
}

/// Runs futures side by side, and returns their outputs in the same order.
async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    poll_fn(|context| {
        for (future, output) in running.iter_mut().filter(|(_, output)| output.is_none()) {
            if let Poll::Ready(ready) = future.as_mut().poll(context) {
                *output = Some(ready);
            }
        }
        if running.iter().all(|(_, output)| output.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, output)| output).collect()
}

/// The archived map in one tenure of a primary.
struct Partition {
    access: Access,
    process: (NodeId, Incarnation),
    id: PartitionId,
    view: Arc<MapView>,
    reader: Reader,
}

impl LocalPartition for Partition {
    fn view(&self) -> &Arc<MapView> {
        &self.view
    }

    fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The lease of a process that has ended is over.
    fn mono_us(&self) -> u64 {
        let (node, incarnation) = self.process;
        match self.access.lake.lock().nodes.get(&node) {
            Some(state) if state.incarnation == incarnation => state.now.mono_us,
            _ => u64::MAX,
        }
    }

    fn submit(&self, work: JobWork) -> HostFuture<'_, WorkReply> {
        Box::pin(async move {
            // Writes come between the scan of rows and their expiry.
            self.access.delay(WRITE).await;

            let tag = self.access.lake.lock().next_tag();
            let map = self.view.clone();
            let submitted = Submitted { process: self.process, partition: self.id, tag, map, work };
            self.access.lake.lock().submitted.push(submitted);

            let reply = self.access.within(TIMEOUT_US, |lake| lake.replies.remove(&tag)).await;
            reply.unwrap_or_else(|| Err(Error::unavailable("no answer")))
        })
    }
}

impl Store for Access {
    fn latest_manifest(&self) -> HostFuture<'_, Option<Arc<Manifest>>> {
        Box::pin(self.call(READ, async { self.files().latest_manifest().await }))
    }

    fn create_manifest(&self, manifest: Arc<Manifest>) -> HostFuture<'_, ()> {
        Box::pin(self.call(COMMIT, async move {
            let files = self.files();
            let is_outdated = files.manifest().is_some_and(|latest| latest.number >= manifest.number);
            self.lake.lock().seen.outdated_manifests += u64::from(is_outdated);
            files.create_manifest(manifest).await
        }))
    }

    fn create(&self, view: &Arc<MapView>) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(Faulty { access: self.clone(), file: self.files().create(view)? }))
    }

    fn open<'a>(
        &'a self,
        view: &'a Arc<MapView>,
        file: &'a DataFile,
        keys: Option<Arc<[Key]>>,
    ) -> HostFuture<'a, Box<dyn FileReader>> {
        Box::pin(async move {
            let file = self.files().open(view, file, keys).await?;
            Ok(Box::new(Faulty { access: self.clone(), file }) as Box<dyn FileReader>)
        })
    }

    fn list(&self) -> HostFuture<'_, Vec<String>> {
        Box::pin(self.call(COMMIT, async { self.files().list().await }))
    }

    fn remove<'a>(&'a self, path: &'a str) -> HostFuture<'a, ()> {
        Box::pin(self.call(WRITE, async move { self.files().remove(path).await }))
    }
}

/// An open file, whose calls may fail like the others.
struct Faulty<F> {
    access: Access,
    file: F,
}

impl FileWriter for Faulty<Box<dyn FileWriter>> {
    fn push(&mut self, images: Vec<Image>) -> HostFuture<'_, u64> {
        self.file.push(images)
    }

    fn finish(self: Box<Self>, path: String) -> HostFuture<'static, StoredFile> {
        let Faulty { access, file } = *self;
        Box::pin(async move { access.call(WRITE, async move { file.finish(path).await }).await })
    }
}

impl FileReader for Faulty<Box<dyn FileReader>> {
    fn next(&mut self) -> HostFuture<'_, Option<Vec<Image>>> {
        let Faulty { access, file } = self;
        Box::pin(access.call(READ, async move { file.next().await }))
    }
}

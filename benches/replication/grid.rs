//! Three workers with two copies of each partition, which exchange encoded messages in lockstep.

use std::{mem, sync::Arc};

use bincode::config::standard;
use bytes::Bytes;
use embergrid_base::row::schema_file::MapFile;
use embergrid_catalog::{Catalog, Command, Configuration, Founding, Node, Replica};
use embergrid_core::{
    partition::{Limits, Op, PrefetchStep, PutMode, ReplyTo, Request, Timing, View},
    store::PREFETCH_BATCH,
    worker::{Effect, Input, Setup, Worker},
};
use embergrid_types::{
    Epoch, Generation, Incarnation, JoinId, Key, KeyRef, MapId, NodeId, Now, PartitionId, PlacementVersion,
    RequestId, SessionId, Timestamp,
};

use crate::allocations;

/// The methods of [`Grid`] that a set passes.
pub(crate) const PHASES: [&str; 3] = ["request", "backup", "commit"];
const NODES: usize = 3;
const PARTITIONS: u16 = 271;
const KEYS_PER_PARTITION: u64 = 369;
/// The virtual time of a set: 100,000 a second.
const SET_US: u64 = 10;

type Requests = Vec<(PartitionId, Box<Request>)>;

#[derive(Default)]
pub(crate) struct Counts {
    /// By phase.
    pub(crate) allocations: [u64; PHASES.len()],
    pub(crate) bytes: u64,
}

#[derive(Default)]
pub(crate) struct Grid {
    workers: Vec<Worker>,
    /// By receiver, the messages of this phase, and those of the one before.
    sent: [Vec<u8>; NODES],
    arrived: [Vec<u8>; NODES],
    effects: Vec<Effect>,
    requests: u64,
    replies: u64,
    bytes: u64,
}

impl Grid {
    pub(crate) fn new() -> Self {
        let mut grid = Grid { workers: (0..NODES).map(worker).collect(), ..Grid::default() };
        (0..8).for_each(|_| grid.exchange());
        grid
    }

    /// Runs at least `sets` sets, of which each node gets `frame` in a tick.
    pub(crate) fn run(&mut self, sets: usize, frame: usize) -> Counts {
        let mut counts = Counts::default();
        self.bytes = 0;
        for _ in 0..sets.div_ceil(NODES * frame) {
            let requests = std::array::from_fn(|node| (0..frame).map(|_| self.next_set(node)).collect());
            counts.allocations[0] += allocations::count(|| self.request(requests));
            counts.allocations[1] += allocations::count(|| self.backup());
            counts.allocations[2] += allocations::count(|| self.commit());
        }
        Counts { bytes: self.bytes, ..counts }
    }

    /// The entries in the retained logs of all replicas.
    pub(crate) fn retained_entries(&self) -> u64 {
        let cores = self
            .workers
            .iter()
            .flat_map(|worker| (0..PARTITIONS).filter_map(|at| worker.core(PartitionId(at))));
        cores.map(|core| core.log().last().seq.0 - core.log().floor().seq.0).sum()
    }

    #[inline(never)]
    fn request(&mut self, requests: [Requests; NODES]) {
        let now = self.now();
        for (node, requests) in requests.into_iter().enumerate() {
            let worker = &mut self.workers[node];
            let mut requests = requests.into_iter();
            while requests.len() > 0 {
                let next = requests.as_slice().iter().take(PREFETCH_BATCH);
                worker
                    .prefetch(next.map(|(partition, request)| (*partition, PrefetchStep::Request(request))));
                for (partition, request) in requests.by_ref().take(PREFETCH_BATCH) {
                    worker.handle(now, Input::Request(partition, request), &mut self.effects);
                }
            }
            self.end_tick(node);
        }
    }

    #[inline(never)]
    fn backup(&mut self) {
        self.exchange();
        assert!(self.replies < self.requests, "a set waits for its acknowledgement");
    }

    #[inline(never)]
    fn commit(&mut self) {
        self.exchange();
        assert_eq!(self.replies, self.requests, "a set takes one round trip");
    }

    /// One tick of each worker, with the messages of the phase before.
    fn exchange(&mut self) {
        let now = self.now();
        mem::swap(&mut self.sent, &mut self.arrived);
        for node in 0..NODES {
            let worker = &mut self.workers[node];
            let mut rest = self.arrived[node].as_slice();
            while !rest.is_empty() {
                let ((from, message), length) =
                    bincode::serde::borrow_decode_from_slice(rest, standard()).expect("a message");
                rest = &rest[length..];
                worker.handle(now, Input::Peer(from, message), &mut self.effects);
            }
            self.arrived[node].clear();
            self.end_tick(node);
        }
    }

    fn end_tick(&mut self, node: usize) {
        let now = self.now();
        let worker = &mut self.workers[node];
        if worker.next_deadline() <= now.mono_us {
            worker.handle(now, Input::Tick, &mut self.effects);
        }
        worker.flush(now, &mut self.effects);
        worker.send(|to, _, message| {
            let written = bincode::serde::encode_into_std_write(
                (replica(node).node, message),
                &mut self.sent[to.0 as usize - 1],
                standard(),
            );
            self.bytes += written.expect("a message") as u64;
        });
        worker.serve_feeds(now, &mut self.effects);
        let is_success = |effect: &Effect| matches!(effect, Effect::Reply { answer: Ok(_), .. });
        self.replies += self.effects.drain(..).filter(is_success).count() as u64;
    }

    fn now(&self) -> Now {
        now(self.requests * SET_US)
    }

    /// A set of 128 bytes under a random key of a partition that the node leads.
    fn next_set(&mut self, node: usize) -> (PartitionId, Box<Request>) {
        self.requests += 1;
        let random = xxhash_rust::xxh3::xxh3_64(&self.requests.to_le_bytes());
        let partition = random as usize % (usize::from(PARTITIONS) - node).div_ceil(NODES) * NODES + node;
        let key = format!("key:{partition:06}{:06}", (random >> 32) % KEYS_PER_PARTITION);
        let request = Request {
            reply_to: ReplyTo { connection: 1, tag: self.requests },
            id: Some(RequestId { session: SessionId(1), number: self.requests }),
            acknowledged_below: self.replies + 1,
            fingerprint: Default::default(),
            map: MapId(1),
            key: Key::new(KeyRef::Str(&key), None).expect("short"),
            op: Op::Put {
                value: Bytes::from_static(&[b'x'; 128]),
                mode: PutMode::Always,
                want_old: false,
                ttl: None,
            },
            deadline_us: None,
            precedence: Default::default(),
            ranks: Vec::new(),
            is_bulk: false,
        };
        (PartitionId(partition as u16), Box::new(request))
    }
}

fn now(mono_us: u64) -> Now {
    Now { mono_us, wall: Timestamp(1_700_000_000_000 + mono_us as i64 / 1_000) }
}

fn replica(node: usize) -> Replica {
    let id = (node % NODES) as u64 + 1;
    Replica { join: JoinId(id), node: NodeId(id) }
}

fn worker(node: usize) -> Worker {
    let mut worker = Worker::new(Setup {
        me: replica(node).node,
        incarnation: Incarnation(1),
        number: 0,
        workers: 1,
        partitions: PARTITIONS,
        limits: Limits::default(),
        timing: Timing::default(),
        reports_commits: false,
        feed_steps: u64::MAX,
        seed: 7,
    });
    let configurations = (0..usize::from(PARTITIONS)).map(|partition| Configuration {
        in_sync: vec![replica(partition), replica(partition + 1 + partition / NODES % 2)],
        ..Configuration::sole(Generation(1), Epoch(1), replica(partition))
    });
    let placement = Catalog::placed(PlacementVersion(1), configurations.collect());
    for input in [Input::View(Arc::new(view())), Input::Placement(Arc::new(placement))] {
        worker.handle(now(0), input, &mut Vec::new());
    }
    worker
}

fn view() -> View {
    let node = Node {
        id: NodeId(1),
        name: "one".into(),
        address: "127.0.0.1:1".into(),
        peer_address: "127.0.0.1:2".into(),
        ..Node::default()
    };
    let mut catalog = Catalog::default();
    for command in
        [Command::Found(Founding::alone(1, PARTITIONS, node)), Command::apply_map(&MapFile::plain("plain"))]
    {
        catalog.apply(&command).expect("the commands fit");
    }
    View::compile(&catalog).expect("there is no binding")
}

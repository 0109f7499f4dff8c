//! Clients of Redis, beside `redis-benchmark`. Each returns operations a second.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Instant,
};

use crate::{
    VALUE,
    harness::{Load, Server, key, pipelining, push_set},
};

const WAIT: &[u8] = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n";
const OK: &[u8] = b"+OK\r\n";
const ONE_REPLICA: &[u8] = b":1\r\n";

/// An asynchronous client whose callers share one socket, as ours do.
pub(crate) fn pipelined(redis: &Server, operation: &str, load: Load) -> f64 {
    let is_set = operation == "set";
    let batch = load.batch;
    let outcome = pipelining::run(redis.port, load, async move |connection, first| {
        let mut pipeline = redis::Pipeline::with_capacity(batch);
        for number in first..first + batch as u64 {
            let key = key(number);
            match is_set {
                true => pipeline.set(key, &VALUE[..]).ignore(),
                false => pipeline.get(key),
            };
        }
        let values: Vec<Option<Vec<u8>>> =
            pipeline.query_async(connection).await.expect("redis-server answers");
        assert_eq!(values.len(), if is_set { 0 } else { batch });
    });
    outcome.ops_per_s
}

/// Sets on primaries that have a replica each. This is the cheapest client for Redis, without a library or
/// tasks: the sets of all callers form a round, and each primary gets its share in one write, with one
/// `WAIT`.
#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
pub(crate) fn replicated(primaries: &[Server], load: Load) -> f64 {
    let mut shards: Vec<Shard> = primaries.iter().map(Shard::connect).collect();
    let round = load.callers * load.batch;
    let start = Instant::now();
    for first in (0..load.requests).step_by(round) {
        for number in (first..load.requests).take(round) {
            shards[scattered(number) as usize % primaries.len()].set(number);
        }
        shards.iter_mut().for_each(Shard::send);
        shards.iter_mut().for_each(Shard::receive);
    }
    load.requests as f64 / start.elapsed().as_secs_f64()
}

/// Fibonacci hashing.
fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32
}

/// The connection to one primary, and its share of the round.
struct Shard {
    socket: TcpStream,
    buffer: Vec<u8>,
    sets: usize,
}

impl Shard {
    fn connect(primary: &Server) -> Self {
        let socket = TcpStream::connect(primary.address()).expect("redis-server listens");
        socket.set_nodelay(true).expect("a TCP socket");
        Shard { socket, buffer: Vec::new(), sets: 0 }
    }

    fn set(&mut self, number: u64) {
        push_set(&mut self.buffer, number, &VALUE);
        self.sets += 1;
    }

    fn send(&mut self) {
        self.buffer.extend_from_slice(WAIT);
        self.socket.write_all(&self.buffer).expect("redis-server reads");
    }

    fn receive(&mut self) {
        self.buffer.resize(std::mem::take(&mut self.sets) * OK.len() + ONE_REPLICA.len(), 0);
        self.socket.read_exact(&mut self.buffer).expect("redis-server answers");
        assert!(self.buffer.ends_with(ONE_REPLICA), "{}", self.buffer.escape_ascii());
        self.buffer.clear();
    }
}

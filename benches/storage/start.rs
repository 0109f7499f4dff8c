//! Recovery time of one node after SIGKILL: from the start of its process until a new client has counted all
//! rows and read a sample.

use std::path::Path;

use embergrid_client::Client;

use crate::{
    MB, Options,
    clock::now,
    cluster::wait_until,
    files,
    harness::{Cell, Report, Server, pipelining::on_one_thread},
    rows, spread,
};

const SIZES: [u64; 2] = [1_000_000, 10_000_000];
/// The most starts for each size and state of the page cache.
const MAX_ROUNDS: usize = 3;

pub(crate) fn run(options: &Options, report: &mut Report) {
    for size in SIZES {
        measure(size / options.shared.divisor, options.shared.rounds.min(MAX_ROUNDS), report);
    }
}

fn measure(size: u64, rounds: usize, report: &mut Report) {
    let mut node = Server::durable_node("async");
    on_one_thread(async { rows::preload(&Client::connect(node.address()).await?, size).await })
        .expect("stored");
    let name = format!("start, {size} rows");
    report.add(Cell::alone(format!("{name}: files"), "MB", files::bytes(&node.data_dir()) as f64 / MB));
    for (cache, prepare) in [("warm", files::cache as fn(&Path)), ("cold", files::evict)] {
        let times: Vec<f64> = (0..rounds).map(|_| restart_ms(&mut node, size, prepare)).collect();
        spread::add(report, &format!("{name}, {cache} page cache"), "ms", &times);
    }
}

fn restart_ms(node: &mut Server, size: u64, prepare: fn(&Path)) -> f64 {
    node.kill();
    prepare(&node.data_dir());
    let start = now();
    node.start_again();
    // The SDK's backoff would add to the time, so the client comes only after this.
    wait_until("the node is ready", || node.is_ready().then_some(()).ok_or_else(|| "it is not".to_owned()));
    on_one_thread(async { rows::check(&Client::connect(node.address()).await?, size).await })
        .expect("served");
    start.elapsed().as_secs_f64() * 1e3
}

//! A whole node, in this process, without its servers.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Wake, Waker},
};

use bytes::Bytes;
use embergrid_base::row::schema_file::MapFile;
use embergrid_catalog::Command;
use embergrid_control::opened_on_small_disk;
use embergrid_core::{
    fan_in::Notice,
    feed::{EventKind, EventKinds},
    partition::{Op, PutMode, ReplyTo, Request},
};
use embergrid_telemetry::Metrics;
use embergrid_types::{Class, Key, KeyKind, KeyRef, MapId, NodeId, RequestId};
use tokio::sync::oneshot;

use super::{
    Grid, Node, Options, Package, Queue, Subscription, driver::Message, start::start_worker_threads,
};

pub(super) async fn plain_map() -> (Node, Grid, MapId) {
    with_plain_map(Node::start(Options::default()).await.unwrap()).await
}

async fn with_plain_map(node: Node) -> (Node, Grid, MapId) {
    let grid = node.grid();
    let file = MapFile { key_kind: Some(KeyKind::I64), ..MapFile::plain("m") };
    grid.propose(Command::apply_map(&file)).await.unwrap();
    let map = grid.catalog().map("m").unwrap().id;
    (node, grid, map)
}

pub(super) fn put(map: MapId, key: i64, value: &'static str) -> Request {
    let value = Bytes::from_static(value.as_bytes());
    let op = Op::Put { value, mode: PutMode::Always, want_old: true, ttl: None };
    request(map, key, op)
}

fn request(map: MapId, key: i64, op: Op) -> Request {
    let reply_to = ReplyTo::default();
    Request {
        reply_to,
        id: None,
        acknowledged_below: 0,
        fingerprint: Default::default(),
        map,
        key: Key::from(key),
        op,
        deadline_us: None,
        precedence: Default::default(),
        ranks: Vec::new(),
        is_bulk: false,
    }
}

fn stored(grid: &Grid, map: MapId, key: i64) -> Option<Vec<u8>> {
    let key = Key::from(key);
    grid.read(grid.partition_of(&key), map, &key).unwrap().map(|record| record.value().to_vec())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_is_read_counted_and_removed() {
    let (node, grid, map) = plain_map().await;
    let first = grid.call(put(map, 1, "one")).await.unwrap();
    assert!(first.applied && first.old.is_none());
    let second = grid.call(put(map, 1, "two")).await.unwrap();
    assert_eq!(second.old.unwrap().value(), b"one");
    assert_eq!(stored(&grid, map, 1).unwrap(), b"two");
    assert_eq!((stored(&grid, map, 2), grid.size(map).unwrap()), (None, 1));
    grid.call(request(map, 1, Op::Remove { expected: None, want_old: false })).await.unwrap();
    assert_eq!((stored(&grid, map, 1), grid.size(map).unwrap()), (None, 0));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_is_answered_once_an_operation_and_a_retry_finds_its_answer() {
    let (node, grid, map) = plain_map().await;
    let session = grid.open_session().await.unwrap();
    let mut connection = grid.connect();
    let mut submit = |numbers: std::ops::Range<u64>| {
        let mut requests: Vec<_> = numbers
            .map(|number| Request {
                reply_to: ReplyTo { connection: 0, tag: number },
                id: Some(RequestId { session, number }),
                acknowledged_below: 1,
                ..put(map, number as i64, "x")
            })
            .map(|request| (grid.partition_of(&request.key), Box::new(request)))
            .collect();
        connection.submit(&mut requests);
    };
    submit(1..101);
    submit(1..101);
    let mut answers = Vec::new();
    while answers.len() < 200 {
        std::future::poll_fn(|cx| connection.poll_replies(cx, &mut answers)).await;
    }
    answers.sort_by_key(|reply| reply.tag);
    for pair in answers.chunks(2) {
        assert_eq!(pair[0].answer.as_ref().unwrap(), pair[1].answer.as_ref().unwrap());
    }
    assert_eq!(grid.size(map).unwrap(), 100);
    node.shutdown().await;
}

#[tokio::test]
async fn a_full_mailbox_congests_the_node_until_it_is_drained() {
    let node = Node::start(Options { workers: Some(1), ..Options::default() }).await.unwrap();
    let grid = node.grid();
    assert!(!grid.is_congested(Queue::Workers));

    // Block the worker's thread, so that the messages stay in the mailbox.
    let (has_blocked, blocked) = oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    grid.worker_threads()[0].spawn(async move {
        has_blocked.send(()).unwrap();
        released.recv().unwrap_err();
    });
    blocked.await.unwrap();

    for _ in 0..2_000 {
        grid.inner.shared.post_to(0, Message::Synced);
    }
    assert!(grid.is_congested(Queue::Workers));
    tokio::join!(grid.decongested(Queue::Workers), async { drop(release) });
    assert!(!grid.is_congested(Queue::Workers));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_batches_keep_their_order_whichever_threads_run_them() {
    let options = Options { workers: Some(3), score_threads: Some(1), ..Options::default() };
    let (node, grid, map) = with_plain_map(Node::start(options).await.unwrap()).await;
    let mut connection = grid.connect();
    let mut answers = Vec::new();
    for value in ["first", "second", "last"] {
        let requests = (0..400).map(|key| Box::new(put(map, key, value)));
        connection.submit(&mut requests.map(|request| (grid.partition_of(&request.key), request)).collect());
    }
    while answers.len() < 3 * 400 {
        std::future::poll_fn(|cx| connection.poll_replies(cx, &mut answers)).await;
    }
    assert!((0..400).all(|key| stored(&grid, map, key).unwrap() == b"last"));
    node.shutdown().await;
}

/// Takes events until there are `count`.
async fn events(subscription: &mut Subscription, count: usize) -> Vec<(EventKind, i64)> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let Notice::Events { events, .. } = subscription.next().await.unwrap() else { continue };
        for event in events {
            let key = Key::from_packed(event.row.key()).unwrap();
            let KeyRef::I64(key) = key.payload() else { panic!("a key of another kind") };
            seen.push((event.kind, key));
        }
    }
    seen.sort_by_key(|(_, key)| *key);
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_gives_rows_then_changes_and_resumes_from_its_token() {
    let (node, grid, map) = plain_map().await;
    for key in 0..500 {
        grid.call(put(map, key, "x")).await.unwrap();
    }
    let mut subscription = grid.subscribe("m", Some("__key < 400"), EventKinds::ALL, None, true).unwrap();
    let snapshot = events(&mut subscription, 400).await;
    assert_eq!(snapshot, (0..400).map(|key| (EventKind::Snapshot, key)).collect::<Vec<_>>());
    while subscription.next().await.unwrap() != Notice::SnapshotEnd {}
    let token = subscription.token().unwrap();
    drop(subscription);
    for key in 398..402 {
        grid.call(put(map, key, "y")).await.unwrap();
    }
    let mut resumed = grid.subscribe("m", Some("__key < 400"), EventKinds::ALL, Some(&token), true).unwrap();
    let changes = events(&mut resumed, 2).await;
    assert_eq!(changes, [(EventKind::Updated, 398), (EventKind::Updated, 399)]);
    let other = grid.subscribe("m", None, EventKinds::ALL, Some(&token), true).err().unwrap();
    assert_eq!((other.class, &*other.message), (Class::Invalid, "the token belongs to another condition"));
    node.shutdown().await;
}

/// Reads the files of a bundled model.
fn bundled(name: &str, version: u32) -> Package {
    let root =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../models/{name}/{version}"));
    let mut files = std::collections::BTreeMap::new();
    let mut open = vec![root.clone()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
                continue;
            }
            let name = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
            files.insert(name, Bytes::from(std::fs::read(path).unwrap()));
        }
    }
    let manifest = String::from_utf8(files["manifest.toml"].to_vec()).unwrap();
    Package {
        name: name.to_owned(),
        version: None,
        trained_until: None,
        alias: Some("champion".to_owned()),
        force: false,
        manifest: Some(manifest),
        model_file: "model.onnx".to_owned(),
        files,
        reference: None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_model_is_deployed_only_if_it_reproduces_its_golden_samples() {
    let node = Node::start(Options::default()).await.unwrap();
    let grid = node.grid();
    let package = bundled("breast-cancer", 1);
    let mut wrong = package.clone();
    let sample = "test_data_set_0/output_1.pb";
    let mut bytes = wrong.files[sample].to_vec();
    *bytes.last_mut().unwrap() ^= 0x10;
    wrong.files.insert(sample.to_owned(), bytes.into());
    let error = grid.deploy(wrong, None).await.unwrap_err();
    assert_eq!(error.class, Class::Invalid);
    let prefix = "the golden samples disagree: test_data_set_0, output `probabilities`: element ";
    assert!(error.message.starts_with(prefix) && error.detail.is_some(), "{error}");
    assert!(grid.catalog().models().is_empty());

    let deployed = grid.deploy(package, None).await.unwrap();
    assert_eq!((deployed.version, deployed.alias.as_deref()), (1, Some("champion")));
    assert_eq!(grid.catalog().model("breast-cancer").unwrap().aliases()["champion"], 1);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_serves_rows_and_new_clients_while_its_disk_is_full() {
    let (opened, is_full) = opened_on_small_disk(NodeId(7));
    let options = Options::default();
    let threads = start_worker_threads(&options).unwrap();
    let node = Node::join(options, opened, None, threads, None, Arc::new(Metrics::new())).await.unwrap();
    let (node, grid, map) = with_plain_map(node).await;
    grid.open_session().await.unwrap();

    is_full.store(true, Ordering::SeqCst);
    let create = |name: &str| grid.propose(Command::apply_map(&MapFile::plain(name)));
    assert_eq!(create("n").await.unwrap_err().class, Class::Unavailable);
    // For longer than a lease of the control group lasts.
    let until_us = grid.mono_us() + 4_000_000;
    let mut rows = 0;
    while grid.mono_us() < until_us {
        grid.call(put(map, rows, "x")).await.unwrap();
        grid.open_session().await.unwrap();
        rows += 1;
        grid.sleep_until(grid.mono_us() + 2_000).await;
    }
    assert_eq!(grid.size(map).unwrap(), rows as u64);

    is_full.store(false, Ordering::SeqCst);
    grid.follow().wait_for(|catalog| catalog.map("n").is_ok()).await.unwrap();
    create("o").await.unwrap();
    node.shutdown().await;
}

/// A waker that panics.
struct Fault;

impl Wake for Fault {
    fn wake(self: Arc<Self>) {
        panic!("a fault that the test has put there");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_a_worker_ends_the_node_and_says_so() {
    let (mut node, grid, _) = plain_map().await;
    let (sender, mut answer) = oneshot::channel();
    let waker = Waker::from(Arc::new(Fault));
    assert!(Pin::new(&mut answer).poll(&mut Context::from_waker(&waker)).is_pending());
    grid.inner.shared.post_to(0, Message::Accounts(sender));
    let error = node.failed().await;
    assert_eq!((error.class, error.hint.is_some()), (Class::Internal, true), "{error}");
    node.shutdown().await;
}

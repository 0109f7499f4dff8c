//! Servers under measurement, each in a process of its own, which ends with its handle.

use std::{
    fs::File,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use tempfile::TempDir;

use super::cluster::free_peer_address;

/// The name of the data folder within a server's folder.
pub(super) const DATA: &str = "data";

/// A running server.
pub(crate) struct Server {
    /// What started it.
    command: Command,
    child: Child,
    /// Where it listens on loopback.
    pub(crate) port: u16,
    /// What it keeps, if anything, and its log.
    folder: Option<TempDir>,
}

impl Server {
    /// Starts an ephemeral `embergrid node` and waits until it is ready.
    pub(crate) fn node() -> Self {
        Self::node_with(&[])
    }

    /// The same, with settings from the environment.
    pub(crate) fn node_with(settings: &[(&str, &str)]) -> Self {
        let port = free_port();
        let mut command = embergrid();
        command.envs(settings.iter().copied());
        command.args(["node", "--listen", &format!("127.0.0.1:{port}")]);
        Self::start(command, port, is_ready)
    }

    /// Starts a node with a data folder and this `storage.durability`, and waits until it is ready.
    pub(crate) fn durable_node(durability: &str) -> Self {
        let port = free_port();
        let folder = folder_on_disk();
        let mut command = embergrid();
        command.args([
            "node",
            "--listen",
            &format!("127.0.0.1:{port}"),
            "--peer-listen",
            &free_peer_address(),
        ]);
        command.args(["--durability", durability, "--data-dir"]).arg(folder.path().join(DATA));
        let mut node = Self::spawn_keeping(command, port, folder);
        node.wait(is_ready);
        node
    }

    /// Starts a `redis-server` with an append-only file and this `appendfsync`, and waits until it answers.
    pub(crate) fn durable_redis(fsync: &str) -> Self {
        let folder = folder_on_disk();
        let path = folder.path().to_str().expect("text");
        let mut redis = Self::redis_with(&["--appendonly", "yes", "--appendfsync", fsync, "--dir", path]);
        redis.folder = Some(folder);
        redis
    }

    /// Starts a `redis-server` without persistence and waits until it answers.
    pub(crate) fn redis() -> Self {
        Self::redis_with(&[])
    }

    /// Starts a replica of another, and waits until it follows.
    pub(crate) fn redis_replica(of: &Self) -> Self {
        let replica = Self::redis_with(&[
            "--replicaof",
            "127.0.0.1",
            &of.port.to_string(),
            // Without a file: it would be left in the working folder.
            "--repl-diskless-load",
            "on-empty-db",
        ]);
        for _ in 0..600 {
            if replica.redis_info("replication").contains("master_link_status:up") {
                return replica;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the replica does not follow");
    }

    fn redis_with(arguments: &[&str]) -> Self {
        let port = free_port();
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--save", "", "--appendonly", "no"]).args(arguments);
        Self::start(command, port, |stream| {
            let _ = stream.write_all(b"PING\r\n");
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).is_ok() && answer == *b"+PONG"
        })
    }

    fn redis_info(&self, section: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("redis-server listens");
        stream.write_all(format!("INFO {section}\r\nQUIT\r\n").as_bytes()).expect("redis-server reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("redis-server answers");
        answer
    }

    fn start(command: Command, port: u16, ready: impl Fn(&mut TcpStream) -> bool) -> Self {
        let mut server = Self::spawn(command, port);
        server.wait(ready);
        server
    }

    fn spawn(mut command: Command, port: u16) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = spawn(&mut command);
        Self { command, child, port, folder: None }
    }

    /// Starts a server that keeps what it has in a folder of its own, and its log beside that.
    pub(super) fn spawn_keeping(mut command: Command, port: u16, folder: TempDir) -> Self {
        let log = File::create(folder.path().join("log")).expect("a folder of our own");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let child = spawn(&mut command);
        Self { command, child, port, folder: Some(folder) }
    }

    /// Ends the process without a word, as SIGKILL does.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("our own child");
        self.child.wait().expect("our own child");
    }

    /// Has the process end in good order, as SIGTERM does, and waits until it has.
    pub(crate) fn end(&mut self) {
        run(Command::new("kill").args(["-TERM", &self.child.id().to_string()]));
        self.child.wait().expect("our own child");
    }

    /// What the node measures, as Prometheus reads it.
    pub(crate) fn metrics(&self) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("the node listens");
        let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).expect("the node reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the node answers");
        answer
    }

    /// The sum of a metric over all its labels.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let metrics = self.metrics();
        let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("the node has no metric {name}"))
    }

    /// The node's data folder.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.folder.as_ref().expect("a node with a data folder").path().join(DATA)
    }

    /// Whether the node says that it is ready.
    pub(crate) fn is_ready(&self) -> bool {
        TcpStream::connect(("127.0.0.1", self.port)).is_ok_and(|mut stream| is_ready(&mut stream))
    }

    /// Starts it again after a kill, as it was started before; it is not ready yet.
    pub(crate) fn start_again(&mut self) {
        self.child = spawn(&mut self.command);
    }

    /// The id of its process.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Where it listens.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns when `ready` is true of a connection to it.
    pub(super) fn wait(&mut self, ready: impl Fn(&mut TcpStream) -> bool) {
        for _ in 0..200 {
            if TcpStream::connect(("127.0.0.1", self.port)).is_ok_and(|mut stream| ready(&mut stream)) {
                return;
            }
            let ended = self.child.try_wait().expect("our own child");
            assert!(ended.is_none(), "the server at port {} ended at once: {ended:?}", self.port);
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("the server at port {} was not ready within 10 s", self.port);
    }

    /// Runs an `embergrid` command against this node and returns what it printed as JSON.
    pub(crate) fn command(&self, arguments: &[&str]) -> serde_json::Value {
        let text = run(embergrid().args(arguments).args(["--json", "--addr", &self.address()]));
        serde_json::from_str(text.lines().last().unwrap_or("null"))
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}: {text}"))
    }

    /// Bytes of memory that the process holds.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("Linux");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a live process");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number of kB") * 1024
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();

        // Where a bench fails, the folder says why.
        if std::thread::panicking()
            && let Some(folder) = self.folder.take()
        {
            eprintln!(
                "the server at port {} leaves its log and data in {}",
                self.port,
                folder.keep().display()
            );
        }
    }
}

/// The CPU time so far of these servers, this process and its finished commands, in steps of 10 ms.
pub(crate) fn cpu_seconds(servers: &[Server]) -> f64 {
    seconds_of(servers.iter().map(Server::id).chain([std::process::id()]))
}

/// The CPU time so far of these processes and their finished children, in steps of 10 ms.
pub(crate) fn seconds_of(processes: impl IntoIterator<Item = u32>) -> f64 {
    let ticks = |process: u32| -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("Linux");
        // utime, stime, cutime and cstime: see proc_pid_stat(5).
        let fields = stat.rsplit_once(") ").expect("a name").1.split(' ').skip(11).take(4);
        fields.map(|field| field.parse::<u64>().expect("a number")).sum()
    };
    processes.into_iter().map(ticks).sum::<u64>() as f64 / 100.0
}

/// The binary that `BENCH_BINARY` names, or else the one that this build made.
pub(super) fn embergrid() -> Command {
    Command::new(std::env::var_os("BENCH_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_embergrid").into()))
}

/// A temporary folder under cargo's target folder: `/tmp` may be in memory, where a sync costs nothing.
pub(super) fn folder_on_disk() -> TempDir {
    let parent = env!("CARGO_TARGET_TMPDIR");
    std::fs::create_dir_all(parent).and_then(|()| tempfile::tempdir_in(parent)).expect("a temporary folder")
}

fn spawn(command: &mut Command) -> Child {
    command.spawn().unwrap_or_else(|error| panic!("{:?}: {error}", command.get_program()))
}

/// Runs a command to its end and returns its stdout; its failure ends the bench.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .unwrap_or_else(|error| panic!("{:?}: {error}", command.get_program()));
    assert!(output.status.success(), "{command:?}: {}", output.status);
    String::from_utf8(output.stdout).expect("text")
}

/// Whether a node says that it is ready.
pub(super) fn is_ready(stream: &mut TcpStream) -> bool {
    let _ = stream.write_all(b"GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).is_ok() && answer.ends_with(b" 200")
}

/// A port of this machine that nobody listens at.
pub(super) fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback");
    listener.local_addr().expect("bound").port()
}

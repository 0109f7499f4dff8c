//! Running the binary.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, ChildStdout, Command, Output, Stdio},
    thread::sleep,
    time::Duration,
};

use serde_json::Value;

use super::ports::free_address;

/// How an invocation ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    /// stdout as one JSON value.
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// stdout as a JSON value a line.
    pub(crate) fn lines(&self) -> Vec<Value> {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The error on stderr's last line, in JSON, after the exit code was compared.
    pub(crate) fn rejection(&self, code: i32) -> Value {
        assert_eq!(self.code, Some(code), "{self:?}");
        let last = self.stderr.lines().last().unwrap_or_default();
        let object: Value = serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {self:?}"));
        object["error"].clone()
    }
}

impl From<Output> for Ended {
    fn from(output: Output) -> Self {
        Ended {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// The binary, in the repository's folder, undisturbed by the caller's environment.
pub(crate) fn embergrid(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_embergrid"));
    command.args(arguments).current_dir(env!("CARGO_MANIFEST_DIR"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("EMBERGRID_")) {
        command.env_remove(name);
    }
    command
}

/// Runs a command to its end.
pub(crate) fn run(arguments: &[&str]) -> Ended {
    embergrid(arguments).stdin(Stdio::null()).output().unwrap().into()
}

/// Waits for a condition, for a minute or more.
pub(crate) fn eventually(is_so: impl Fn() -> bool) {
    assert!(
        (0..600).any(|_| is_so() || {
            sleep(Duration::from_millis(100));
            false
        }),
        "it does not come to that"
    );
}

/// A process that goes on until it is told to end. Killed when dropped.
pub(crate) struct Running {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Running {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Running::spawn(embergrid(arguments))
    }

    pub(crate) fn spawn(mut command: Command) -> Self {
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(child.stderr.take().unwrap());
        // The test harness captures what a test's threads print, and shows it only if the test fails.
        std::thread::spawn(|| log.lines().map_while(Result::ok).for_each(|line| eprintln!("{line}")));
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Running { child, stdout }
    }

    /// The next line of stdout, in JSON.
    pub(crate) fn line(&mut self) -> Value {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "the process ended");
        serde_json::from_str(&line).unwrap()
    }

    /// Sends a signal by its name, as `INT`.
    pub(crate) fn signal(&self, name: &str) {
        let sent =
            Command::new("kill").args([format!("-{name}"), self.child.id().to_string()]).status().unwrap();
        assert!(sent.success());
    }

    /// The most memory that it has held.
    #[cfg(target_os = "linux")]
    pub(crate) fn peak_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Waits for the end; gives the exit code.
    pub(crate) fn wait(mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A node on a port of its own.
pub(crate) struct Node {
    pub(crate) running: Running,
    pub(crate) address: String,
}

impl Node {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Node::start_with(arguments, &[])
    }

    /// Starts a node with the default number of partitions.
    pub(crate) fn with_defaults() -> Self {
        let mut command = Node::command(&[]);
        command.env_remove("EMBERGRID_NODE__PARTITIONS");
        Node::from_command(command)
    }

    /// Starts a node with settings from the environment.
    pub(crate) fn start_with(arguments: &[&str], settings: &[(&str, &str)]) -> Self {
        let mut command = Node::command(arguments);
        command.envs(settings.iter().copied());
        Node::from_command(command)
    }

    /// Starts a node whose soft limit of open files is `count`.
    pub(crate) fn with_open_files(count: u32) -> Self {
        let node = Node::command(&[]);
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ulimit -Sn {count} && exec \"$0\" \"$@\"")]);
        command.arg(node.get_program()).args(node.get_args()).env_clear();
        Node::from_command(command)
    }

    /// The node that a command of one's own runs, with `--json`.
    pub(crate) fn from_command(command: Command) -> Self {
        Node::of(Running::spawn(command))
    }

    /// Founds a cluster: `n1`, `n2` and so on.
    pub(crate) fn found(count: usize) -> Vec<Self> {
        Node::found_with(count, &[])
    }

    /// Founds a cluster with settings from the environment.
    pub(crate) fn found_with(count: usize, settings: &[(&str, &str)]) -> Vec<Self> {
        let peers: Vec<String> = (0..count).map(|_| free_address()).collect();
        let seeds = peers.join(",");
        let expect = count.to_string();
        let start = |(number, peer): (usize, &String)| {
            let mut command = Node::command(&["--peer-listen", peer, "--seeds", &seeds, "--expect", &expect]);
            command.env("EMBERGRID_CLUSTER_SECRET", "a secret of the tests");
            command.env("EMBERGRID_NODE__NAME", format!("n{}", number + 1));
            // A busy machine is no dead node.
            command.env("EMBERGRID_NODE__FAILURE_TIMEOUT_MS", "3000");
            command.envs(settings.iter().copied());
            Running::spawn(command)
        };
        // None serves before all have met.
        let running: Vec<Running> = peers.iter().enumerate().map(start).collect();
        running.into_iter().map(Node::of).collect()
    }

    /// A node with 13 partitions: the upkeep of the default 271 keeps a development build busy.
    pub(crate) fn command(arguments: &[&str]) -> Command {
        let mut command = embergrid(&[&["node", "--json", "--listen", "127.0.0.1:0"], arguments].concat());
        command.env("EMBERGRID_NODE__PARTITIONS", "13");
        command
    }

    pub(crate) fn of(mut running: Running) -> Self {
        let address = running.line()["addr"].as_str().unwrap().to_owned();
        Node { running, address }
    }

    /// Runs a command against the node, with `--json`.
    pub(crate) fn run(&self, arguments: &[&str]) -> Ended {
        run(&[&["--json", "--addr", &self.address], arguments].concat())
    }

    /// Starts such a command in the background.
    pub(crate) fn spawn(&self, arguments: &[&str]) -> Running {
        Running::start(&[&["--json", "--addr", &self.address], arguments].concat())
    }

    /// The value of one series of its metrics, for which it asks no other node.
    pub(crate) fn metric(&self, series: &str) -> Option<u64> {
        self.get("/metrics").lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    /// The body of the response to an HTTP GET.
    pub(crate) fn get(&self, path: &str) -> String {
        self.request("GET", path, "")
    }

    /// The body of the response to an HTTP request.
    pub(crate) fn request(&self, method: &str, path: &str, body: &str) -> String {
        self.request_with("", method, path, body)
    }

    /// The same with more headers, each with its line end.
    pub(crate) fn request_with(&self, headers: &str, method: &str, path: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let mut answer = String::new();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned()
    }
}

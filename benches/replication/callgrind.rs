//! Runs this program under callgrind, and reads its profiles.

use std::{
    env, fs,
    process::{self, Command},
};

const PROFILE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/replication.callgrind");
const MARKER: &str = "UNDER_CALLGRIND";

pub(crate) fn is_running() -> bool {
    env::var_os(MARKER).is_some()
}

/// Runs this program again, with the same arguments. Nothing is counted before [`start`].
pub(crate) fn run_self() {
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--instr-atstart=no", "--compress-strings=no"])
        .args(["--cache-sim=yes", "--LL=1048576,16,64", &format!("--callgrind-out-file={PROFILE}")])
        .args(env::args_os())
        .env(MARKER, "1")
        .status();
    assert!(status.expect("valgrind is installed").success());
}

pub(crate) fn start() {
    control("--instr=on");
}

/// Profiles `run`. The profiles of a process are numbered from 0.
pub(crate) fn profile<T>(number: usize, run: impl FnOnce() -> T) -> (T, Profile) {
    control("--zero");
    let result = run();
    control("--dump");
    (
        result,
        Profile(fs::read_to_string(format!("{PROFILE}.{}", number + 1)).expect("callgrind has written it")),
    )
}

fn control(action: &str) {
    let mut command = Command::new("callgrind_control");
    let output = command.args([action, &process::id().to_string()]).output();
    assert!(output.expect("it comes with valgrind").status.success());
}

/// A file in [callgrind's format](https://valgrind.org/docs/manual/cl-format.html).
pub(crate) struct Profile(String);

impl Profile {
    /// The count of an event in all calls of a method of the grid.
    pub(crate) fn inclusive(&self, method: &str, event: &str) -> u64 {
        let lines: Vec<_> = self.0.lines().collect();
        let name = format!("Grid::{method}");
        let events = lines.iter().find(|line| line.starts_with("events:")).expect("the header names them");
        let column = events.split(' ').position(|name| name == event).expect("a known event");
        let calls = lines.windows(3).filter(|call| call[0].starts_with("cfn=") && call[0].ends_with(&name));
        // Trailing zeros are left out.
        let counts = calls
            .map(|call| call[2].split(' ').nth(column).map_or(0, |count| count.parse().expect("a count")));
        counts.reduce(u64::saturating_add).expect("the method was called, and not inlined")
    }
}

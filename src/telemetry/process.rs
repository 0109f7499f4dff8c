//! The CPU and memory use of this process.

use std::{fs::File, os::unix::fs::FileExt, sync::OnceLock};

use rustix::time::{ClockId, clock_gettime};

/// The CPU time that this process has used, in microseconds.
pub fn cpu_us() -> u64 {
    let spent = clock_gettime(ClockId::ProcessCPUTime);
    spent.tv_sec as u64 * 1_000_000 + spent.tv_nsec as u64 / 1_000
}

/// The resident set size of this process, in bytes; `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    // A node asks at every heartbeat, so the file stays open, and is read with one system call.
    static STATUS: OnceLock<File> = OnceLock::new();
    if STATUS.get().is_none() {
        let _ = STATUS.set(File::open("/proc/self/status").ok()?);
    }

    let mut text = [0; 8 << 10];
    let length = STATUS.get()?.read_at(&mut text, 0).ok()?;
    field(&String::from_utf8_lossy(&text[..length]), "VmRSS:")
}

/// Finds the line that begins with `name`, such as `VmRSS:  1024 kB`, and returns its size in bytes.
pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_memory_and_time() {
        assert!(resident_bytes().is_none_or(|bytes| bytes > 100_000));
        assert!(cpu_us() > 0);
    }
}

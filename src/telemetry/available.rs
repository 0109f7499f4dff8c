//! The memory available to this process: the minimum of physical memory, cgroup limits and `ulimit -v`.

use std::{fs, path::Path};

use super::process::field;

/// The mount point of cgroups. In a container, the process's own cgroup is at its root.
const GROUPS: &str = "/sys/fs/cgroup";

/// The memory available to this process, in bytes; `None` without `/proc`.
pub fn available_bytes() -> Option<u64> {
    let physical = field(&read_proc("meminfo")?, "MemTotal:");

    let mut of_groups = None;
    if let Some(groups) = read_proc("self/cgroup") {
        of_groups = group_limit(&groups, |path| fs::read_to_string(path).ok());
    }

    let mut of_address_space = None;
    if let Some(limits) = read_proc("self/limits")
        && let Some(status) = read_proc("self/status")
    {
        of_address_space = address_space(&limits, &status);
    }

    [physical, of_groups, of_address_space].into_iter().flatten().min()
}

/// The text of a file under `/proc`.
fn read_proc(name: &str) -> Option<String> {
    fs::read_to_string(Path::new("/proc").join(name)).ok()
}

/// The lowest limit of the process's cgroups and their ancestors. `groups` is the text of
/// `/proc/self/cgroup`, and `read` returns the text of a file.
fn group_limit(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        // Each line describes a hierarchy: `0::/path` for cgroups v2, `4:memory:/path` for v1.
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next().unwrap_or_default();
        let path = parts.next().unwrap_or_default();

        let (mount, file) = if controllers.is_empty() {
            ("", "memory.max")
        } else if controllers.split(',').any(|name| name == "memory") {
            ("memory", "memory.limit_in_bytes")
        } else {
            continue;
        };

        // The limit of an ancestor applies to the groups below it too. A group without a limit has `max` in
        // its file, which does not parse as a number.
        let root = Path::new(GROUPS).join(mount);
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            if let Some(text) = read(&root.join(group).join(file))
                && let Ok(limit) = text.trim().parse::<u64>()
            {
                limits.push(limit);
            }
        }
    }
    limits.into_iter().min()
}

/// The resident size at which the limit of `ulimit -v` would be reached; `None` if it is unlimited. The
/// arguments are the texts of `/proc/self/limits` and `/proc/self/status`.
fn address_space(limits: &str, status: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max address space"))?;
    let soft_limit: u64 = line.split_whitespace().next()?.parse().ok()?;

    // A process maps much more than it uses, right from the start. So it can grow only by the address space
    // that is not mapped yet.
    let mapped = field(status, "VmSize:")?;
    let resident = field(status, "VmRSS:")?;
    Some(resident.saturating_add(soft_limit.saturating_sub(mapped)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let files: BTreeMap<&Path, &str> =
            files.iter().map(|(path, text)| (Path::new(*path), *text)).collect();
        group_limit(groups, |path| files.get(path).map(ToString::to_string))
    }

    #[test]
    fn this_process_may_have_some_memory() {
        assert!(available_bytes().is_none_or(|bytes| bytes > 10 << 20));
    }

    #[test]
    fn the_narrowest_group_counts() {
        let files = [
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/memory.max", "512000\n"),
            ("/sys/fs/cgroup/memory.max", "900000\n"),
        ];
        assert_eq!(limit("0::/a/b\n", &files), Some(512_000));
        assert_eq!(limit("0::/c\n", &files), Some(900_000));
        assert_eq!(limit("0::/a/b\n", &files[..1]), None);
        assert_eq!(limit("", &files), None);
    }

    #[test]
    fn both_versions_count() {
        let files = [
            ("/sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes", "700000\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory.max", "800000\n"),
        ];
        let groups = "9:name=systemd:/\n4:cpu,memory:/docker/x\n3:cpuset:/\n0::/\n";
        assert_eq!(limit(groups, &files), Some(700_000));
        // In a container the path is that of the host, and the process's own cgroup is at the root.
        assert_eq!(limit("4:memory:/docker/y\n", &files[1..2]), Some(9_223_372_036_854_771_712));
    }

    #[test]
    fn of_a_limited_address_space_what_is_not_mapped_yet_can_be_used() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max address space         2048000              unlimited            bytes     \n";
        let status = "Name:\tx\nVmSize:\t    1000 kB\nVmRSS:\t     100 kB\n";
        assert_eq!(address_space(limits, status), Some(2_048_000 - 900 * 1024));
        assert_eq!(address_space(&limits.replace("2048000  ", "unlimited"), status), None);
        assert_eq!(address_space(&limits.replace("2048000", "1000   "), status), Some(100 * 1024));
    }
}

//! The memory available to this process: the minimum of physical memory, cgroup limits and `ulimit -v`.

use std::{fs, path::Path};

use super::process::field;

/// The mount point of cgroups. In a container, the process's own cgroup is at its root.
const GROUPS: &str = "/sys/fs/cgroup";

/// The memory available to this process, in bytes; `None` without `/proc`.
pub fn available_bytes() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let proc = |name: &str| read(&Path::new("/proc").join(name));
    let machine = field(&proc("meminfo")?, "MemTotal:");
    let groups = proc("self/cgroup").and_then(|groups| group_limit(&groups, read));
    let space = || address_space(&proc("self/limits")?, &proc("self/status")?);
    [machine, groups, space()].into_iter().flatten().min()
}

/// The lowest limit of the process's cgroups and their ancestors. `groups` has a line for each hierarchy:
/// `0::/path` for version 2, `4:memory:/path` for version 1.
fn group_limit(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next().unwrap_or_default();
        let path = parts.next().unwrap_or_default();
        let (mount, file) = match controllers {
            "" => ("", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => ("memory", "memory.limit_in_bytes"),
            _ => return Vec::new(),
        };
        let root = Path::new(GROUPS).join(mount);
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        // Without a limit the file says `max`.
        let limit = |group: &Path| read(&root.join(group).join(file))?.trim().parse::<u64>().ok();
        groups.filter_map(limit).collect()
    });
    limits.min()
}

/// The resident size at which the address space limit would be reached. A process maps much more than it
/// uses, right from the start.
fn address_space(limits: &str, status: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max address space"))?;
    let limit: u64 = line.split_whitespace().next()?.parse().ok()?;
    let left = limit.saturating_sub(field(status, "VmSize:")?);
    Some(field(status, "VmRSS:")?.saturating_add(left))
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

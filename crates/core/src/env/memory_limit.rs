//! How much memory this process may use.

use std::path::Path;

/// The smallest of the machine's memory and the limits of the process's cgroups. `None` without `/proc`.
#[allow(clippy::disallowed_methods)] // This is the place the ban points to.
pub(super) fn memory_limit() -> Option<u64> {
    smallest_limit(|path| std::fs::read_to_string(path).ok())
}

fn smallest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine =
        read(Path::new("/proc/meminfo")).and_then(|it| super::process::number_after(&it, "MemTotal:"));
    let mut limits = Vec::from_iter(machine.map(|kib| kib * 1024));
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (mount, group, name) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group, "memory.max"),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", group, "memory.limit_in_bytes")
            }
            _ => continue,
        };
        // A parent's limit applies too. In a container, the mount's root is the process's own cgroup.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            limits.extend(
                read(&Path::new(mount).join(group).join(name)).and_then(|it| it.trim().parse::<u64>().ok()),
            );
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_either_cgroup_version_counts() {
        let limit = |groups: &str| {
            smallest_limit(|path| {
                Some(String::from(match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:  8 kB\n",
                    "/proc/self/cgroup" => groups,
                    "/sys/fs/cgroup/pod/broker/memory.max" => "max\n",
                    "/sys/fs/cgroup/pod/memory.max" => "5000\n",
                    "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "3000\n",
                    _ => return None,
                }))
            })
        };
        let groups = ["0::/\n", "0::/pod/broker\n", "5:cpu:/x\n4:memory:/docker/x\n"];
        assert_eq!(groups.map(limit), [8192, 5000, 3000].map(Some));
    }
}

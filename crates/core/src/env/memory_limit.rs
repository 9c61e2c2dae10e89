//! How much memory this process may use.

use std::path::Path;

/// The files of a cgroup that hold a limit, each with the text before the number. Above `memory.high`, which systemd's `MemoryHigh` sets,
/// the kernel throttles the process.
const V2_LIMITS: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];
/// The second one includes the limits of ancestors that a container cannot see, such as that of an ECS task.
const V1_LIMITS: [(&str, &str); 2] =
    [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")];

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
        let (mount, group, files) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group, V2_LIMITS),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", group, V1_LIMITS)
            }
            _ => continue,
        };
        // A parent's limit applies too. In a container, the mount's root is the process's own cgroup.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            for (name, key) in files {
                let content = read(&Path::new(mount).join(group).join(name));
                limits.extend(content.and_then(|it| super::process::number_after(&it, key)));
            }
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

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        smallest_limit(|path| {
            files.iter().find(|(name, _)| path == Path::new(name)).map(|it| it.1.to_owned())
        })
    }

    #[test]
    fn memory_high_counts_if_it_is_lower() {
        let limit = |high| {
            limit_with(&[
                ("/proc/self/cgroup", "0::/system.slice/ottla.service\n"),
                ("/sys/fs/cgroup/system.slice/ottla.service/memory.max", "5000\n"),
                ("/sys/fs/cgroup/system.slice/ottla.service/memory.high", high),
            ])
        };
        assert_eq!(["4000\n", "6000\n", "max\n"].map(limit), [4000, 5000, 5000].map(Some));
    }

    #[test]
    fn the_v1_limit_of_a_parent_outside_the_container_counts() {
        let stat = "cache 7\nhierarchical_memory_limit 2000\nhierarchical_memsw_limit 1000\n";
        let files = [
            ("/proc/self/cgroup", "4:memory:/ecs/task/container\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory/memory.stat", stat),
        ];
        assert_eq!(limit_with(&files), Some(2000));
    }
}

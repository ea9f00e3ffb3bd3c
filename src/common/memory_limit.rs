//! How much memory this process may use: the machine's, or less if a control group limits it.

use std::path::Path;

/// `None` where the system does not say, and in the simulation.
#[must_use]
pub fn of_this_process() -> Option<u64> {
    if cfg!(madsim) {
        return None;
    }
    smallest(|path| std::fs::read_to_string(path).ok())
}

fn smallest(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let [machine, groups] =
        ["/proc/meminfo", "/proc/self/cgroup"].map(|file| read(Path::new(file)).unwrap_or_default());
    let total_kib = |line: &str| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok();
    let mut limits = Vec::from_iter(machine.lines().find_map(total_kib).map(|kib| kib << 10));
    for (controllers, group) in groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|it| it == "memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        // The limits of all parents apply too. A container may see its own group at the root.
        let texts = Path::new(group).ancestors().filter_map(|group| read(&Path::new(root).join(group).join(file)));
        limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_the_machine_and_all_enclosing_control_groups_applies() {
        for (groups, expected) in
            [("", 9_216), ("0::/other", 9_216), ("0::/pod/balsa", 500), ("5:memory:/docker/1", 70)]
        {
            let files = [
                ("/proc/meminfo", "MemTotal:   9 kB\nMemFree: 1 kB"),
                ("/proc/self/cgroup", groups),
                ("/sys/fs/cgroup/pod/memory.max", "500\n"),
                ("/sys/fs/cgroup/pod/balsa/memory.max", "max\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "70\n"),
            ];
            let read = |path: &Path| files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned());
            assert_eq!(smallest(read), Some(expected), "{groups}");
        }
        assert_eq!(smallest(|_| None), None);
    }
}

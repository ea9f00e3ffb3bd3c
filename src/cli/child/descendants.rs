//! Finds the descendants of this process in Linux's `/proc`. Without it, there seem to be none.

use rustix::process::{getpid, Pid};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Descendant {
    pub pid: Pid,
    pub is_child: bool,
}

/// From a `status` file. `/proc` may belong to an outer PID namespace, whose ids mean other processes here.
struct Status {
    /// In the namespace of `/proc`.
    parent: i32,
    /// The id in the namespace of `/proc`, then in each nested one.
    ids: Vec<i32>,
}

impl Status {
    fn read(process: &Path) -> Option<Status> {
        // A process name need not be UTF-8.
        Status::parse(&String::from_utf8_lossy(&fs::read(process.join("status")).ok()?))
    }

    fn parse(text: &str) -> Option<Status> {
        let numbers = |name: &str| -> Option<Vec<i32>> {
            let line = text.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().map(|number| number.parse().ok()).collect()
        };
        let ids = numbers("NSpid:").or_else(|| numbers("Pid:")).filter(|ids| !ids.is_empty())?;
        Some(Status { parent: *numbers("PPid:")?.first()?, ids })
    }
}

/// Parents come before their children.
pub(super) fn descendants() -> Vec<Descendant> {
    let own = Status::read(Path::new("/proc/self"));
    let Some(own) = own.filter(|own| own.ids.last() == Some(&getpid().as_raw_nonzero().get())) else {
        return Vec::new();
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter(|entry| entry.file_name().to_str().is_some_and(|name| name.parse::<u32>().is_ok()));
    below(&own, processes.filter_map(|entry| Status::read(&entry.path())))
}

fn below(root: &Status, processes: impl Iterator<Item = Status>) -> Vec<Descendant> {
    let mut children: BTreeMap<i32, Vec<Status>> = BTreeMap::new();
    processes.for_each(|process| children.entry(process.parent).or_default().push(process));
    let (mut found, mut parents) = (Vec::new(), vec![root.ids[0]]);
    while let Some(parent) = parents.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            let pid = child.ids.get(root.ids.len() - 1).and_then(|id| Pid::from_raw(*id));
            found.extend(pid.map(|pid| Descendant { pid, is_child: parent == root.ids[0] }));
            parents.push(child.ids[0]);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_have_the_ids_of_our_own_namespace() {
        let status =
            |(parent, ids)| Status::parse(&format!("Name:\tPPid: 9\nPPid:\t{parent}\nNSpid:\t{ids}\n")).unwrap();
        let all = [(502, "503\t5\t1"), (1, "2"), (1, "500\t2"), (500, "502\t4"), (2, "4")];
        let expected =
            [(4, true), (5, false)].map(|(id, is_child)| Descendant { pid: Pid::from_raw(id).unwrap(), is_child });
        assert_eq!(below(&status(all[2]), all.into_iter().map(status)), expected);
    }
}

//! Which parts of Balsa get mutants, and which tests look for them.

use crate::suites::Suite::{
    self, Batch, Journal, Library, Processes, Scenarios, Segments, Simulator, Transcripts, Unit,
};

pub struct Module {
    pub name: &'static str,
    /// How the paths of its files begin.
    paths: &'static [&'static str],
    /// How the names of its unit tests begin, which is with their crate's folder.
    pub unit_tests: &'static str,
    pub suites: &'static [Suite],
}

const OF_CLIENTS: &[Suite] = &[Unit, Library, Transcripts, Processes, Simulator];

const fn state(name: &'static str, paths: &'static [&'static str]) -> Module {
    Module { name, paths, unit_tests: "state::", suites: &[Unit, Simulator] }
}

/// What clients and operators meet.
const fn outer(name: &'static str, paths: &'static [&'static str], unit_tests: &'static str) -> Module {
    Module { name, paths, unit_tests, suites: &[Unit, Processes, Simulator] }
}

/// What says where a node listens and writes. No node starts with such a mutant.
const fn settings(name: &'static str, paths: &'static [&'static str], unit_tests: &'static str) -> Module {
    Module { name, paths, unit_tests, suites: &[Unit] }
}

/// A file belongs to the first that has it.
pub const MODULES: [Module; 38] = [
    state("state/access", &["src/state/access/"]),
    state("state/catalog", &["src/state/catalog/"]),
    state("state/consumers", &["src/state/consumers/"]),
    state("state/keys", &["src/state/keys/"]),
    state("state/partition", &["src/state/partition/"]),
    state("state/shared", &["src/state/"]),
    Module { name: "group/host", paths: &["src/group/host/"], unit_tests: "group::", suites: &[Unit, Simulator] },
    outer("group/driver", &["src/group/driver/", "src/group/jobs.rs", "src/group/repair.rs"], "group::"),
    Module {
        name: "group/replica",
        paths: &["src/group/"],
        unit_tests: "group::",
        suites: &[Unit, Scenarios, Simulator],
    },
    Module {
        name: "consumers",
        paths: &["src/server/service/consumers/"],
        unit_tests: "server::service::consumers::",
        suites: &[Unit, Simulator],
    },
    Module {
        name: "tasks",
        paths: &["src/node/tasks/moves.rs", "src/node/tasks/reconciler.rs"],
        unit_tests: "node::tasks::",
        suites: &[Unit, Simulator],
    },
    Module {
        name: "segments",
        paths: &["src/storage/segments/"],
        unit_tests: "storage::",
        suites: &[Unit, Segments, Simulator],
    },
    Module {
        name: "journal",
        paths: &["src/storage/journal/"],
        unit_tests: "storage::",
        suites: &[Unit, Journal, Simulator],
    },
    Module { name: "storage/other", paths: &["src/storage/"], unit_tests: "storage::", suites: &[Unit, Processes] },
    Module { name: "batch", paths: &["src/batch/"], unit_tests: "batch::", suites: &[Unit, Batch, Processes] },
    Module { name: "s3", paths: &["src/s3/"], unit_tests: "s3::", suites: &[Unit] },
    Module { name: "import", paths: &["src/import/"], unit_tests: "import::", suites: &[Unit, Simulator] },
    Module { name: "mirror", paths: &["src/mirror/"], unit_tests: "mirror::", suites: &[Unit] },
    Module { name: "oidc", paths: &["src/oidc/"], unit_tests: "oidc::", suites: &[Unit] },
    outer("etcd", &["src/etcd/"], "etcd::"),
    outer("kafka", &["src/kafka/"], "kafka::"),
    // The tests of the protocols also cover what is below them.
    outer("server/service", &["src/server/service/"], ""),
    outer("archive", &["src/archive/"], ""),
    outer("budget", &["src/budget/"], ""),
    outer("monitoring", &["src/monitoring/"], ""),
    outer(
        "server/other",
        &["src/server/", "src/registry/", "src/grpc/", "src/admin/", "src/http/", "src/listener/", "src/loops/"],
        "",
    ),
    settings("node/config", &["src/node/config"], "node::config::"),
    outer("node", &["src/node/"], "node::"),
    outer("backup", &["src/backup/"], "backup::"),
    outer("machine", &["src/client/machine/"], "client::machine::"),
    outer("peers", &["src/peers/"], "peers::"),
    Module { name: "client", paths: &["src/client/"], unit_tests: "client::", suites: OF_CLIENTS },
    Module {
        name: "common",
        paths: &["src/common/", "src/access/", "src/net/", "src/notation/"],
        unit_tests: "",
        suites: OF_CLIENTS,
    },
    settings("cli/start", &["src/cli/start.rs", "src/cli/up.rs", "src/cli/local/"], "cli::"),
    Module { name: "terminal", paths: &["src/terminal/"], unit_tests: "terminal::", suites: &[Unit, Transcripts] },
    Module { name: "records", paths: &["src/records/"], unit_tests: "records::", suites: &[Unit, Transcripts] },
    Module { name: "bench", paths: &["src/bench/"], unit_tests: "bench::", suites: &[Unit, Transcripts] },
    Module { name: "cli", paths: &["src/cli/"], unit_tests: "cli::", suites: &[Unit, Transcripts] },
];

/// Tests, what serves only tests, and what ends processes or removes folders that a user names.
const APART: [&str; 15] = [
    "/tests.rs",
    "/tests/",
    "/golden.rs",
    "/histories.rs",
    "/rehearsal.rs",
    "/simulated.rs",
    "/stub",
    "src/cli/bench/failover.rs",
    "src/cli/child/",
    "src/cli/local/nodes.rs",
    "src/cli/new_cluster.rs",
    "src/common/probe.rs",
    "src/storage/disk/file_system.rs",
    "src/storage/disk/real.rs",
    "src/storage/disk/sim",
];

pub fn module_of(file: &str) -> Option<&'static Module> {
    let is_code = file.ends_with(".rs") && !APART.iter().any(|part| file.contains(part));
    MODULES.iter().find(|module| is_code && module.paths.iter().any(|path| file.starts_with(path)))
}

/// A path that has moved would lose its mutants without a word.
pub fn missing_path(files: &[String]) -> Option<&'static str> {
    let mut paths = MODULES.iter().flat_map(|module| module.paths).copied();
    paths.find(|path| !files.iter().any(|file| file.starts_with(path)))
}

//! Checks the manifests: the order of the crates, and the lists that must name each crate.

use super::root;
use std::collections::BTreeSet;
use std::fs;
use toml::{Table, Value};

/// The crates below `src/` and in `simulation/`, from the top. Each may depend only on those in later rows.
const LAYERS: &[&[&str]] = &[
    &["cli"],
    &["backup"],
    &["mirror"],
    &["bench", "records"],
    &["import", "node", "simulation", "terminal"],
    &["listener"],
    &["admin"],
    &["grpc", "etcd", "kafka", "http"],
    &["registry"],
    &["server"],
    &["archive", "budget", "loops", "monitoring"],
    &["state"],
    &["group", "s3"],
    &["storage", "client", "peers"],
    &["batch", "schema", "oidc"],
    &["access", "net", "notation"],
    &["common"],
    &["wire"],
];

fn manifest(dir: &str) -> Table {
    fs::read_to_string(root().join(dir).join("Cargo.toml")).expect("a manifest").parse().expect("TOML")
}

fn crates() -> Vec<String> {
    let entries = fs::read_dir(root().join("src")).expect("a directory").map(|entry| entry.expect("an entry"));
    entries.filter(|entry| entry.path().is_dir()).map(|entry| entry.file_name().display().to_string()).collect()
}

/// The names in one kind of dependency table, for all targets.
fn dependencies(manifest: &Table, kind: &str) -> BTreeSet<String> {
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
    let tables = targets.filter_map(|target| target.get(kind)).chain(manifest.get(kind));
    tables.filter_map(Value::as_table).flat_map(Table::keys).cloned().collect()
}

/// The compiler enforces the manifests, and this test enforces their order. So no protocol imports another one.
#[test]
fn crates_depend_only_on_lower_layers() {
    let layer_of = |name: &str| {
        let layer = LAYERS.iter().position(|layer| layer.contains(&name));
        layer.unwrap_or_else(|| panic!("crate {name} is in no layer"))
    };
    for name in crates() {
        let own = layer_of(&name);
        let dependencies = dependencies(&manifest(&format!("src/{name}")), "dependencies");
        for other in dependencies.iter().filter_map(|other| other.strip_prefix("balsa-")) {
            assert!(layer_of(other) > own, "{name} depends on {other}, which is not below it");
        }
    }
}

/// They inherit the exceptions of `dev`.
#[test]
fn packages_are_optimised_throughout() {
    let profiles = &manifest("")["profile"];
    let inherited = &profiles[profiles["dist"]["inherits"].as_str().expect("a profile")];
    for (name, package) in inherited["package"].as_table().expect("exceptions") {
        assert_eq!(package["opt-level"], profiles["dist"]["opt-level"], "the level of {name}");
    }
}

#[test]
fn the_tests_of_all_crates_share_one_build_of_the_dependencies() {
    let shared = dependencies(&manifest("tests/dependencies"), "dependencies");
    let declared = dependencies(manifest("")["workspace"].as_table().expect("a workspace"), "dependencies");
    let missing =
        Vec::from_iter(declared.difference(&shared).filter(|name| !name.starts_with("balsa-") && *name != "madsim"));
    assert!(missing.is_empty(), "tests/dependencies lacks {missing:?}");
    for name in crates().iter().filter(|name| !["loops", "wire"].contains(&name.as_str())) {
        let dependencies = dependencies(&manifest(&format!("src/{name}")), "dev-dependencies");
        assert!(dependencies.contains("balsa-test-dependencies"), "the tests of {name} must depend on it");
    }
}

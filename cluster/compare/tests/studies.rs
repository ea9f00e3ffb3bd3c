//! The studies that need only Balsa, at their tiny size. `BALSA` names the binary; the default is the debug build.

use serde_json::Value;
use std::path::Path;
use std::process::Command;

fn run(study: &str) -> Vec<Value> {
    let debug_build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/debug/balsa");
    let balsa = std::env::var_os("BALSA").unwrap_or(debug_build.into());
    let mut command = Command::new(env!("CARGO_BIN_EXE_balsa-compare"));
    command.args(["--study", study, "--quick", "-o", "json", "--dir", env!("CARGO_TARGET_TMPDIR")]);
    // No optional program is found, so that every machine runs the same steps.
    let output = command.arg("--balsa").arg(balsa).env("PATH", "").output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    let outcome: Value = serde_json::from_str(&printed).expect("it prints JSON");
    let figures = outcome["figures"].as_array().expect("it has figures").clone();
    assert!(figures.iter().all(|figure| figure["median"].is_number()), "{figures:#?}");
    figures
}

fn assert_measured(figures: &[Value], name: &str, column: &str) {
    let figure = figures.iter().find(|figure| figure["name"] == name && figure["column"] == column);
    assert!(figure.is_some_and(|figure| figure["median"].as_f64() > Some(0.0)), "{name}, {column}: {figures:#?}");
}

#[test]
#[ignore = "needs Balsa's binary"]
fn compaction_selects_its_three_studies() {
    let figures = run("compaction");
    assert_measured(&figures, "peak memory in a pass over 0.02 GB, MB", "Balsa");
    assert_measured(&figures, "reads after the pass, MB/s", "Balsa");
    assert!(figures.iter().any(|figure| figure["study"] == "compaction-steady"), "{figures:#?}");
}

#[test]
#[ignore = "needs Balsa's binary"]
fn large_records_and_small_ones_are_appended_together() {
    let figures = run("large-records");
    assert_measured(&figures, "large records, MB/s", "many");
    assert_measured(&figures, "p99 of small appends, ms", "many");
}

#[test]
#[ignore = "needs Balsa's binary"]
fn schemas_are_found_after_every_restart() {
    assert_measured(&run("schemas"), "first lookup after a restart, ms", "node 3");
}

#[test]
#[ignore = "needs Balsa's binary"]
fn threads_are_compared_without_perf() {
    let figures = run("threads");
    assert_measured(&figures, "records/s", "1 thread");
    assert_measured(&figures, "records/s", "8 threads");
}

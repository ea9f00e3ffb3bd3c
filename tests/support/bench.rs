//! Runs `balsa bench append`, and reads its figures.

use super::{expect, json_lines, Cluster};
use serde_json::Value;

pub fn number(measured: &Value, key: &str) -> f64 {
    measured[key].as_f64().unwrap_or_else(|| panic!("{key} is no number in {measured}"))
}

pub fn bench(cluster: &Cluster, options: &[&str]) -> Value {
    let output = cluster.balsa(&[&["bench", "append", "--warmup", "200ms", "-o", "json"], options].concat());
    expect(&output, 0, &[]);
    json_lines(&output).remove(0)
}

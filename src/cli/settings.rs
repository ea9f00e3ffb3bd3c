//! Parses and prints the settings of topics and groups, under Kafka's names.

use super::exit::Failure;
use balsa_common::wire::{Setting, Settings};
use serde_json::{json, Value};

/// Parses `KEY=VALUE`. `kafka-configs` puts a list in brackets.
pub(super) fn assignment(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or("expected KEY=VALUE, as in retention.ms=60000")?;
    if value.contains('=') {
        return Err("repeat --config for each setting".to_owned());
    }
    let value = value.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(value);
    Ok(Setting { name: name.trim().to_owned(), value: Some(value.to_owned()) })
}

/// For commands that also have Balsa's options for retention or compaction. Those derive `cleanup.policy`, so a mix
/// could suspend the retention that it sets.
pub(super) fn refuse_cleanup(settings: &[Setting]) -> Result<(), Failure> {
    match settings.iter().find(|setting| setting.name == "cleanup.policy" || setting.name.starts_with("retention.")) {
        Some(Setting { name, .. }) => Err(Failure::usage(format!(
            "{name} cannot be combined with the options for retention and compaction; use only those, or only --config"
        ))),
        None => Ok(()),
    }
}

/// Adds the key `config`, unless the server is too old to report settings.
pub(super) fn add_to(json: &mut Value, settings: Option<&Settings>) {
    if let Some(Settings { values, is_hidden }) = settings {
        let values = values.iter().map(|setting| (setting.name.clone(), json!(setting.value)));
        json["config"] = if *is_hidden { Value::Null } else { Value::Object(values.collect()) };
    }
}

/// The paragraph that follows a table; empty if nothing is set.
pub(super) fn text(settings: Option<&Settings>) -> String {
    match settings {
        Some(settings) if settings.is_hidden => "\n\nconfig: hidden without the permission describe-configs".to_owned(),
        Some(Settings { values, .. }) if !values.is_empty() => {
            let lines = Vec::from_iter(values.iter().map(|setting| format!("  {}={}", setting.name, setting.value())));
            format!("\n\nconfig:\n{}", lines.join("\n"))
        }
        _ => String::new(),
    }
}

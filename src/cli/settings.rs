//! Parses and prints the settings of topics and groups, under Kafka's names.

use balsa_common::limits::BATCH_BYTES_MAX;
use balsa_notation::units::plain_setting;
use balsa_state::catalog::{why_ignored, BATCH_LIMIT_NOTE};
use balsa_terminal::exit::Failure;
use serde_json::{json, Value};
use std::collections::BTreeMap;

/// A name and a value; `None` restores the default.
pub(super) type Setting = (String, Option<String>);

/// Parses `KEY=VALUE`. `kafka-configs` puts a list in brackets.
pub(super) fn assignment(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or("expected KEY=VALUE, as in retention.ms=60000")?;
    if value.contains('=') {
        return Err("repeat --config for each setting".to_owned());
    }
    let value = value.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(value);
    Ok((name.trim().to_owned(), Some(value.to_owned())))
}

/// For commands that also have Balsa's options for retention or compaction. Those derive `cleanup.policy`, so a mix
/// could suspend the retention that it sets.
pub(super) fn refuse_cleanup(settings: &[Setting]) -> Result<(), Failure> {
    match settings.iter().find(|(name, _)| name == "cleanup.policy" || name.starts_with("retention.")) {
        Some((name, _)) => Err(Failure::usage(format!(
            "{name} cannot be combined with the options for retention and compaction; use only those, or only --config"
        ))),
        None => Ok(()),
    }
}

/// Says which of the settings that were just set have no effect.
pub(super) fn note_ignored(settings: &[Setting]) {
    for (name, _) in settings.iter().filter(|(_, value)| value.is_some()) {
        if let Some(why) = why_ignored(name) {
            eprintln!("{name} is stored, but has no effect: {why}");
        }
    }
}

/// Says if the limit on batches that was just set, by the option or as a setting, has been lowered.
pub(super) fn note_batch_limit(option: Option<u32>, settings: &[Setting]) {
    let named = settings.iter().filter(|(name, _)| name == "max.message.bytes");
    let named =
        named.filter_map(|(name, value)| plain_setting(name, value.as_deref()?).ok()?.trim().parse::<u32>().ok());
    if let Some(bytes) = named.chain(option).find(|bytes| *bytes as usize > BATCH_BYTES_MAX) {
        eprintln!("the topic asks for batches of up to {bytes} bytes, but {BATCH_LIMIT_NOTE}");
    }
}

/// Adds the key `config`, which is null if the settings are hidden, and `ignored_config` if some have no effect.
pub(super) fn add_to(json: &mut Value, settings: Option<&BTreeMap<String, String>>) {
    json["config"] = json!(settings);
    let ignored =
        Vec::from_iter(settings.into_iter().flat_map(BTreeMap::keys).filter(|name| why_ignored(name).is_some()));
    if !ignored.is_empty() {
        json["ignored_config"] = json!(ignored);
    }
}

/// The paragraph that follows a table; empty if nothing is set.
pub(super) fn text(settings: Option<&BTreeMap<String, String>>) -> String {
    match settings {
        None => "\n\nconfig: hidden without the permission describe-configs".to_owned(),
        Some(settings) if settings.is_empty() => String::new(),
        Some(settings) => {
            let lines = Vec::from_iter(settings.iter().map(|(name, value)| match why_ignored(name) {
                Some(why) => format!("  {name}={value}  (no effect: {why})"),
                None => format!("  {name}={value}"),
            }));
            format!("\n\nconfig:\n{}", lines.join("\n"))
        }
    }
}

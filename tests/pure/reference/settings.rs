//! The page of settings. Meanings come from the comments at the definitions, and defaults from the running code.

use super::assert_current;
use super::commands::{definition, help, own_arguments};
use super::markdown::{commented_lines, prose, read, sentences, table, Commented};
use balsa::common::limits::BATCH_BYTES_DEFAULT;
use balsa::node::config::NodeConfig;
use balsa::state::catalog::{why_ignored, KeptSettings, TopicDefaults, TopicSettingType, TopicSettings};
use balsa::state::catalog::{OWN_SETTINGS, TOPIC_SETTINGS};
use std::path::Path;

const PAGE: &str = "docs/reference/settings.md";
const HEADINGS: [&str; 3] = ["setting", "default", "meaning"];

/// The lines of the struct or array whose first line contains `opening`.
fn members<'a>(source: &'a str, opening: &str) -> Vec<Commented<'a>> {
    let body = commented_lines(source).into_iter().skip_while(|line| !line.code.contains(opening)).skip(1);
    let members = Vec::from_iter(body.take_while(|line| !["}", "];"].contains(&line.code)));
    assert!(!members.is_empty(), "the source has no {opening:?}");
    members
}

/// The value that a node has for a key that its file omits.
fn node_default(key: &str, config: &NodeConfig) -> String {
    let tls = config.tls.clone().unwrap_or_default();
    match key {
        "allow_volatile_data_dir" => config.allow_volatile_data_dir.to_string(),
        "create_topics" => config.topic_defaults.creates_topics().to_string(),
        "election_ticks" => config.election_ticks.to_string(),
        "insecure_beyond_loopback" => config.insecure_beyond_loopback.to_string(),
        "log_format" => format!("{:?}", config.log_format).to_lowercase(),
        "log_level" => config.log_level.as_str().to_lowercase(),
        "one_address" => config.one_address.to_string(),
        "read_only_page" => config.read_only_page.to_string(),
        "reserve_bytes" => config.reserve_bytes.to_string(),
        "segment_bytes" => config.segment_bytes.to_string(),
        "tick_ms" => config.tick_ms.to_string(),
        "tls" => format!("{:?}", tls.clients).to_lowercase(),
        "tls_nodes" => format!("{:?}", tls.nodes).to_lowercase(),
        "topic_partitions" => config.topic_defaults.partitions().to_string(),
        _ => panic!("add the default of {key} here, or end its comment with \"Required.\" or \"Default: ...\""),
    }
}

/// One row for each field of a struct. A field that is a section is followed by the section's keys.
fn node_rows(source: &str, name: &str, prefix: &str, config: &NodeConfig) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for Commented { code, comment } in members(source, &format!("struct {name} {{")) {
        let (field, kind) = code.split_once(": ").expect("a field stands on one line");
        let key = format!("{prefix}{}", field.trim_start_matches("pub "));
        let (meaning, default) = match (comment.strip_suffix(" Required."), comment.rsplit_once(" Default: ")) {
            (Some(meaning), _) => (meaning, "required".to_owned()),
            (_, Some((meaning, default))) => (meaning, prose(default.trim_end_matches('.'))),
            _ => (comment.as_str(), format!("`{}`", node_default(&key, config))),
        };
        assert!(!meaning.is_empty(), "{key} needs a comment for the manual");
        let section = kind.split(|letter: char| !letter.is_alphanumeric()).find(|word| word.starts_with("Raw"));
        let key = if section.is_some() && kind.starts_with("BTreeMap<") { format!("{key}.NAME") } else { key };
        let written = match section {
            Some(_) if kind.starts_with("Vec<") => format!("`[[{key}]]`"),
            Some(_) => format!("`[{key}]`"),
            None => format!("`{key}`"),
        };
        rows.push([written, default, sentences(meaning)]);
        if let Some(section) = section {
            rows.extend(node_rows(source, section, &format!("{key}."), config));
        }
    }
    rows
}

#[test]
fn the_page_has_every_node_setting() {
    let minimal =
        "data_dir = 'data'\njoin = ['127.0.0.1:3']\nlisten = {client = '127.0.0.1:1', peer = '127.0.0.1:2'}\n";
    let config = NodeConfig::from_toml(minimal, Path::new("node.toml")).expect("a valid configuration");
    let rows = node_rows(&read("src/node/config/raw.rs"), "Raw", "", &config);
    assert_current(PAGE, "node", &table(HEADINGS, rows));
}

#[test]
fn the_page_has_the_cluster_settings() {
    let root = definition();
    let topic = root.find_subcommand("topic").expect("balsa topic");
    let command = topic.find_subcommand("defaults").expect("balsa topic defaults");
    let rows = own_arguments(command, Some(topic)).into_iter().map(|option| {
        let default = match option.get_long() {
            Some("create-topics") => format!("`{}`", TopicDefaults::default().creates_topics()),
            Some("topic-partitions") => format!("`{}`", TopicDefaults::default().partitions()),
            Some("retention" | "leader-zones") => "none".to_owned(),
            _ => panic!("add the default of {option} here"),
        };
        [format!("`{option}`"), default, help(option)]
    });
    assert_current(PAGE, "cluster", &table(HEADINGS, rows));
}

fn topic_default(name: &str, kind: TopicSettingType) -> String {
    let (value, _) = kind.value(name, TopicSettings::default(), BATCH_BYTES_DEFAULT as u32, &KeptSettings::new());
    match value.as_str() {
        "" => "empty".to_owned(),
        _ if value.parse::<i64>() == Ok(i64::MAX) => "no limit".to_owned(),
        _ => format!("`{value}`"),
    }
}

/// The rows of the settings that have an effect. `array` names the constant in `file` whose value is `settings`.
fn topic_rows(file: &str, array: &str, settings: &[(&str, TopicSettingType)]) -> Vec<[String; 3]> {
    let source = read(file);
    let lines = members(&source, &format!("const {array}:"));
    assert_eq!(lines.len(), settings.len(), "each element of {array} stands on one line");
    let effective = settings.iter().zip(lines).filter(|((name, _), _)| why_ignored(name).is_none());
    let rows = effective.map(|((name, kind), line)| {
        assert!(!line.comment.is_empty(), "{name} needs a comment for the manual in {file}");
        [format!("`{name}`"), topic_default(name, *kind), sentences(&line.comment)]
    });
    rows.collect()
}

#[test]
fn the_page_has_every_topic_setting() {
    let mut rows = topic_rows("src/state/catalog/topic_settings.rs", "TOPIC_SETTINGS", &TOPIC_SETTINGS);
    rows.extend(topic_rows("src/state/catalog/topic_rules.rs", "OWN_SETTINGS", &OWN_SETTINGS));
    rows.sort();
    assert_current(PAGE, "topic", &table(HEADINGS, rows));

    let ignored = TOPIC_SETTINGS
        .into_iter()
        .filter_map(|(name, kind)| Some([format!("`{name}`"), topic_default(name, kind), prose(why_ignored(name)?)]));
    assert_current(PAGE, "ignored", &table(["setting", "default", "in Balsa"], ignored));
}

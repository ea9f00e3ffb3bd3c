//! Parses the command line, with aliases and tips for users of etcdctl and Kafka's tools.
//!
//! Invariant: these tables apply only after clap has rejected a command line, so they never change a valid one.
//! Aliases that merely rename a command or option are declared there.

use super::command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::ArgMatches;
use std::ffi::OsString;

/// Phrases that run another command.
const ALIASES: &[(&str, &str)] =
    &[("version", "--version"), ("cluster info|cluster status", "status"), ("acl list|rights list", "rights")];

/// Other tools' commands, the closest Balsa command, and a remark. The first match wins.
const COMMAND_TIPS: &[(&str, &str, &str)] = &[
    ("put|set|kv set", "kv put KEY VALUE", ""),
    ("get", "kv get KEY", ""),
    ("del|kv del", "kv delete KEY", ""),
    ("watch", "kv watch KEY", ""),
    ("txn", "kv txn", ""),
    ("lease|kv lease", "lock NAME -- COMMAND", " to hold a lease while a command runs; `etcdctl lease` also works"),
    ("member add", "start --join HOST:PORT", " on the new machine"),
    ("member remove", "node remove ID", ""),
    ("member|members|broker|brokers", "node list", ""),
    ("snapshot restore", "restore DIR --dir NEW", ""),
    ("snapshot status", "backup list DIR", ""),
    ("snapshot", "backup DIR", ""),
    ("endpoint health|cluster health|health|alarm", "status --check", ""),
    ("endpoint hashkv", "verify", ""),
    ("endpoint|cluster", "status", ""),
    ("move-leader", "partition transfer-leader TOPIC --to ID", ""),
    ("check perf", "bench append", ""),
    ("auth enable", "rights on", ""),
    ("auth disable", "rights off", ""),
    ("auth|acls", "rights", ""),
    ("user passwd", "user password NAME --password-file FILE", ""),
    ("user grant-role", "role assign ROLE USER", ""),
    ("user revoke-role", "role unassign ROLE USER", ""),
    ("role grant-permission", "grant role:ROLE read,write keys KEY", ""),
    ("role revoke-permission", "revoke role:ROLE read,write keys KEY", ""),
    ("acl create|acl add", "grant USER read topic TOPIC", ""),
    ("acl delete|acl remove", "revoke USER read topic TOPIC", ""),
    ("topic produce", "append TOPIC", ""),
    ("topic consume|tail", "read TOPIC --follow", ""),
    ("topic add-partitions|topic alter-config", "topic alter TOPIC", ""),
    ("delete-records|topic trim-prefix", "topic trim TOPIC --before OFFSET", ""),
    ("consumer-groups", "consumers list", ""),
    ("registry schema create|schema create|schema add", "schema register SUBJECT FILE", ""),
    ("registry|subjects", "schema list", ""),
    ("group seek", "consumers reset GROUP TOPIC --to OFFSET", ""),
];

/// Other tools' options.
const OPTION_TIPS: &[(&str, &str)] = &[
    ("--topic|-t", "the topic is a positional argument, as in `balsa read TOPIC`"),
    ("--create|--list|--describe|--alter|--delete", "actions are subcommands, as in `balsa topic list`"),
    ("--reset-offsets", "use `balsa consumers reset GROUP TOPIC --to OFFSET`"),
    ("--brokers|--broker-list|--zookeeper|-b", "use --servers"),
    ("--write-out", "use -o json"),
    ("--cacert", "use --tls-ca"),
    ("--cert", "use --tls-certificate and --tls-key"),
    ("--command-config", "use --credentials"),
];

/// Parses a command line that starts with the program's name.
pub(super) fn parse(mut arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let mut error = match command().try_get_matches_from(&arguments) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument) => error,
        parsed => return parsed,
    };
    let words = word_positions(&arguments);
    let matched_words = |phrases: &str| {
        let is_typed = |(nth, word): (usize, &str)| words.get(nth).is_some_and(|at| arguments[*at] == word);
        let phrase = phrases.split('|').find(|phrase| phrase.split(' ').enumerate().all(is_typed))?;
        Some(phrase.split(' ').count())
    };
    if let Some((count, target)) = ALIASES.iter().find_map(|(typed, target)| Some((matched_words(typed)?, target))) {
        arguments[words[0]] = target.into();
        for at in words[1..count].iter().rev() {
            arguments.remove(*at);
        }
        return command().try_get_matches_from(arguments);
    }
    let for_command = COMMAND_TIPS.iter().find(|(typed, ..)| matched_words(typed).is_some());
    let for_command = for_command.map(|(_, command, remark)| format!("use `balsa {command}`{remark}"));
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let for_option = OPTION_TIPS.iter().find(|(options, _)| options.split('|').any(|option| option == unknown));
    let tips = for_option.map(|(_, tip)| tip.to_string()).into_iter().chain(for_command);
    let tips = Vec::from_iter(tips.map(Into::into));
    if !tips.is_empty() {
        // clap guesses by spelling, which misleads here.
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    Err(error)
}

/// The positions of the arguments that are neither options nor their values. Every global option takes a value.
fn word_positions(arguments: &[OsString]) -> Vec<usize> {
    let (mut positions, mut rest) = (Vec::new(), arguments.iter().enumerate().skip(1));
    while let Some((at, argument)) = rest.next() {
        let text = argument.to_string_lossy();
        if text == "-" || !text.starts_with('-') {
            positions.push(at);
        } else if text.len() == 2 || (text.starts_with("--") && !text.contains('=')) {
            rest.next();
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{meaning, parse};

    #[test]
    fn an_alias_means_the_same_as_the_original() {
        for (alias, original) in [
            ("produce t v", "append t v"),
            ("consume t --group g --offset 5 --max-messages 2", "read t --as g --from 5 --count 2"),
            ("group describe g", "consumers describe g"),
            ("acl on", "rights on"),
            ("acl list", "rights"),
            ("cluster info --check", "status --check"),
            ("--user cluster -ojson cluster --timeout=1s info", "--user cluster -o json --timeout 1s status"),
            ("--endpoints=a:1 status", "status --servers a:1"),
            ("status --bootstrap-server a:1, b:2", "status --servers a:1,b:2"),
            ("topic create t -p 4 -r 3", "topic create t --partitions 4 --replication 3"),
            ("topic alter t -p 4 --replication-factor 3", "topic alter t --partitions 4 --replication 3"),
            ("topic alter t --retention -1", "topic alter t --retention none"),
            ("topic alter t --retention-bytes -1", "topic alter t --retention-bytes none"),
        ] {
            assert_eq!(meaning(alias), meaning(original));
        }
        assert_eq!(parse("version").unwrap_err().kind(), ErrorKind::DisplayVersion);
    }

    #[test]
    fn data_that_looks_like_an_alias_is_unchanged() {
        assert!(meaning("append cluster info").contains(r#"topic: "cluster", record: Some("info")"#));
        assert!(meaning("lock l -- etcdctl --endpoints a:1, b:2").contains(r#""a:1,", "b:2""#));
    }

    #[test]
    fn every_tip_is_shown_and_names_a_valid_command() {
        for (phrases, command, _) in COMMAND_TIPS {
            meaning(&command.replace("ID", "1"));
            for phrase in phrases.split('|') {
                let error = parse(&format!("--endpoints a:1 {phrase} x")).unwrap_err().to_string();
                assert!(error.contains(&format!("tip: use `balsa {command}`")), "{phrase}: {error}");
                assert_eq!(error.matches("tip:").count(), 1, "{error}");
            }
        }
        for (options, tip) in OPTION_TIPS {
            for option in options.split('|') {
                assert!(parse(&format!("consume {option} x")).unwrap_err().to_string().contains(tip), "{option}");
            }
        }
    }
}

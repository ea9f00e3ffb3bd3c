//! Parses the command line, with aliases and tips for users of etcdctl, rpk, kcat and Kafka's tools.
//!
//! Invariant: these tables apply only after clap has rejected a command line, so they never change a valid one.
//! Aliases that merely rename a command or option are declared there.

use super::command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::ArgMatches;
use std::ffi::OsString;

/// Phrases that run another command.
const ALIASES: &[(&str, &str)] = &[
    ("version", "--version"),
    ("cluster info|cluster status", "status"),
    ("rights list", "rights"),
    ("lock list|lock ls|elect list", "locks"),
    ("topics", "topic"),
    ("groups|consumer-groups", "consumers"),
];

/// Other tools' commands, the closest Balsa command, and a remark. The first match wins. An option in a phrase may
/// be anywhere on the line.
const COMMAND_TIPS: &[(&str, &str, &str)] = &[
    ("put|set|kv set", "kv put KEY VALUE", ""),
    ("get", "kv get KEY", ""),
    ("del", "kv delete KEY", ""),
    ("watch", "kv watch KEY", ""),
    ("txn", "kv txn", ""),
    ("kv get --keys-only", "kv list PREFIX", ""),
    ("kv get --print-value-only", "kv get KEY", ", which prints only the value"),
    ("lease|kv lease", "kv put KEY VALUE --lease 60s", " for a key that expires; `etcdctl lease` also works"),
    ("elect -l|elect --listen", "elect NAME --leader --follow", ""),
    ("defrag|compaction", "kv quota", " to see the space in use, which is reclaimed automatically"),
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
    ("rights create|rights add|acls --add|security acl create", "grant USER read topic TOPIC", ""),
    ("rights delete|rights remove|acls --remove|security acl delete", "revoke USER read topic TOPIC", ""),
    ("user create|security user create", "user add NAME --password-file FILE", ""),
    ("auth|acls|security", "rights", ""),
    ("user passwd", "user password NAME --password-file FILE", ""),
    ("user grant-role", "role assign ROLE USER", ""),
    ("user revoke-role", "role unassign ROLE USER", ""),
    ("role grant-permission", "grant role:ROLE read,write keys KEY", ""),
    ("role revoke-permission", "revoke role:ROLE read,write keys KEY", ""),
    ("topic produce|console-producer", "append TOPIC", ""),
    ("topic consume|console-consumer|tail", "read TOPIC --follow", ""),
    ("append --property|append -K", "append TOPIC --key-separator :", " to split lines into key and value"),
    ("read --property|read -K", "read TOPIC --print-key", ", or --verbose to see offsets and times too"),
    ("read --formatter|read --format", "read TOPIC --verbose", " or -o json to see keys"),
    ("read --timeout-ms|read -e", "read TOPIC", ", which exits at the end unless you add --follow"),
    ("read --isolation-level|read --read-committed", "read TOPIC", ", which returns only committed records"),
    ("read --num|read -c", "read TOPIC --count 10", ""),
    ("topic --under-replicated-partitions|topic --unavailable-partitions", "status", ""),
    ("topic --create", "topic create TOPIC --partitions 3", ""),
    ("topic --list", "topic list", ""),
    ("topic --describe|get-offsets", "topic describe TOPIC", ""),
    ("topic add-partitions|topic --alter", "topic alter TOPIC --partitions 6", ", with the new total"),
    ("topic alter-config|configs --alter", "topic alter TOPIC --config KEY=VALUE", ""),
    ("topic --delete", "topic delete TOPIC", ""),
    ("configs --describe|configs", "topic describe TOPIC", " or `balsa consumers describe GROUP`"),
    (
        "topic describe -a|topic describe -c|topic describe -p",
        "topic describe TOPIC",
        ", which shows partitions and settings",
    ),
    ("delete-records|topic trim-prefix", "topic trim TOPIC --before OFFSET", ""),
    ("consumers seek|consumers --reset-offsets", "consumers reset GROUP TOPIC --to OFFSET", ", first with --dry-run"),
    ("consumers --list", "consumers list", ""),
    ("consumers --describe", "consumers describe GROUP", ""),
    ("consumers --delete", "consumers delete GROUP", ""),
    ("registry schema create|schema create|schema add", "schema register SUBJECT FILE", ""),
    ("registry|subjects", "schema list", ""),
    ("stop|container stop", "down", ""),
    ("down -v|down --volumes", "down", ", and then remove the cluster's directory to delete its data"),
    ("container|redpanda start", "up", ""),
    ("reassign-partitions", "partition move TOPIC --partition 0 --to 1,2,3", ""),
    ("producer-perf-test", "bench append", ""),
    ("-L", "topic list", ", or `balsa status` for the nodes"),
    ("-P", "append TOPIC", ""),
    ("-G", "read TOPIC --as GROUP --follow", ""),
    ("-C", "read TOPIC --follow", ""),
];

/// Other tools' options.
const OPTION_TIPS: &[(&str, &str)] = &[
    ("--topic|-t", "the topic is a positional argument, as in `balsa read TOPIC`"),
    ("--create|--list|--describe|--alter|--delete", "actions are subcommands, as in `balsa topic list`"),
    ("--shift-by", "use --to OFFSET; `balsa consumers describe GROUP` shows the committed offsets"),
    ("--ttl", "use --lease, as in --lease 60s"),
    ("--reset-offsets", "use `balsa consumers reset GROUP TOPIC --to OFFSET`"),
    ("--brokers|--broker-list|--zookeeper|-b", "use --servers"),
    ("--to-earliest|--to-latest|--to-offset|--to-datetime", "use --to earliest, latest, an offset or a time"),
    ("--execute|--yes|-y", "commands take effect without confirmation; many have --dry-run"),
    ("-X", "use --servers for the brokers, and --credentials for TLS and the login"),
    ("--write-out|-w|-J", "use -o json"),
    (
        "--compression|--compression-codec|--compression-type|-z",
        "`balsa append` does not compress; omit the option, or use a Kafka client, whose batches are stored \
         compressed: `kcat -P -b HOST:PORT -t TOPIC -z zstd`",
    ),
    ("--cacert", "use --tls-ca"),
    ("--cert", "use --tls-certificate and --tls-key"),
    ("--command-config|--producer.config|--consumer.config", "use --credentials"),
];

/// In kcat and rpk, `-o` is the offset.
const OFFSET_TIP: &str = "-o is the output format; to choose the start, use --from earliest, --from OFFSET or --last N";

const LEADER_TIP: &str = "to print the current leader, use `balsa elect NAME --leader`";

/// Parses a command line that starts with the program's name.
pub(super) fn parse(mut arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let mut error = match command().try_get_matches_from(&arguments) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument) => error,
        Err(error) if matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::MissingRequiredArgument) => error,
        parsed => return parsed,
    };
    let words = word_positions(&arguments);
    let first = words.first().map(|at| command_name(&arguments[*at].to_string_lossy()));
    let is_typed = |(nth, word): (usize, &str)| match nth {
        _ if word.starts_with('-') => has_option(&arguments, word),
        0 => first.as_deref() == Some(word),
        _ => words.get(nth).is_some_and(|at| arguments[*at] == word),
    };
    let matched = |phrases: &'static str| phrases.split('|').find(|phrase| phrase.split(' ').enumerate().all(is_typed));
    if let Some((count, target)) =
        ALIASES.iter().find_map(|(typed, target)| Some((matched(typed)?.split(' ').count(), target)))
    {
        arguments[words[0]] = target.into();
        for at in words[1..count].iter().rev() {
            arguments.remove(*at);
        }
        return parse(arguments);
    }
    // The command and its options exist, so the tables have nothing better to offer.
    if error.kind() == ErrorKind::MissingRequiredArgument {
        if matched("elect").is_some() && !has_option(&arguments, "--leader") {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![LEADER_TIP.into()]));
        }
        return Err(error);
    }
    let for_command = COMMAND_TIPS.iter().find(|(typed, ..)| matched(typed).is_some());
    // A phrase with a command and an option is more specific than the tip for that option.
    let is_specific = for_command.is_some_and(|(typed, ..)| matched(typed).is_some_and(|phrase| phrase.contains(" -")));
    let for_command = for_command.map(|(_, command, remark)| format!("use `balsa {command}`{remark}"));
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let for_option = OPTION_TIPS.iter().find(|(options, _)| options.split('|').any(|option| option == unknown));
    let is_offset = matched("read").is_some() && unknown.starts_with("--output ");
    let for_option = for_option.filter(|_| !is_specific).map(|(_, tip)| *tip).or(is_offset.then_some(OFFSET_TIP));
    let tips = for_option.map(str::to_owned).into_iter().chain(for_command);
    let tips = Vec::from_iter(tips.map(Into::into));
    if !tips.is_empty() {
        // clap guesses by spelling, which misleads here.
        error.remove(ContextKind::SuggestedSubcommand);
        if error.remove(ContextKind::SuggestedArg).is_some() {
            error.remove(ContextKind::Usage); // it contains the guess
        }
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    } else if unknown.starts_with("--")
        && error.get(ContextKind::Suggested).is_some_and(|tip| tip.to_string().contains("as a value"))
    {
        // Following that tip would store the option as a record or value.
        error.remove(ContextKind::Suggested);
    }
    Err(error)
}

/// Resolves an alias, and shortens a name such as `kafka-topics.sh` to `topics`.
fn command_name(typed: &str) -> String {
    let name = command().find_subcommand(typed).map(|known| known.get_name().to_owned());
    name.unwrap_or_else(|| typed.trim_start_matches("kafka-").trim_end_matches(".sh").to_owned())
}

/// Whether the option is given, with or without an attached value.
fn has_option(arguments: &[OsString], option: &str) -> bool {
    let own = arguments.iter().take_while(|argument| *argument != "--");
    let mut rests = own.filter_map(|argument| argument.to_str()?.strip_prefix(option));
    rests.any(|rest| rest.is_empty() || rest.starts_with('=') || !option.starts_with("--"))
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
    fn each_habitual_command_works_or_gets_a_tip() {
        let lines =
            include_str!("habits/commands.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        assert_eq!(lines.clone().count(), 73);
        for line in lines {
            if let Some((typed, original)) = line.split_once(" = ") {
                assert_eq!(meaning(typed), meaning(original));
                continue;
            }
            let (typed, tip) = line.split_once(" > ").expect(line);
            let error = parse(typed).expect_err(typed).to_string();
            assert!(error.lines().any(|line| line.contains("tip:") && line.contains(tip)), "{line}\n{error}");
        }
    }

    #[test]
    fn data_that_looks_like_an_alias_is_unchanged() {
        assert!(meaning("append cluster info").contains(r#"topic: "cluster", record: Some("info")"#));
        assert!(meaning("lock list -- ls").contains(r#"LockArgs { name: "list""#));
        assert!(meaning("elect list me").contains(r#"ElectArgs { name: "list""#));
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

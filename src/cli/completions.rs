//! `balsa completions`: shell completion for commands, flags and topic names.
//!
//! Commands and flags are built into the scripts. For topic names, a script runs `balsa` with the partial command line
//! in [`LINE_ENV`]. That run prints only names, and times out quickly if no server responds.

use super::Cli;
use balsa_client::ClientOptions;
use balsa_terminal::exit::{Failure, DONE};
use balsa_terminal::threads::Threads;
use balsa_terminal::{servers, Common};
use clap::{Arg, Args, Command, CommandFactory};
use clap_complete::Shell;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

/// Where the scripts leave the command line that is to be completed.
pub(super) const LINE_ENV: &str = "BALSA_COMPLETE_TOPICS";

/// Stands for the names of topics in what clap writes.
const TOPICS: &str = "BALSA_TOPICS";

const BASH: &str = r#"_balsa_topics() {
    [[ $cur == -* ]] || BALSA_COMPLETE_TOPICS=$COMP_LINE "${COMP_WORDS[0]/#\~/$HOME}" 2>/dev/null
}

"#;

const ZSH: &str = r#"_balsa_topics() {
    local -a topics
    topics=(${(f)"$(BALSA_COMPLETE_TOPICS=$BUFFER balsa 2>/dev/null)"})
    compadd -a topics
}

"#;

const FISH: &str = r#"
function __balsa_topics
    set -lx BALSA_COMPLETE_TOPICS (commandline -p | string join ' ')
    balsa 2>/dev/null
end
"#;

/// Print a shell's completion script
#[derive(Debug, Args)]
#[command(after_help = "\
The script also completes topic names, which it fetches from --servers or
BALSA_SERVERS.

Example:
  balsa completions bash > ~/.local/share/bash-completion/completions/balsa")]
pub(super) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

pub(super) fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut stdout = io::stdout();
    stdout.write_all(script(args.shell).as_bytes())?;
    Ok(stdout.flush()?)
}

fn script(shell: Shell) -> String {
    let clap_writes = |mut command: Command| {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "balsa", &mut script);
        String::from_utf8_lossy(&script).into_owned()
    };
    match shell {
        Shell::Bash => BASH.to_string() + &clap_writes(with_topics(Cli::command())).replace(TOPICS, "$(_balsa_topics)"),
        Shell::Zsh => {
            let script = clap_writes(with_topics(Cli::command())).replace(&format!("({TOPICS})"), "_balsa_topics");
            // It must begin with its #compdef line.
            script.replacen("_balsa() {", &format!("{ZSH}_balsa() {{"), 1)
        }
        Shell::Fish => {
            let topics = takers(&Cli::command(), "").into_iter().map(|condition| {
                format!(
                    "complete -c balsa -n \"__fish_balsa_using_subcommand {condition}\" -f -a \"(__balsa_topics)\"\n"
                )
            });
            clap_writes(Cli::command()) + FISH + &topics.collect::<String>()
        }
        _ => clap_writes(Cli::command()),
    }
}

/// Whether an argument of the command of this name is an existing topic.
fn is_topic(command: &str, argument: &Arg) -> bool {
    argument.is_positional() && argument.get_id() == "topic" && !["create", "rebuild"].contains(&command)
}

/// The command with a placeholder as the only value of such arguments.
fn with_topics(command: Command) -> Command {
    let name = command.get_name().to_string();
    let marked = |argument: Arg| if is_topic(&name, &argument) { argument.value_parser([TOPICS]) } else { argument };
    command.mut_args(marked).mut_subcommands(with_topics)
}

/// The commands that have such an argument, as conditions of fish.
fn takers(command: &Command, above: &str) -> Vec<String> {
    let below = command.get_subcommands().flat_map(|below| {
        let seen = if above.is_empty() { "" } else { "; and __fish_seen_subcommand_from " };
        let condition = format!("{above}{seen}{}", below.get_name_and_visible_aliases().join(" "));
        let takes_topic = below.get_arguments().any(|argument| is_topic(below.get_name(), argument));
        let itself = takes_topic.then(|| condition.clone());
        itself.into_iter().chain(takers(below, &condition)).collect::<Vec<String>>()
    });
    below.collect()
}

/// Prints the names of the topics, a line each, for the command line that a user is writing.
pub(super) fn print_topics(line: &str) -> ExitCode {
    let runtime = Threads::default().runtime();
    let names = runtime.ok().and_then(|runtime| runtime.block_on(names(line)).ok()).unwrap_or_default();
    // If this fails, the shell has stopped reading, and has what it wants.
    let _ = io::stdout().write_all(names.as_bytes());
    ExitCode::from(DONE)
}

async fn names(line: &str) -> Result<String, Failure> {
    let options = ClientOptions {
        timeout: Duration::from_millis(800),
        connect_timeout: Duration::from_millis(250),
        unreachable_timeout: Duration::from_millis(100),
        attempt_timeout: Duration::from_millis(250),
        ..ClientOptions::default()
    };
    let servers = servers_named(line).or_else(|| std::env::var(servers::ENV).ok());
    let common = Common { servers: servers.into_iter().collect(), ..Common::default() };
    let client = common.client_with(options)?;
    let topics = client.list_topics().await?;
    Ok(topics.into_iter().map(|topic| topic.name + "\n").collect())
}

/// The value of the last `--servers` of a command line.
fn servers_named(line: &str) -> Option<String> {
    let option = line.rsplit([' ', '\t', '=']).find(|word| servers::is_option(word))?;
    let (_, behind) = line.rsplit_once(option)?;
    let value = behind.strip_prefix('=').unwrap_or(behind.trim_start());
    let value = match value.chars().next()? {
        quote @ ('"' | '\'') => value[1..].split(quote).next()?,
        _ => value.split_whitespace().next()?,
    };
    Some(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_that_takes_a_topic_completes_its_name() {
        let takers = takers(&Cli::command(), "");
        let of_topic = ["describe", "alter", "compact", "trim", "purge", "fence", "fences", "delete"]
            .map(|verb| format!("topic; and __fish_seen_subcommand_from {verb}"));
        let of_partition =
            ["move", "transfer-leader"].map(|verb| format!("partition; and __fish_seen_subcommand_from {verb}"));
        let of_archive = ["status", "pause", "resume", "repair", "release"]
            .map(|verb| format!("archive; and __fish_seen_subcommand_from {verb}"));
        let of_consumers = ["consumers group; and __fish_seen_subcommand_from reset".to_owned()];
        let of_key =
            ["get", "history", "put", "delete"].map(|verb| format!("key; and __fish_seen_subcommand_from {verb}"));
        let others: [&[String]; 2] = [
            &[&["append produce", "read consume"].map(str::to_owned)[..], &of_key, &["work".to_owned()]].concat(),
            &["view", "machine; and __fish_seen_subcommand_from check", "leaders"].map(str::to_owned),
        ];
        assert_eq!(
            takers,
            [&of_topic[..], &of_partition, others[0], &of_consumers, others[1], &["verify".to_owned()], &of_archive]
                .concat()
        );
        assert_eq!(script(Shell::Bash).matches("$(_balsa_topics)").count(), takers.len());
        assert_eq!(script(Shell::Zsh).matches(":_balsa_topics'").count(), takers.len() + 3, "zsh repeats aliases");
        assert_eq!(script(Shell::Fish).matches("(__balsa_topics)").count(), takers.len());
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell] {
            assert!(!script(shell).contains(TOPICS), "{shell} would offer the placeholder");
        }
    }

    #[test]
    fn the_servers_of_the_line_are_asked() {
        assert_eq!(servers_named("balsa read acc"), None);
        assert_eq!(servers_named("balsa read --endpoints=a:1 acc").as_deref(), Some("a:1"));
        assert_eq!(servers_named("balsa read --servers a:1,b:2 acc").as_deref(), Some("a:1,b:2"));
        assert_eq!(servers_named("balsa read --servers='a:1, b:2' acc").as_deref(), Some("a:1, b:2"));
        assert_eq!(servers_named("balsa read --servers"), None);
        assert_eq!(servers_named("balsa --servers a:1 read --servers \"b:2\" acc").as_deref(), Some("b:2"));
    }
}

//! The layout of the help. `-h` is a summary that fits a screen; `--help` adds details, examples and global options.
//!
//! The examples come before the options. They remain clap's `after_help`, because manual pages omit `before_help`.

use balsa_terminal::exit;
use clap::builder::styling::Styles;
use clap::{Arg, Command};

const GROUPS: [(&str, &[&str]); 8] = [
    ("Topics and records", &["topic", "append", "read", "key", "work", "consumers", "transaction", "view"]),
    ("Keys and locks", &["kv", "lock", "elect", "locks"]),
    ("Local cluster", &["up", "down", "logs", "fault"]),
    ("Setup", &["init", "config", "start"]),
    ("Cluster", &["status", "node", "partition", "leaders", "clients", "quota", "archive"]),
    ("Backup and recovery", &["backup", "restore", "mirror", "recover", "receipt", "verify", "inspect"]),
    ("Security", &["certificate", "user", "role", "issuer", "grant", "revoke", "rights", "whoami"]),
    ("Tools", &["schema", "sim", "bench", "machine", "manual", "completions"]),
];

const GLOBAL_OPTIONS: &str = "Global options";
const SEE_LONG_HELP: &str = "See --help for details and global options (--servers, -o json, TLS, login).";
/// `{before-help}` serves as a last line that only `-h` has.
const SUBCOMMAND_TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}{after-help}\n\n{all-args}\n\n{before-help}";

/// Applies the layout to the root command and all subcommands.
///
/// clap cannot group subcommands, so a template replaces its list. Hiding them instead would also remove their manual
/// pages.
pub(super) fn lay_out(root: Command) -> Command {
    let styles = Styles::default();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let (mut short, mut long) = (format!("{header}Commands:{header:#}"), Vec::new());
    for (title, names) in GROUPS {
        short += &format!("\n  {title:21}{literal}{}{literal:#}", names.join(", "));
        let mut group = format!("{header}{title}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            group += &format!("\n  {literal}{:13}{literal:#}{about}", command.get_name());
            group.extend(command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
        }
        long.push(group);
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n\
         {{before-help}}Each command has its own -h and --help.{{after-help}}\n\n\
         {header}{GLOBAL_OPTIONS}:{header:#}\n{{options}}"
    );
    let root = root.help_template(template).before_help(short).before_long_help(long.join("\n\n"));
    let short = format!("{}\n\n{SEE_LONG_HELP}", first_example(exit::HELP));
    root.after_help(short).after_long_help(exit::HELP).mut_args(global).mut_subcommands(lay_out_subcommand)
}

/// Hides an option from `-h`. Manual pages then describe it only if it has a long help.
fn global(option: Arg) -> Arg {
    let help = option.get_long_help().or(option.get_help()).cloned().unwrap_or_default();
    option.help_heading(GLOBAL_OPTIONS).hide_short_help(true).long_help(help)
}

/// Moves a command's details and examples to `--help`. `-h` keeps the first example.
fn lay_out_subcommand(command: Command) -> Command {
    let details =
        command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string).unwrap_or_default();
    let command = command.help_template(SUBCOMMAND_TEMPLATE).before_help(SEE_LONG_HELP).before_long_help("");
    command.after_help(first_example(&details)).after_long_help(details).mut_subcommands(lay_out_subcommand)
}

fn first_example(details: &str) -> String {
    let example = details.lines().skip_while(|line| !line.starts_with("Example")).nth(1);
    example.map(|line| format!("Example:\n{line}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command;

    /// Every command, formatted for 80 columns.
    fn all_commands() -> Vec<Command> {
        let mut root = command();
        root.build();
        let (mut pending, mut all) = (vec![root], Vec::new());
        while let Some(command) = pending.pop() {
            pending.extend(command.get_subcommands().filter(|below| below.get_name() != "help").cloned());
            all.push(command.term_width(80));
        }
        all
    }

    #[test]
    fn every_short_help_fits_80_columns_and_40_rows_and_has_an_example() {
        let fits = |help: &str| help.lines().count() < 40 && help.lines().all(|line| line.chars().count() <= 80);
        let helps = all_commands().into_iter().map(|mut command| command.render_help().to_string());
        let bad = Vec::from_iter(helps.filter(|help| !fits(help) || !help.contains("Example:")));
        assert!(bad.is_empty(), "{}", bad.join("\n"));
    }

    #[test]
    fn global_options_have_their_own_heading() {
        let root = command();
        for mut command in all_commands() {
            let help = command.render_long_help().to_string();
            let (own, global) = help.split_once("\nGlobal options:\n").expect(&help);
            for option in root.get_arguments().map(|option| format!("--{} <", option.get_long().unwrap())) {
                assert!(global.contains(&option) && !own.contains(&option), "{option}: {help}");
            }
        }
    }

    #[test]
    fn examples_come_before_all_options() {
        for mut command in all_commands() {
            for help in [command.render_help(), command.render_long_help()].map(|help| help.to_string()) {
                let (before, _) = help.split_once("\nExample").expect(&help);
                assert!(!before.contains("\nOptions:") && !before.contains("\nGlobal options:"), "{help}");
            }
        }
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let (root, help) = (command(), command().render_long_help().to_string());
        let mut defined = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
        assert!(defined.iter().all(|name| help.contains(&format!("\n  {name} "))), "{help}");
        assert!(help.contains("Kafka") && help.contains("etcd"));
    }

    #[test]
    fn every_command_has_a_manual_page_with_examples_and_global_options() {
        for command in all_commands() {
            assert!(!command.is_hide_set(), "{command}");
            let mut page = Vec::new();
            clap_mangen::Man::new(command).render(&mut page).unwrap();
            let page = String::from_utf8(page).unwrap();
            assert!(page.contains("Example") && page.contains("BALSA_TLS_CA") && !page.contains('\x1b'), "{page}");
        }
    }
}

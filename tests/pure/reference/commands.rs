//! The page of commands, from the definitions that also give `--help`.

use super::assert_current;
use super::markdown::{codes, commented_lines, prose, read, sentences, table};
use clap::{Arg, ArgAction, Command};

const PAGE: &str = "docs/reference/commands.md";

/// The command line, with global options handed down and implicit settings filled in.
pub fn definition() -> Command {
    let mut root = balsa::cli::command();
    root.build();
    root
}

/// A command's arguments and options, without `--help`, `--version` and those that it inherits.
pub fn own_arguments<'a>(command: &'a Command, parent: Option<&Command>) -> Vec<&'a Arg> {
    let is_inherited = |argument: &Arg| {
        let mut above = parent.into_iter().flat_map(Command::get_arguments);
        argument.is_global_set() && above.any(|other| other.get_id() == argument.get_id())
    };
    let is_built_in = |argument: &Arg| matches!(argument.get_action(), ArgAction::Help | ArgAction::Version);
    let mut arguments = Vec::from_iter(command.get_arguments());
    arguments.retain(|argument| !argument.is_hide_set() && !is_built_in(argument) && !is_inherited(argument));
    arguments.sort_by_key(|argument| !argument.is_positional());
    arguments
}

/// What `--help` says of an argument. Some texts have notes in brackets, in the style of clap's own.
pub fn help(argument: &Arg) -> String {
    let mut text = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    if let Some((before, default, after)) = note(&text, " [default: ") {
        text = format!("{before}\n\nDefault: {default}\n\n{after}");
    }
    if let Some((before, variable, after)) = note(&text, " [env: ") {
        text = format!("{before}\n\nVariable: `{variable}`\n\n{after}");
    }
    sentences(&text)
}

/// The text before, in and after a note.
fn note<'a>(text: &'a str, opening: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = text.split_once(opening)?;
    let (note, after) = rest.split_once(']')?;
    Some((before, note, after.trim_start_matches('.')))
}

fn meaning(argument: &Arg) -> String {
    let mut text = help(argument);
    let mut add = |label: &str, list: String| {
        if !list.is_empty() {
            text += &format!(" {label}: {list}.");
        }
    };
    if !argument.is_hide_possible_values_set() {
        let values = argument.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        let values = values.map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({})", value.get_name(), prose(&help.to_string())),
            None => format!("`{}`", value.get_name()),
        });
        add("Values", Vec::from_iter(values).join(", "));
    }
    if argument.get_action().takes_values() && !argument.is_hide_default_value_set() {
        add("Default", codes(argument.get_default_values().iter().map(|value| value.to_string_lossy())));
    }
    add("Variable", codes(argument.get_env().map(|name| name.to_string_lossy())));
    add("Also written", codes(argument.get_all_aliases().into_iter().flatten().map(dashed)));
    text
}

fn argument_table(arguments: &[&Arg]) -> String {
    let rows = arguments.iter().map(|argument| {
        let short = argument.get_short().filter(|_| argument.get_long().is_some()).map(|short| format!("-{short}"));
        [codes(short.into_iter().chain([argument.to_string()])), meaning(argument)]
    });
    table(["argument", "meaning"], rows)
}

fn subcommands(command: &Command) -> Vec<&Command> {
    command.get_subcommands().filter(|below| below.get_name() != "help").collect()
}

fn summary(command: &Command) -> String {
    sentences(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

/// The full name, as in `balsa topic create`.
fn name(command: &Command) -> &str {
    command.get_bin_name().expect("the definition is built")
}

fn index(commands: &[&Command]) -> String {
    let link = |name: &str| format!("[`{name}`](#{})", name.replace(' ', "-"));
    table(["command", "purpose"], commands.iter().map(|command| [link(name(command)), summary(command)]))
}

/// The text that `--help` has above the options. Indented lines are examples or tables, and keep their layout.
fn details(command: &Command) -> Vec<String> {
    let text = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    let mut blocks = Vec::new();
    for paragraph in text.split("\n\n") {
        let lines = Vec::from_iter(paragraph.lines());
        for lines in lines.chunk_by(|one, next| one.starts_with("  ") == next.starts_with("  ")) {
            let unindented = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix("  ")));
            blocks.push(match unindented.is_empty() {
                true => prose(&lines.join("\n")),
                false => format!("```text\n{}\n```", unindented.join("\n")),
            });
        }
    }
    blocks
}

/// The section of a command, followed by those of its subcommands.
fn section(command: &Command, parent: &Command, depth: usize) -> String {
    let mut blocks = vec![format!("{} {}", "#".repeat(depth), name(command)), summary(command)];
    let usage = command.clone().render_usage().to_string();
    let forms = Vec::from_iter(usage.trim_start_matches("Usage:").lines().map(str::trim));
    blocks.push(format!("```text\n{}\n```", forms.join("\n")));
    let aliases = codes(command.get_all_aliases());
    if !aliases.is_empty() {
        blocks.push(format!("Instead of `{}`, you can write {aliases}.", command.get_name()));
    }
    blocks.extend(details(command));
    let arguments = own_arguments(command, Some(parent));
    let shared = codes(arguments.iter().filter(|it| it.is_global_set()).filter_map(|it| it.get_long()).map(dashed));
    if !arguments.is_empty() {
        blocks.push(argument_table(&arguments));
    }
    if !shared.is_empty() {
        blocks.push(format!("The subcommands also take {shared}."));
    }
    let below = subcommands(command);
    if !below.is_empty() {
        blocks.push(index(&below));
    }
    blocks.extend(below.iter().map(|below| section(below, command, depth + 1)));
    Vec::from_iter(blocks.iter().map(|block| block.trim_end())).join("\n\n")
}

fn dashed(option: &str) -> String {
    format!("--{option}")
}

#[test]
fn the_page_has_every_command() {
    let root = definition();
    let mut commands = subcommands(&root);
    commands.sort_by(|one, other| one.get_name().cmp(other.get_name()));
    assert_current(PAGE, "index", &index(&commands));
    let sections = Vec::from_iter(commands.iter().map(|command| section(command, &root, 2)));
    assert_current(PAGE, "commands", &sections.join("\n\n"));
}

#[test]
fn the_page_has_the_global_options() {
    assert_current(PAGE, "global options", &argument_table(&own_arguments(&definition(), None)));
}

#[test]
fn the_page_has_the_exit_codes() {
    let source = read("src/terminal/exit.rs");
    let rows = commented_lines(&source).into_iter().filter(|line| line.code.contains("const ")).filter_map(|line| {
        let code = line.code.split_once(": u8 = ")?.1.strip_suffix(';')?;
        Some([code.to_owned(), sentences(&line.comment)])
    });
    let rows = Vec::from_iter(rows);
    assert!(rows.len() >= 10, "src/terminal/exit.rs has a constant for each code: {rows:?}");
    assert_current(PAGE, "exit codes", &table(["code", "meaning"], rows));
}

//! Bounds the nesting of `.proto` text before the recursive parser sees it, and finds Confluent's options in it.

use super::built_in::META_OPTIONS;
use super::{check_limit, Violation, NESTING_MAX};

/// The lexer recurses for each digit of some numbers.
const WORD_BYTES_MAX: usize = 512;

/// Returns `text` with spaces in place of comments, so that the parser cannot disagree about where one ends.
///
/// Confluent's options get a leading dot. Its clients write them without one even in a package such as `io.confluent`.
pub(super) fn check(text: &str) -> Result<String, Violation> {
    let mut checked = String::with_capacity(text.len());
    let mut open = Vec::new();
    let mut rest = text.trim_start_matches('\u{feff}');
    while let Some(first) = rest.chars().next() {
        let invalid = |rule: &str| Violation::new("", format!("line {}: {rule}", checked.split('\n').count()));
        let (length, is_comment) = if rest.starts_with("//") || first == '#' {
            (rest.find('\n').unwrap_or(rest.len()), true)
        } else if let Some(comment) = rest.strip_prefix("/*") {
            (comment.find("*/").ok_or_else(|| invalid("the comment is not closed"))? + "/**/".len(), true)
        } else if matches!(first, '"' | '\'') {
            (string_length(rest, first).ok_or_else(|| invalid("the string is not closed"))?, false)
        } else if first.is_ascii_alphanumeric() {
            let length = rest.bytes().take_while(u8::is_ascii_alphanumeric).count();
            check_limit("the length of a name or number", length, WORD_BYTES_MAX)?;
            (length, false)
        } else {
            track_brackets(&mut open, first).map_err(|violation| invalid(&violation.rule))?;
            (first.len_utf8(), false)
        };
        let (token, after) = rest.split_at(length);
        match is_comment {
            true => checked.extend(token.chars().map(|c| if c == '\n' { c } else { ' ' })),
            false => checked.push_str(token),
        }
        if token == "(" && starts_with_meta_option(after) {
            checked.push('.');
        }
        rest = after;
    }
    Ok(checked)
}

/// Whether the result of [`check`] mentions one of Confluent's options.
pub(super) fn has_meta_option(checked: &str) -> bool {
    checked.split("(.").skip(1).any(starts_with_meta_option)
}

fn starts_with_meta_option(text: &str) -> bool {
    let Some(text) = text.strip_prefix("confluent.") else { return false };
    META_OPTIONS.iter().any(|&(name, _)| text.strip_prefix(name).is_some_and(|rest| rest.starts_with(')')))
}

pub fn string_length(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1).take_while(|(_, c)| !matches!(c, '\n' | '\0')) {
        if c == quote && !escaped {
            return Some(at + 1);
        }
        escaped = c == '\\' && !escaped;
    }
    None
}

fn track_brackets(open: &mut Vec<char>, c: char) -> Result<(), Violation> {
    match (open.last(), c) {
        (_, '{' | '[' | '<') => open.push(c),
        (Some('{'), '}') | (Some('['), ']') | (Some('<'), '>') => _ = open.pop(),
        (_, '}' | ']' | '>') => return Err(Violation::new("", format!("unexpected '{c}'"))),
        _ => {}
    }
    check_limit("the nesting depth", open.len(), NESTING_MAX)
}

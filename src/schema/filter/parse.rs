//! Parses a filter.
//!
//! ```text
//! expression = term { [AND] term } | term { OR term }
//! term       = NOT term | "(" expression ")" | field operator literal | literal
//! field      = name { "." name }
//! ```
//!
//! AIP-160 binds OR tighter than AND, and SQL does the opposite. So mixing them needs parentheses.

use super::compare::{Comparison, UNEQUAL};
use super::{Expression, FieldTerm, Filter, Part, Seen, Test};
use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::str::FromStr;

/// The filter of an HTTP stream. A longer one fails with status 400.
pub const FILTER_BYTES_MAX: usize = 4 << 10;
/// Terms in a filter, where each `NOT` and each pair of parentheses counts too. More fail with status 400.
pub const FILTER_TERMS_MAX: usize = 32;

/// Longer operators come before their prefixes.
const COMPARISONS: [(&str, &[Ordering]); 8] = [
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("!=", UNEQUAL),
    ("<>", UNEQUAL),
    ("==", &[Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];
/// Phones and word processors replace straight quotes.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];
/// Operators of other languages. Taken as text to search for, they would silently find nothing.
const FOREIGN: [&str; 7] = ["like", "in", "is", "between", "contains", "matches", "where"];

#[derive(Debug, thiserror::Error)]
#[error("{problem} (at character {position})")]
pub struct FilterError {
    problem: String,
    /// From 1.
    position: usize,
}

type Parsed<T> = Result<T, String>;

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    terms: usize,
    fields: Vec<FieldTerm>,
    reads_key: bool,
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Filter, FilterError> {
        let mut parser = Parser { rest: text, ..Parser::default() };
        parser.filter().map_err(|problem| FilterError {
            problem,
            position: text[..text.len() - parser.rest.len()].chars().count() + 1,
        })
    }
}

impl Parser<'_> {
    fn filter(&mut self) -> Parsed<Filter> {
        if self.rest.len() > FILTER_BYTES_MAX {
            return Err(format!("the filter has {} bytes; at most {FILTER_BYTES_MAX} are allowed", self.rest.len()));
        }
        let expression = self.expression()?;
        let (fields, reads_key) = (std::mem::take(&mut self.fields), self.reads_key);
        let filter =
            Filter { expression, fields, reads_key, has_scanned: false, has_matched: false, has_undecoded: false };
        self.rest.is_empty().then_some(filter).ok_or_else(|| "this parenthesis was never opened".into())
    }

    fn expression(&mut self) -> Parsed<Expression> {
        let (mut terms, mut is_any) = (vec![self.term()?], None);
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.is_empty() || self.rest.starts_with(')') {
                return Ok(if is_any == Some(true) { Expression::Any(terms) } else { Expression::All(terms) });
            }
            let is_and = self.keyword("and") || self.symbol("&&");
            let is_or = !is_and && (self.keyword("or") || self.symbol("||"));
            if *is_any.get_or_insert(is_or) != is_or {
                return Err("use parentheses to combine AND with OR".into());
            }
            terms.push(self.term()?);
        }
    }

    fn term(&mut self) -> Parsed<Expression> {
        self.terms += 1;
        if self.terms > FILTER_TERMS_MAX {
            return Err(format!("the filter has more than {FILTER_TERMS_MAX} terms"));
        }
        if self.keyword("not") {
            return Ok(Expression::Not(self.term()?.into()));
        }
        if self.symbol("(") {
            let inner = self.expression()?;
            return self.symbol(")").then_some(inner).ok_or_else(|| "a closing parenthesis is missing".into());
        }
        if self.rest.starts_with("http://") || self.rest.starts_with("https://") {
            let url =
                self.rest.split(|letter: char| letter.is_whitespace() || letter == ')').next().unwrap_or_default();
            (self.rest, self.reads_key) = (&self.rest[url.len()..], true);
            return Ok(Expression::Mentions(url.to_lowercase()));
        }
        let (is_quoted, mut path) = (self.closing_quote().is_some(), vec![self.text(".:")?]);
        let is_time = path[0].parse::<u8>().is_ok() && self.rest.starts_with(':');
        if !is_quoted && (path[0].starts_with('-') || path[0] == "$" || is_time) {
            return Err("put this text in quotes; negate with NOT, and name fields without $".into());
        }
        while let Some(rest) = self.rest.strip_prefix('.') {
            self.rest = rest;
            path.push(self.text(".:")?);
        }
        if !is_quoted && self.rest.starts_with('(') {
            return Err("there are no functions; name:text finds text in a field".into());
        }
        if self.symbol(":") {
            let test = if self.symbol("*") { Test::Exists } else { Test::Contains(self.text("")?.to_lowercase()) };
            return Ok(self.field(path, test));
        }
        if let Some((_, accepted)) = COMPARISONS.into_iter().find(|(operator, _)| self.symbol(operator)) {
            return self.comparison(path, accepted);
        }
        let text = path.join(".").to_lowercase();
        if !is_quoted && FOREIGN.iter().chain(&["and", "or"]).any(|word| *word == text) {
            return Err(format!(
                "unexpected {text}: the operators are = != < <= > >= and : (contains); quote a word to search for it"
            ));
        }
        self.reads_key = true;
        Ok(Expression::Mentions(text))
    }

    fn comparison(&mut self, path: Vec<String>, accepted: &'static [Ordering]) -> Parsed<Expression> {
        if self.keyword("null") {
            return match accepted {
                [Equal] => Ok(Expression::Not(self.field(path, Test::Exists).into())),
                UNEQUAL => Ok(self.field(path, Test::Exists)),
                _ => Err("null can only be compared with = or !=".into()),
            };
        }
        let (is_quoted, text) = (self.closing_quote().is_some(), self.text("")?);
        Ok(self.field(path, Test::Compares(Comparison::new(accepted, text, is_quoted))))
    }

    fn field(&mut self, mut path: Vec<String>, test: Test) -> Expression {
        let name = path.join(".");
        let (part, path) = match path[0].as_str() {
            "key" => (Part::Key, path.split_off(1)),
            "value" => (Part::Value, path.split_off(1)),
            // Header names often contain dots.
            "headers" if path.len() > 1 => (Part::Header(path[1..].join(".")), Vec::new()),
            _ => (Part::Value, path),
        };
        self.reads_key |= matches!(part, Part::Key);
        self.fields.push(FieldTerm { name, part, path, test, seen: Seen::default() });
        Expression::Field(self.fields.len() - 1)
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let (word, rest) = self.rest.split_at(self.word_len(""));
        word.eq_ignore_ascii_case(keyword).then(|| self.rest = rest).is_some()
    }

    fn word_len(&self, ends: &str) -> usize {
        let is_end =
            |letter: char| letter.is_whitespace() || "()[]<>=!&|~*,\"".contains(letter) || ends.contains(letter);
        self.rest.find(is_end).unwrap_or(self.rest.len())
    }

    fn closing_quote(&self) -> Option<char> {
        QUOTES.into_iter().find(|(opening, _)| self.rest.starts_with(*opening)).map(|(_, closing)| closing)
    }

    /// Quoted text, or a word that also ends at one of `ends`.
    fn text(&mut self, ends: &str) -> Parsed<String> {
        let Some(closing) = self.closing_quote() else {
            let word;
            (word, self.rest) = self.rest.split_at(self.word_len(ends));
            return match self.rest.chars().next() {
                _ if !word.is_empty() => Ok(word.to_owned()),
                Some(other) => Err(format!("expected a name or value, but found {other:?}; put text in quotes")),
                None => Err("expected a name or value, as in total > 200".into()),
            };
        };
        let (mut letters, mut text) = (self.rest.chars(), String::new());
        letters.next();
        loop {
            match letters.next().ok_or("this quote is never closed")? {
                '\\' => text.push(escaped(&mut letters)),
                letter if letter == closing => break,
                letter => text.push(letter),
            }
        }
        self.rest = letters.as_str();
        Ok(text)
    }
}

/// Reads what follows a backslash. Before other letters and digits, as in a Windows path, the backslash stands for itself.
fn escaped(letters: &mut std::str::Chars<'_>) -> char {
    let rest = letters.as_str();
    let as_json = |len: usize| Some((serde_json::from_str(&format!("\"\\{}\"", rest.get(..len)?)).ok()?, len));
    let found = match rest.chars().next() {
        Some('n' | 't' | 'r' | 'u') => [1, 5, 11].into_iter().find_map(as_json),
        other => other.filter(|it| !it.is_alphanumeric()).map(|it| (it, it.len_utf8())),
    };
    let (letter, len) = found.unwrap_or(('\\', 0));
    *letters = rest[len..].chars();
    letter
}

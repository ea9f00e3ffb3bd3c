//! Translates RE2's syntax, as Kafka's library RE2/J reads it, for `regex_lite`.
//!
//! The two differ in classes, escapes, flags and braces. The translation is exact for topic names, which have only ASCII
//! letters, digits, `.`, `_` and `-`. Each class therefore becomes a list of those, and only the flag `i` has an effect.
//!
//! The `regex` crate would need a translation too, for the patterns that groups have stored: it refuses `\Qa.b\E` and
//! `[\w-.]`, and reads `[a&&b]` as an intersection.

use std::collections::BTreeSet;
use std::fmt::Write;

const ALPHABET: &str = "-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
const REPEATS_MAX: u32 = 1_000;
/// The Unicode categories and scripts that RE2/J knows, and that have no character of `ALPHABET`.
const OTHER_CLASSES: &str = "\
    C Cc Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pe Pf Pi Ps S Sc Sk Sm So Z Zl Zp Zs Arabic Armenian Avestan Balinese \
    Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian Cham Cherokee Coptic \
    Cuneiform Cypriot Cyrillic Deseret Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek \
    Gujarati Gurmukhi Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha Limbu Linear_B Lisu \
    Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic \
    Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra \
    Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai \
    Tibetan Tifinagh Ugaritic Unknown Vai Yi";

/// A set of ASCII characters. Bit `n` stands for the code `n`.
type Set = u128;

const DIGITS: Set = range('0', '9');
const UPPER: Set = range('A', 'Z');
const LOWER: Set = range('a', 'z');
const LETTERS: Set = UPPER | LOWER;
const WORD: Set = LETTERS | DIGITS | 1 << b'_';
const PUNCTUATION: Set = 1 << b'-' | 1 << b'.' | 1 << b'_';

const fn range(low: char, high: char) -> Set {
    between(low as u32, high as u32)
}

const fn between(low: u32, high: u32) -> Set {
    match (low, high) {
        (128.., _) => 0,
        (_, 127..) => Set::MAX << low,
        _ => (Set::MAX << low) & !(Set::MAX << (high + 1)),
    }
}

/// A group that is still open.
#[derive(Default)]
struct Group {
    text: String,
    /// Where the last item of the current alternative starts, and whether it is a repetition.
    last: Option<(usize, bool)>,
    ignores_case: bool,
}

struct Translator<'a> {
    rest: &'a str,
    group: Group,
    outer: Vec<Group>,
    names: BTreeSet<&'a str>,
}

/// The equivalent pattern, or why this one is invalid.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let mut translator =
        Translator { rest: pattern, group: Group::default(), outer: Vec::new(), names: BTreeSet::new() };
    let mut follows_repetition = false;
    while !translator.rest.is_empty() {
        let position = pattern.len() - translator.rest.len();
        let at = |why| format!("{why} at character {}", pattern[..position].chars().count() + 1);
        follows_repetition = match translator.repetition().map_err(at)? {
            Some(_) if follows_repetition => return Err(at("a repetition follows another")),
            Some(repetition) => translator.repeat(&repetition).map(|()| true).map_err(at)?,
            // RE2/J takes even a literal brace for a repetition here.
            None => translator.item().map(|()| pattern[position..].starts_with('{')).map_err(at)?,
        };
    }
    if translator.outer.is_empty() {
        Ok(translator.group.text)
    } else {
        Err("a closing parenthesis is missing".into())
    }
}

type Parsed<T> = Result<T, &'static str>;

impl<'a> Translator<'a> {
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn push(&mut self, item: &str) {
        self.group.last = Some((self.group.text.len(), false));
        self.group.text += item;
    }

    fn push_set(&mut self, set: Set) {
        let mut members = String::new();
        for member in ALPHABET.bytes().filter(|member| set >> member & 1 == 1) {
            let _ = write!(members, "\\x{member:02x}");
        }
        match members.len() / 4 {
            0 => self.push(" "), // no name contains a space
            1 => self.push(&members),
            count if count == ALPHABET.len() => self.push("."),
            _ => self.push(&format!("[{members}]")),
        }
    }

    fn push_literal(&mut self, code: u32) {
        self.push_set(self.codes(code, code));
    }

    /// A brace that does not start a count is a literal.
    fn repetition(&mut self) -> Parsed<Option<String>> {
        let len = match self.rest.as_bytes()[0] {
            b'*' | b'+' | b'?' => 1,
            b'{' => {
                let Some(len) = self.rest[1..].find(|it: char| !it.is_ascii_digit() && it != ',') else {
                    return Ok(None);
                };
                let counts = &self.rest[1..=len];
                let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
                let (min, max) = (count(min), count(if max.is_empty() { min } else { max }));
                match min.zip(max).filter(|_| self.rest[1 + len..].starts_with('}')) {
                    None => return Ok(None),
                    Some((min, max)) if min > max || max > REPEATS_MAX => {
                        return Err("a count is out of order or above 1000")
                    }
                    Some(_) => len + 2,
                }
            }
            _ => return Ok(None),
        };
        let (repetition, rest) = self.rest.split_at(len);
        // Whether a repetition is lazy does not change which names match.
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        Ok(Some(repetition.into()))
    }

    fn repeat(&mut self, repetition: &str) -> Parsed<()> {
        let (start, is_repeated) = self.group.last.ok_or("a repetition has nothing to repeat")?;
        if is_repeated {
            self.group.text.insert_str(start, "(?:");
            self.group.text.push(')');
        }
        self.group.text += repetition;
        self.group.last = Some((start, true));
        Ok(())
    }

    fn item(&mut self) -> Parsed<()> {
        for (from, to) in
            [("^", "^"), ("\\A", "^"), ("$", "$"), ("\\z", "$"), ("\\b", "\\b"), ("\\B", "\\B"), (".", ".")]
        {
            if self.take(from) {
                self.push(to);
                return Ok(());
            }
        }
        if self.take("(") {
            self.open_group()?;
        } else if self.take(")") {
            let inner = std::mem::replace(&mut self.group, self.outer.pop().ok_or("a parenthesis closes no group")?);
            self.push(&format!("(?:{})", inner.text));
        } else if self.take("|") {
            self.group.text.push('|');
            self.group.last = None;
        } else if self.take("[") {
            self.class().map(|set| self.push_set(set))?;
        } else if self.take("\\Q") {
            let quoted = self.take_until("\\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|literal| self.push_literal(literal.into()));
        } else if let Some(set) = self.escaped_class()? {
            self.push_set(set);
        } else {
            self.character().map(|code| self.push_literal(code))?;
        }
        Ok(())
    }

    fn open_group(&mut self) -> Parsed<()> {
        let mut ignores_case = self.group.ignores_case;
        if self.take("?P<") || self.take("?<") {
            let is_valid =
                |name: &&str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
            let name = self.take_until(">").filter(is_valid).ok_or("a group has an invalid name, or looks behind")?;
            self.names.insert(name).then_some(()).ok_or("two groups have the same name")?;
        } else if self.take("?") {
            let (mut sets, mut lacks_flag) = (true, false);
            loop {
                match self.next() {
                    Some('i') => (ignores_case, lacks_flag) = (sets, false),
                    Some('m' | 's' | 'U') => lacks_flag = false,
                    Some('-') if sets => (sets, lacks_flag) = (false, true),
                    Some(':') if !lacks_flag => break,
                    Some(')') if !lacks_flag => {
                        self.group.ignores_case = ignores_case;
                        return Ok(());
                    }
                    _ => return Err("RE2 has no such flag or kind of group"),
                }
            }
        }
        self.outer.push(std::mem::replace(&mut self.group, Group { ignores_case, ..Group::default() }));
        Ok(())
    }

    /// What follows a `[`.
    fn class(&mut self) -> Parsed<Set> {
        let (is_negated, mut set) = (self.take("^"), 0);
        loop {
            set |= match self.posix_class()? {
                Some(named) => named,
                None => self.escaped_class()?.map_or_else(|| self.class_range(), Ok)?,
            };
            if self.take("]") {
                return Ok(if is_negated { !set } else { set });
            }
        }
    }

    fn class_range(&mut self) -> Parsed<Set> {
        let low = self.character()?;
        let high = if !self.rest.starts_with("-]") && self.take("-") { self.character()? } else { low };
        (low <= high).then(|| self.codes(low, high)).ok_or("a class has a range that is out of order")
    }

    /// Such as `[:alpha:]`.
    fn posix_class(&mut self) -> Parsed<Option<Set>> {
        let name = if self.rest.starts_with("[:") { self.take_until(":]") } else { None };
        let Some(name) = name.map(|name| name.get(2..).unwrap_or_default()) else { return Ok(None) };
        let set = match name.strip_prefix('^').unwrap_or(name) {
            "alnum" => LETTERS | DIGITS,
            "alpha" => LETTERS,
            "ascii" | "graph" | "print" => Set::MAX,
            "blank" | "cntrl" | "space" => 0,
            "digit" => DIGITS,
            "lower" => LOWER,
            "punct" => PUNCTUATION,
            "upper" => UPPER,
            "word" => WORD,
            "xdigit" => DIGITS | range('A', 'F') | range('a', 'f'),
            _ => return Err("a class has an unknown name"),
        };
        Ok(Some(self.signed(set, name.starts_with('^'))))
    }

    /// Such as `\d` or `\p{Lu}`.
    fn escaped_class(&mut self) -> Parsed<Option<Set>> {
        let [b'\\', letter @ (b'd' | b'D' | b's' | b'S' | b'w' | b'W' | b'p' | b'P'), ..] = *self.rest.as_bytes()
        else {
            return Ok(None);
        };
        self.rest = &self.rest[2..];
        let mut is_negated = letter.is_ascii_uppercase();
        let set = match letter.to_ascii_lowercase() {
            b'd' => DIGITS,
            b's' => 0,
            b'w' => WORD,
            _ => {
                let name = if self.take("{") {
                    self.take_until("}").map(str::to_owned)
                } else {
                    self.next().map(String::from)
                };
                let name = name.unwrap_or_default();
                is_negated ^= name.starts_with('^');
                unicode_class(name.strip_prefix('^').unwrap_or(&name)).ok_or("a Unicode class has an unknown name")?
            }
        };
        Ok(Some(self.signed(set, is_negated)))
    }

    /// A literal character or its escape, as a code point.
    fn character(&mut self) -> Parsed<u32> {
        const INVALID: &str = "RE2 has no such escape";
        match self.next().ok_or("a closing bracket is missing")? {
            '\\' => {}
            literal => return Ok(literal.into()),
        }
        let octal_len = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        let (digits, radix) = if octal_len > 1 || self.rest.starts_with('0') {
            (self.rest.get(..octal_len).filter(|digits| self.take(digits)), 8)
        } else if self.take("x{") {
            (self.take_until("}"), 16)
        } else if self.take("x") {
            (self.rest.get(..2).filter(|digits| self.take(digits)), 16)
        } else {
            return match self.next().ok_or("the pattern ends in a backslash")? {
                'a' => Ok(7),
                't' => Ok(9),
                'n' => Ok(10),
                'v' => Ok(11),
                'f' => Ok(12),
                'r' => Ok(13),
                other if other.is_ascii_alphanumeric() => Err(INVALID),
                other => Ok(other.into()),
            };
        };
        let code =
            digits.filter(|digits| !digits.starts_with('+')).and_then(|digits| u32::from_str_radix(digits, radix).ok());
        code.filter(|code| *code <= char::MAX.into()).ok_or(INVALID)
    }

    /// The characters that a range of code points matches. The Kelvin sign and the long s have ASCII letters as other cases.
    fn codes(&self, low: u32, high: u32) -> Set {
        let has = |other: char| self.group.ignores_case && (low..=high).contains(&other.into());
        self.signed(between(low, high) | Set::from(has('\u{212a}')) << b'k' | Set::from(has('ſ')) << b's', false)
    }

    /// Adds the other case if the flag asks for it, and only then negates.
    fn signed(&self, mut set: Set, is_negated: bool) -> Set {
        if self.group.ignores_case {
            set |= (set & UPPER) << 32 | (set & LOWER) >> 32;
        }
        if is_negated {
            !set
        } else {
            set
        }
    }
}

/// A number in braces has no leading zero.
fn count(digits: &str) -> Option<u32> {
    let is_number = !digits.is_empty() && !digits.contains(',') && (digits == "0" || !digits.starts_with('0'));
    is_number.then(|| digits.parse().unwrap_or(u32::MAX))
}

fn unicode_class(name: &str) -> Option<Set> {
    Some(match name {
        "Any" => Set::MAX,
        "L" | "Latin" => LETTERS,
        "Ll" => LOWER,
        "Lu" => UPPER,
        "N" | "Nd" => DIGITS,
        "P" => PUNCTUATION,
        "Pc" => 1 << b'_',
        "Pd" => 1 << b'-',
        "Po" => 1 << b'.',
        "Common" => !LETTERS,
        _ => OTHER_CLASSES.split(' ').find(|known| *known == name).map(|_| 0)?,
    })
}

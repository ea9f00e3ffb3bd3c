//! Matches the regular expressions of JSON Schema against a record's strings.
//!
//! `regex-syntax` parses them, and Thompson's algorithm runs them on characters. The `regex` crate runs on bytes, so each
//! repetition of a Unicode class takes 50 kB there, and `\p{L}{1,255}` exceeds its limit.

use super::graph::Budget;
use super::text::shorten;
use super::{check_limit, Violation};
use parking_lot::Mutex;
use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Look, Repetition};
use regex_syntax::ParserBuilder;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Enough for `.{0,65535}`.
const INSTRUCTIONS_MAX: usize = 1 << 18;
/// The compiled patterns of one schema. A full cache is emptied.
const CACHE_BYTES_MAX: usize = 32 << 20;
const NESTING_MAX: u32 = 100;
/// The work that counts as one step of a [`Budget`].
const INSTRUCTIONS_PER_STEP: usize = 32;
const COMPILED_BYTES_PER_STEP: usize = 1 << 10;

/// Jumps are relative, so a repetition copies its instructions unchanged.
#[derive(Clone, Copy)]
enum Instruction {
    Char(char),
    /// An index into the pattern's classes.
    Class(u32),
    Look(Look),
    /// Continues with the next instruction, and also jumps.
    Fork(i32),
    Jump(i32),
}

#[derive(Default)]
struct Pattern {
    instructions: Vec<Instruction>,
    classes: Vec<Vec<ClassUnicodeRange>>,
}

/// Compiles a pattern when a record first needs it.
#[derive(Default)]
pub struct Patterns(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    patterns: BTreeMap<String, Arc<Pattern>>,
    bytes: usize,
}

impl Patterns {
    /// Whether the pattern matches anywhere in `text`. Fails if it is not supported, or the budget is spent.
    pub fn is_match(&self, pattern: &str, text: &str, budget: &mut Budget) -> Result<bool, Violation> {
        self.get(pattern, budget)?.is_match(text, budget)
    }

    fn get(&self, source: &str, budget: &mut Budget) -> Result<Arc<Pattern>, Violation> {
        let mut cache = self.0.lock();
        if let Some(pattern) = cache.patterns.get(source) {
            return Ok(pattern.clone());
        }
        let unsupported =
            |why| Violation::new("", format!("cannot validate with the pattern {}: {why}", shorten(source)));
        let pattern = Arc::new(Pattern::new(source).map_err(unsupported)?);
        let bytes =
            size_of_val(&*pattern.instructions) + pattern.classes.iter().map(|it| size_of_val(&**it)).sum::<usize>();
        budget.spend(bytes / COMPILED_BYTES_PER_STEP)?;
        if cache.bytes + bytes > CACHE_BYTES_MAX {
            *cache = Cache::default();
        }
        cache.bytes += bytes;
        cache.patterns.insert(source.to_owned(), pattern.clone());
        Ok(pattern)
    }
}

impl Pattern {
    fn new(source: &str) -> Result<Pattern, String> {
        let parsed = ParserBuilder::new().nest_limit(NESTING_MAX).build().parse(&from_ecmascript(source));
        let hir =
            parsed.map_err(|error| error.to_string().lines().last().unwrap_or_default().replace("error: ", ""))?;
        let mut pattern = Pattern::default();
        pattern.instructions = pattern.compile(&hir).map_err(|violation| violation.rule)?;
        Ok(pattern)
    }

    fn compile(&mut self, hir: &Hir) -> Result<Vec<Instruction>, Violation> {
        let mut code = Vec::new();
        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => {
                code.extend(String::from_utf8_lossy(&literal.0).chars().map(Instruction::Char))
            }
            HirKind::Class(class) => {
                code.push(Instruction::Class(self.classes.len() as u32));
                self.classes.push(match class {
                    Class::Unicode(class) => class.ranges().to_vec(),
                    Class::Bytes(class) => class.to_unicode_class().map(|it| it.ranges().to_vec()).unwrap_or_default(),
                });
            }
            HirKind::Look(look) => code.push(Instruction::Look(*look)),
            HirKind::Capture(group) => return self.compile(&group.sub),
            HirKind::Repetition(repetition) => return repeat(&self.compile(&repetition.sub)?, repetition),
            HirKind::Concat(parts) => {
                for part in parts {
                    code.extend(self.compile(part)?);
                    check_size(code.len())?;
                }
            }
            HirKind::Alternation(alternatives) => {
                let mut jumps = Vec::new();
                for (index, alternative) in alternatives.iter().enumerate() {
                    let (body, is_last) = (self.compile(alternative)?, index + 1 == alternatives.len());
                    code.extend((!is_last).then_some(Instruction::Fork(body.len() as i32 + 2)));
                    code.extend(body);
                    jumps.push(code.len());
                    code.push(Instruction::Jump(0));
                    check_size(code.len())?;
                }
                let end = code.len();
                jumps.into_iter().for_each(|at| code[at] = Instruction::Jump((end - at) as i32));
            }
        }
        Ok(code)
    }

    fn is_match(&self, text: &str, budget: &mut Budget) -> Result<bool, Violation> {
        // For each instruction, the last position at which it ran.
        let mut ran_at = vec![0_u32; self.instructions.len()];
        let (mut threads, mut next_threads, mut before) = (Vec::new(), Vec::new(), None);
        let mut work = INSTRUCTIONS_PER_STEP + ran_at.len() / 256;
        for (position, after) in (1..).zip(text.chars().map(Some).chain([None])) {
            threads.push(0);
            while let Some(at) = threads.pop() {
                let Some(instruction) = self.instructions.get(at) else { return Ok(true) };
                work += 1;
                if std::mem::replace(&mut ran_at[at], position) == position {
                    continue;
                }
                let target = |offset: i32| at.wrapping_add_signed(offset as isize);
                match *instruction {
                    Instruction::Char(wanted) => next_threads.extend((after == Some(wanted)).then_some(at + 1)),
                    Instruction::Class(class) => {
                        let is_member = after.is_some_and(|after| contains(&self.classes[class as usize], after));
                        next_threads.extend(is_member.then_some(at + 1));
                    }
                    Instruction::Look(look) => threads.extend(holds(look, before, after).then_some(at + 1)),
                    Instruction::Fork(offset) => threads.extend([at + 1, target(offset)]),
                    Instruction::Jump(offset) => threads.push(target(offset)),
                }
            }
            std::mem::swap(&mut threads, &mut next_threads);
            before = after;
            budget.spend(work / INSTRUCTIONS_PER_STEP)?;
            work %= INSTRUCTIONS_PER_STEP;
        }
        Ok(false)
    }
}

fn check_size(instructions: usize) -> Result<(), Violation> {
    check_limit("its size with all repetitions", instructions, INSTRUCTIONS_MAX)
}

fn repeat(body: &[Instruction], &Repetition { min, max, .. }: &Repetition) -> Result<Vec<Instruction>, Violation> {
    let (optional, len) = (max.map_or(1, |max| max - min) as usize, body.len() + 1);
    check_size((min as usize + optional).saturating_mul(len))?;
    let mut code = body.repeat(min as usize);
    for left in (1..=optional).rev() {
        code.push(Instruction::Fork((left * len + usize::from(max.is_none())) as i32));
        code.extend(body);
    }
    code.extend(max.is_none().then_some(Instruction::Jump(-(len as i32))));
    Ok(code)
}

fn contains(ranges: &[ClassUnicodeRange], wanted: char) -> bool {
    ranges.get(ranges.partition_point(|range| range.end() < wanted)).is_some_and(|range| range.start() <= wanted)
}

fn holds(look: Look, before: Option<char>, after: Option<char>) -> bool {
    let [was_word, is_word] = [before, after].map(|c| c.is_some_and(|c| c.is_alphanumeric() || c == '_'));
    match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::StartLF | Look::StartCRLF => before.is_none_or(|c| c == '\n'),
        Look::EndLF | Look::EndCRLF => after.is_none_or(|c| c == '\n'),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => was_word == is_word,
        _ => was_word != is_word,
    }
}

/// In ECMAScript, `\d` and `\w` are ASCII, and `\cJ` is a control character.
fn from_ecmascript(source: &str) -> String {
    let (mut translated, mut chars) = (String::new(), source.chars());
    while let Some(c) = chars.next() {
        match (c == '\\').then(|| chars.next()).flatten() {
            None => translated.push(c),
            Some('d') => translated.push_str("[0-9]"),
            Some('D') => translated.push_str("[^0-9]"),
            Some('w') => translated.push_str("[A-Za-z0-9_]"),
            Some('W') => translated.push_str("[^A-Za-z0-9_]"),
            Some('c') => translated.extend(chars.next().map(|letter| char::from(letter as u8 % 32))),
            Some(literal @ ('<' | '>')) => translated.push(literal),
            Some(escaped) => translated.extend([c, escaped]),
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Interrupt;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{Rng, SeedableRng};

    #[test]
    fn a_pattern_matches_what_it_matches_in_another_engine() {
        let tokens = Vec::from_iter(r"a b é . \d \w [ab] [^a] ( ) ( ) | | * + ? {2} {0,2} {1,} ^ $ \b".split(' '));
        let (random, patterns, mut matches) = (&mut StdRng::seed_from_u64(1), Patterns::default(), [0, 0]);
        for _ in 0..5_000 {
            let pattern: String = (0..random.gen_range(1..8)).map(|_| *tokens.choose(random).unwrap()).collect();
            let Ok(other) = regex_lite::Regex::new(&pattern) else { continue };
            let alphabet = if pattern.contains(r"\b") { ['a', 'b', '1', ' '] } else { ['a', 'b', '1', 'é'] };
            for _ in 0..8 {
                let text: String = (0..random.gen_range(0..6)).map(|_| alphabet.choose(random).unwrap()).collect();
                let found = patterns.is_match(&pattern, &text, &mut Budget::new(1_000, 0, Interrupt::default()));
                assert_eq!(found, Ok(other.is_match(&text)), "{pattern} in {text}");
                matches[usize::from(other.is_match(&text))] += 1;
            }
        }
        assert!(matches.iter().all(|count| *count > 1_000), "{matches:?}");
    }
}

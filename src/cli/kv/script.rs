//! The language of `balsa kv txn`: three blocks of lines, with an empty line between them.
//!
//! ```text
//! value(KEY) = VALUE          conditions: value, version, created, modified, lease; = != < >
//!
//! put KEY VALUE               on success: put, get, delete (the last two with --prefix)
//!
//! get KEY                     on failure
//! ```

use balsa_client::{Condition, Is, KeyRange, Operation, Transaction};

/// Reads a transaction.
///
/// # Errors
/// What is wrong, with the number of its line.
pub(super) fn read(text: &str) -> Result<Transaction, String> {
    let (mut transaction, mut block) = (Transaction::new(), 0);
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut is_begun = false;
    // The line after two empty ones that follow the conditions.
    let (mut empty_lines, mut ambiguous_line) = (0, None);
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() {
            // The first block may be empty: it takes one line all the same.
            block += usize::from(is_begun || block == 0);
            (is_begun, empty_lines) = (false, empty_lines + 1);
            continue;
        }
        if !is_begun {
            ambiguous_line =
                Some(number).filter(|_| block == 1 && empty_lines > 1 && transaction != Transaction::new());
        }
        (is_begun, empty_lines) = (true, 0);
        let read = match block {
            0 => condition(line).map(|(key, is, condition)| transaction.clone().when(key, is, condition)),
            1 => operation(line).map(|operation| transaction.clone().then(operation)),
            2 => operation(line).map(|operation| transaction.clone().otherwise(operation)),
            _ => {
                Err("a transaction has at most three blocks: conditions, operations on success, operations on failure"
                    .to_owned())
            }
        };
        transaction = read.map_err(|error| format!("line {number}: {error}"))?;
    }
    // To etcdctl that is an empty success block, and to earlier releases a spare line. Either guess can run the wrong block.
    if let Some(number) = ambiguous_line {
        return Err(format!(
            "line {number}: after two empty lines, it is unclear whether this runs on success or on failure; for success \
             remove an empty line, and for failure put an operation such as `get KEY` into the success block"
        ));
    }
    if transaction == Transaction::new() {
        return Err("the transaction is empty; see `balsa kv txn --help`".to_owned());
    }
    Ok(transaction)
}

fn condition(line: &str) -> Result<(Vec<u8>, Is, Condition), String> {
    let form = || format!("{line:?} is not a condition; write it as in value(KEY) = VALUE");
    let (what, rest) = line.split_once('(').ok_or_else(form)?;
    let (key, rest) = word(rest, |c| c == ')').map_err(|error| format!("{}: {error}", form()))?;
    let rest = rest.trim_start().strip_prefix(')').ok_or_else(form)?.trim_start();
    let signs = [("!=", Is::NotEqual), ("=", Is::Equal), (">", Is::Greater), ("<", Is::Less)];
    let (is, rest) = signs.into_iter().find_map(|(sign, is)| Some((is, rest.strip_prefix(sign)?))).ok_or_else(form)?;
    let mut given = words(rest)?;
    let given = given.pop().filter(|_| given.is_empty()).ok_or_else(form)?;
    let number = || given.parse::<i64>().map_err(|_| format!("{given:?} is not an integer"));
    let condition = match what.trim() {
        "value" => Condition::Value(given.into_bytes().into()),
        "version" => Condition::Version(number()?),
        "created" => Condition::Created(number()?),
        "modified" => Condition::Modified(number()?),
        "lease" => Condition::Lease(number()?),
        other => return Err(format!("unknown field {other:?}; expected value, version, created, modified or lease")),
    };
    Ok((key.into_bytes(), is, condition))
}

fn operation(line: &str) -> Result<Operation, String> {
    let words = words(line)?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let owned = str::to_owned;
    Ok(match words[..] {
        ["put", key, value] => Operation::Put { key: owned(key).into(), value: owned(value).into(), lease: 0 },
        ["get", key] => Operation::Get(KeyRange::one(owned(key))),
        ["get", key, "--prefix"] | ["get", "--prefix", key] => Operation::Get(KeyRange::prefix(owned(key))),
        ["delete" | "del", key] => Operation::Delete(KeyRange::one(owned(key))),
        ["delete" | "del", key, "--prefix"] | ["delete" | "del", "--prefix", key] => {
            Operation::Delete(KeyRange::prefix(owned(key)))
        }
        _ => return Err(format!("unknown operation {line:?}; expected put KEY VALUE, get KEY or delete KEY")),
    })
}

/// The words of a line.
fn words(mut line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    loop {
        line = line.trim_start();
        if line.is_empty() {
            return Ok(words);
        }
        let (next, rest) = word(line, char::is_whitespace)?;
        if !rest.is_empty() && !rest.starts_with(char::is_whitespace) {
            return Err(format!("a space is missing before {rest:?}"));
        }
        words.push(next);
        line = rest;
    }
}

/// One word, in quotes or up to where it ends, and what is behind it.
fn word(text: &str, ends: impl Fn(char) -> bool) -> Result<(String, &str), String> {
    let text = text.trim_start();
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(ends).unwrap_or(text.len());
        return Ok((text[..end].trim_end().to_owned(), &text[end..]));
    };
    let (mut word, mut characters) = (String::new(), quoted.char_indices());
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Ok((word, &quoted[at + 1..])),
            '\\' => match characters.next() {
                Some((_, 'n')) => word.push('\n'),
                Some((_, 't')) => word.push('\t'),
                Some((_, same @ ('"' | '\\'))) => word.push(same),
                _ => return Err("\\ must be followed by \" \\ n or t".to_owned()),
            },
            character => word.push(character),
        }
    }
    Err("a quote is not closed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    fn put(key: &str, value: &str) -> Operation {
        Operation::Put { key: key.to_owned().into(), value: value.to_owned().into(), lease: 0 }
    }

    #[test]
    fn three_blocks_are_read_as_they_are_written() {
        let text = "\u{feff}value(a) = \"x y\"\r\ncreated( \"b)\" )!=0\r\n\r\nput a \"1\\n2\"\r\nget a --prefix\r\n\r\ndelete a\r\n";
        let expected = Transaction::new()
            .when("a", Is::Equal, Condition::Value("x y".into()))
            .when("b)", Is::NotEqual, Condition::Created(0))
            .then(put("a", "1\n2"))
            .then(Operation::Get(KeyRange::prefix("a")))
            .otherwise(Operation::Delete(KeyRange::one("a")));
        assert_eq!(read(text), Ok(expected));
        assert_eq!(read("\nput a 1"), Ok(Transaction::new().then(put("a", "1"))), "nothing must hold");
        let three_blocks = |gap: &str| read(&["lease(a) = 0", "put a 1", "get a", ""].join(gap)).unwrap();
        assert_eq!(three_blocks("\n\n\n"), three_blocks("\n\n"), "more empty lines are one");
    }

    #[test]
    fn what_is_wrong_is_said_with_its_line() {
        for (text, told) in [
            ("", "is empty"),
            ("put a 1", "line 1: \"put a 1\" is not a condition"),
            ("value(a = 1", "line 1"),
            ("size(a) = 1", "expected value, version"),
            ("version(a) = x", "not an integer"),
            ("\nput a", "line 2"),
            ("lease(a) = 0\n\n\nput a 1\nget a\n\n", "line 4: after two empty lines"),
            ("\nput a \"b", "not closed"),
            ("\nput \"a\"b c", "a space is missing"),
            ("version(a) = 1\n\nget a\n\nget a\n\nget a", "line 7: a transaction has at most three blocks"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(told), "{text:?}: {error}");
        }
    }

    #[test]
    fn any_text_survives_quoting_and_no_text_at_all_upsets_the_reader() {
        let mut rng = StdRng::seed_from_u64(7);
        let characters: Vec<char> = "ab \"\\\n\t()=<!é\u{1f980}".chars().collect();
        for _ in 0..3_000 {
            let text: String =
                (0..rng.gen_range(0..12)).map(|_| characters[rng.gen_range(0..characters.len())]).collect();
            let _ = read(&text);
            let quoted = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\t', "\\t");
            let line = format!("\nput key \"{quoted}\"");
            assert_eq!(read(&line), Ok(Transaction::new().then(put("key", &text))), "{line}");
        }
    }
}

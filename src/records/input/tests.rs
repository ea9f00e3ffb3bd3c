//! Lines and JSON as people bring them; random inputs in random pieces, made from seeds.

use super::*;
use balsa_batch::{records, BatchBuilder, Record, RecordRef};
use balsa_client::json_record::JsonRecord;
use balsa_common::ids::TimestampMs;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

/// Gives its bytes in pieces of a given size.
pub(super) struct Pieces<'a>(pub &'a [u8], pub usize);

impl Read for Pieces<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let size = self.1.min(into.len()).min(self.0.len());
        into[..size].copy_from_slice(&self.0[..size]);
        self.0 = &self.0[size..];
        Ok(size)
    }
}

type Bytes = Option<Vec<u8>>;

/// What is appended of one record.
#[derive(Clone, Debug, PartialEq)]
struct Taken {
    key: Bytes,
    value: Bytes,
    headers: Vec<(String, Bytes)>,
    partition_kept: Option<u32>,
}

/// What becomes of an input: its records and the blank lines left out.
#[derive(Debug, Default, PartialEq)]
struct Parsed {
    taken: Vec<Taken>,
    blank: u64,
}

const FORCED: Options = Options { encoding: None, force: true };

fn read(form: &Form, input: &[u8], piece: usize) -> Result<Parsed, InputError> {
    read_with(Options::default(), form, input, piece)
}

/// Whether the input is refused, and taken with `--force`.
pub(super) fn is_doubtful(form: &Form, input: &str) -> bool {
    read_with(FORCED, form, input.as_bytes(), 1_000).unwrap_or_else(|error| panic!("{input:?}: {error}"));
    matches!(read(form, input.as_bytes(), 1_000), Err(InputError::Doubtful(_)))
}

fn read_with(options: Options, form: &Form, input: &[u8], piece: usize) -> Result<Parsed, InputError> {
    let (mut reader, mut pieces, mut outcome) = (Reader::new(form, options), Pieces(input, piece), Parsed::default());
    let owned = |part: Option<&[u8]>| part.map(<[u8]>::to_vec);
    while let Some(block) = reader.next(&mut pieces)? {
        outcome.blank += block.blank;
        outcome.taken.extend(block.items().map(|item| Taken {
            key: owned(item.key),
            value: owned(item.value),
            headers: item.headers().into_iter().map(|(name, value)| (name.to_string(), owned(value))).collect(),
            partition_kept: item.extra.and_then(|extra| extra.partition_kept),
        }));
    }
    Ok(outcome)
}

fn lines_by(key: LineKey, content: Content) -> Form {
    Form::Lines(LineRules { key, content })
}

fn before(separator: &str) -> LineKey {
    LineKey::Before(super::separator(separator))
}

fn field(number: usize, separator: Option<&str>) -> LineKey {
    LineKey::Field { number, separator: separator.map(super::separator) }
}

fn json() -> Form {
    Form::Json(JsonRules::default())
}

/// Keys and values as text, in the order of the input.
pub(super) fn keyed_values(form: &Form, input: &[u8], piece: usize) -> Result<Vec<(String, String)>, String> {
    let text = |part: &Bytes| part.as_ref().map_or("null".into(), |part| String::from_utf8_lossy(part).into_owned());
    let outcome = read(form, input, piece).map_err(|error| error.to_string())?;
    Ok(outcome.taken.iter().map(|taken| (text(&taken.key), text(&taken.value))).collect())
}

fn pairs(form: &Form, input: &str) -> Vec<(String, String)> {
    keyed_values(form, input.as_bytes(), 1_000).unwrap_or_else(|error| panic!("{input:?}: {error}"))
}

fn values(form: &Form, input: &str) -> Vec<String> {
    pairs(form, input).into_iter().map(|(_, value)| value).collect()
}

fn rejection(form: &Form, input: &[u8]) -> String {
    match read(form, input, 1_000) {
        Ok(outcome) => panic!("{:?} is taken: {outcome:?}", String::from_utf8_lossy(input)),
        Err(error) => error.to_string(),
    }
}

// ---- lines
// ------------------------------------------------------------------------------------------------------------

#[test]
fn a_line_without_end_is_refused_before_it_fills_the_memory() {
    let endless = [b"first\n".as_slice(), &vec![b'x'; 18 << 20]].concat();
    let error = read(&lines_by(LineKey::None, Content::Bytes), &endless, 1 << 20).unwrap_err();
    assert!(error.to_string().contains("line 2 is longer than 16777216 bytes"), "{error}");
}

#[test]
fn lines_lose_their_mark_and_their_ends_unless_they_are_raw() {
    for (input, lines, raw) in [
        ("a\nbc\n\ndef", vec!["a", "bc", "", "def"], vec!["a", "bc", "", "def"]),
        ("\n", vec![""], vec![""]),
        ("", vec![], vec![]),
        ("\u{feff}a\n", vec!["a"], vec!["\u{feff}a"]),
        ("a\rb\nc\r\n\r\n", vec!["a\rb", "c", ""], vec!["a\rb", "c\r", "\r"]),
    ] {
        assert_eq!(values(&lines_by(LineKey::None, Content::Bytes), input), lines, "{input:?}");
        assert_eq!(values(&lines_by(LineKey::None, Content::Text), input), lines, "{input:?}");
        assert_eq!(values(&lines_by(LineKey::None, Content::Raw), input), raw, "{input:?}");
    }
}

#[test]
fn input_that_looks_like_a_mistake_needs_force() {
    let plain = || lines_by(LineKey::None, Content::Bytes);
    let objects = |key: &str| Form::Objects(ObjectRules { constant_key: Some(key.into()), ..ObjectRules::default() });
    for (form, input, expected) in [
        (plain(), "[\n  {\"id\": 1}\n]\n", true),
        (plain(), "a\rb\rc\r", true),
        (plain(), "a\r", false),
        (plain(), "a\rb\n", false),
        (plain(), "a\nb\rc", false),
        (lines_by(LineKey::None, Content::Raw), "[\n{\n", false),
        (objects("k"), r#"{"items":[{"id":1}]}"#, true),
        (objects("id"), r#"{"id":1}"#, true),
        (objects("k"), r#"{"id":1}"#, false),
    ] {
        assert_eq!(is_doubtful(&form, input), expected, "{input:?}");
    }
}

#[test]
fn every_form_is_decoded_by_its_mark_or_its_named_encoding_and_never_by_a_guess() {
    let polish = Options { encoding: Some(encoding_rs::WINDOWS_1250), force: false };
    for (form, text, value) in [
        (lines_by(LineKey::None, Content::Text), "\r\nŁódź\r\n", "Łódź"),
        (json(), "\n{\"value\":\"Łódź\"}", "Łódź"),
        (Form::Objects(ObjectRules::default()), "\n{\"a\":\"Łódź\"}", r#"{"a":"Łódź"}"#),
        (Form::Csv(Arc::default()), "a\nŁódź\n", r#"{"a":"Łódź"}"#),
    ] {
        let legacy = encoding_rs::WINDOWS_1250.encode(text).0.into_owned();
        let marked = format!("\u{feff}{text}");
        let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
        for piece in [1, 3, 1_000] {
            for input in [&legacy, &utf_16, marked.as_bytes()] {
                let last = read_with(polish, &form, input, piece).unwrap().taken.pop().unwrap();
                assert_eq!(last.value.as_deref(), Some(value.as_bytes()), "{form:?}");
            }
        }
        let refused = rejection(&form, &legacy);
        assert!(refused.starts_with("line 2") && refused.contains("--encoding"), "{refused}");
    }
    let bytes = lines_by(LineKey::None, Content::Bytes);
    assert_eq!(read(&bytes, b"caf\xe9\n", 9).unwrap().taken[0].value.as_deref(), Some(&b"caf\xe9"[..]));
    assert!(rejection(&bytes, b"\xff\xfea\0\n\0\0\xd8").starts_with("line 2"), "half a character");
}

#[test]
fn keys_are_the_same_however_the_file_was_saved() {
    let clean = "k1=a\nk2=b=c\n";
    let expected = pairs(&lines_by(before("="), Content::Bytes), clean);
    assert_eq!(expected, [("k1".to_string(), "a".to_string()), ("k2".into(), "b=c".into())]);
    for saved in [&format!("\u{feff}{clean}"), "k1=a\n\nk2=b=c\n\n  \n", "k1=a\nk2=b=c"] {
        assert_eq!(pairs(&lines_by(before("="), Content::Bytes), saved), expected, "{saved:?}");
    }
    let windows = "\u{feff}k1=a\r\n\r\nk2=b=c\r\n";
    assert_eq!(pairs(&lines_by(before("="), Content::Bytes), windows), expected);
    // A user who means these bytes gets them, in keys as well.
    let raw = lines_by(before("="), Content::Raw);
    assert_eq!(pairs(&raw, "\u{feff}k=a\r\n"), [("\u{feff}k".to_string(), "a\r".to_string())]);
    // The last field does not end in what ends the line.
    assert_eq!(pairs(&lines_by(field(2, None), Content::Bytes), "a b\r\n"), [("b".to_string(), "a b".to_string())]);
}

#[test]
fn a_field_is_the_key_and_the_line_stays_whole() {
    let line = "10.0.0.1  -\t[x] \"GET /\"";
    for (key, expected) in [
        (field(1, None), "10.0.0.1"),
        (field(2, None), "-"),
        (field(5, None), "/\""),
        (field(2, Some("[")), "x] \"GET /\""),
        (field(1, Some("|")), line),
        (field(2, Some(" ")), ""),
    ] {
        let taken = read_with(FORCED, &lines_by(key, Content::Bytes), line.as_bytes(), 99).unwrap().taken.remove(0);
        assert_eq!((taken.key, taken.value), (Some(expected.into()), Some(line.into())));
    }
    let missing = rejection(&lines_by(field(3, Some(",")), Content::Bytes), b"a,b,c\na,b\n");
    assert!(missing.contains("line 2 has no field 3") && missing.contains("a,b"), "{missing}");
}

#[test]
fn one_wrong_line_spoils_all_that_was_read_with_it() {
    let error = rejection(&lines_by(before("="), Content::Bytes), b"a=1\n\nb=2\nbroken\nc=3\n");
    assert!(error.contains("line 4") && error.contains("\"=\"") && error.contains("broken"), "{error}");
    let long = [vec![b'k'; 1_100_000], b"=v\n".to_vec()].concat();
    assert!(rejection(&lines_by(before("="), Content::Bytes), &long).contains("at most 1048576"));
}

#[test]
fn binary_files_are_refused_unless_their_bytes_are_meant() {
    let utf_16: Vec<u8> = "a=1\nb=2\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\x03a\nb\nc";
    for (input, part) in [(utf_16.as_slice(), "UTF-16"), (gzip, "gzip"), (b"Obj\x01\x04\x16avro.schema\n\n.", "Avro")] {
        for piece in [1, 3, 1_000] {
            for form in [lines_by(LineKey::None, Content::Bytes), lines_by(before("="), Content::Text), json()] {
                let error = read(&form, input, piece).unwrap_err().to_string();
                assert!(error.contains(part), "{form:?}: {error}");
            }
            let raw = read(&lines_by(LineKey::None, Content::Raw), input, piece).unwrap();
            assert_eq!(raw.taken.len(), 3);
        }
    }
}

fn random_bytes(random: &mut StdRng, of: &[u8], len_max: usize) -> Vec<u8> {
    (0..random.gen_range(0..=len_max)).map(|_| *of.choose(random).expect("bytes")).collect()
}

#[test]
fn random_lines_come_out_as_they_went_in_whatever_the_pieces() {
    for seed in 0..2_000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let piece = random.gen_range(1..40);
        let lines: Vec<Vec<u8>> =
            (0..random.gen_range(0..12)).map(|_| random_bytes(random, b"ab\r\0\xff\xfe\xef =", 9)).collect();
        let input: Vec<u8> = lines.iter().flat_map(|line| [line.as_slice(), b"\n"].concat()).collect();
        let raw = read(&lines_by(LineKey::None, Content::Raw), &input, piece).unwrap();
        let taken: Vec<Vec<u8>> = raw.taken.into_iter().filter_map(|taken| taken.value).collect();
        assert_eq!(taken, lines, "seed {seed}");

        // With keys: blank lines anywhere change nothing but their count.
        let keyed: Vec<(Vec<u8>, Vec<u8>)> = (0..random.gen_range(0..12))
            .map(|_| (random_bytes(random, b"kx", 4), random_bytes(random, b"v=\t \xff", 9)))
            .collect();
        let (mut input, mut blank) = (Vec::new(), 0);
        for (key, value) in &keyed {
            while random.gen_bool(0.3) {
                input.extend(*[b"\n".as_slice(), b"  \n", b"\r\n", b"\t\r\n"].choose(random).expect("a blank line"));
                blank += 1;
            }
            input.extend([key, b"=".as_slice(), value, b"\n"].concat());
        }
        let read = read(&lines_by(before("="), Content::Bytes), &input, piece).unwrap();
        let taken = read.taken.into_iter().filter_map(|taken| taken.key.zip(taken.value));
        assert_eq!((taken.collect::<Vec<_>>(), read.blank), (keyed, blank), "seed {seed}");
    }
}

// ---- JSON
// -------------------------------------------------------------------------------------------------------------

fn random_part(random: &mut StdRng) -> Bytes {
    let text = ["", "k", "ein Späßchen ☕", "a\r\nb\n", "\"{[\\", "]}\\\"", "\u{0}\u{feff}"];
    match random.gen_range(0..6) {
        0 => None,
        1 => Some(random_bytes(random, b"\xff\x00\n\"\\{}a", 12)),
        _ => Some(text.choose(random).expect("a text").as_bytes().to_vec()),
    }
}

/// Records as a reader gets them.
fn random_records(random: &mut StdRng) -> Vec<Record> {
    let mut builder = BatchBuilder::new();
    for _ in 0..random.gen_range(1..8) {
        let headers: Vec<(&str, Bytes)> = (0..random.gen_range(0..4))
            .map(|_| (*["", "trace", "trace", "ü\n"].choose(random).expect("a name"), random_part(random)))
            .collect();
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_deref())).collect();
        let (key, value) = (random_part(random), random_part(random));
        let (key, value, timestamp) = (key.as_deref(), value.as_deref(), TimestampMs(random.gen_range(0..1 << 40)));
        builder.push(RecordRef { key, value, headers: &headers, timestamp }).expect("a record");
    }
    records(&builder.build()).collect()
}

fn taken(record: &Record, partition_kept: Option<u32>) -> Taken {
    let owned = |part: &Option<bytes::Bytes>| part.as_ref().map(|part| part.to_vec());
    let headers = record.headers.clone().map(|header| (header.key_text().to_string(), owned(&header.value)));
    Taken { key: owned(&record.key), value: owned(&record.value), headers: headers.collect(), partition_kept }
}

/// The records as `read -o json` prints them, and as people save that.
fn saved(random: &mut StdRng, records: &[Record], partition: u32) -> String {
    let records = records.iter().map(|record| JsonRecord::of("t", partition, TimestampMs(7), record));
    let compact: Vec<String> = records.map(|record| serde_json::to_string(&record).expect("JSON")).collect();
    let values = compact.iter().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON"));
    let pretty: Vec<String> = values.map(|value| serde_json::to_string_pretty(&value).expect("JSON")).collect();
    let text = match random.gen_range(0..6) {
        0 => pretty.join("\n"),
        1 => format!("[\n{}\n]\n", pretty.join(",\n")),
        2 => format!("[{}]", compact.join(", ")),
        3 => compact.concat(),
        4 => compact.join("\n\n  \n") + "\n\n",
        _ => compact.join("\n") + "\n",
    };
    let text = if random.gen() { text.replace('\n', "\r\n") } else { text };
    if random.gen() {
        format!("\u{feff}{text}")
    } else {
        text
    }
}

#[test]
fn records_that_were_read_as_json_are_appended_as_they_were() {
    for seed in 0..3_000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (records, partition, kept) = (random_records(random), random.gen_range(0..3), random.gen::<bool>());
        let text = saved(random, &records, partition);
        let rules = JsonRules { partitions_kept: kept.then_some(3), repeatable: true };
        let read = read(&Form::Json(rules), text.as_bytes(), random.gen_range(1..200));
        let read = read.unwrap_or_else(|error| panic!("seed {seed}: {error}: {text}"));
        let expected: Vec<Taken> = records.iter().map(|record| taken(record, kept.then_some(partition))).collect();
        assert_eq!(read.taken, expected, "seed {seed}: {text}");
    }
}

#[test]
fn damaged_json_is_refused_at_a_place_that_exists_or_is_still_json() {
    let mut refused = 0;
    for seed in 0..5_000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let records = random_records(random);
        let mut text = saved(random, &records, 0).into_bytes();
        let at = random.gen_range(0..text.len());
        match random.gen_range(0..3) {
            0 => text.truncate(at),
            1 => text[at] = *b"\"\\{}[],:x\n\xff".choose(random).expect("a byte"),
            _ => drop(text.remove(at)),
        }
        match read(&json(), &text, random.gen_range(1..200)) {
            Ok(read) => assert!(read.taken.len() <= records.len(), "seed {seed}"),
            Err(InputError::Json { line, column, .. }) => {
                refused += 1;
                let lines: Vec<&[u8]> = text.split(|byte| *byte == b'\n').collect();
                let place = lines.get(line as usize - 1).unwrap_or_else(|| panic!("seed {seed}: no line {line}"));
                assert!(column >= 1 && column as usize <= place.len() + 1, "seed {seed}: no column {column} in {line}");
            }
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert!(refused > 3_000, "{refused} of 5,000 were refused");
}

#[test]
fn wrong_json_is_refused_with_line_column_and_cause() {
    for (input, place, part) in [
        (r#"{"key":"a","vaule":"b"}"#, "line 1, column 18", "unknown field `vaule`"),
        ("{\"value\":\"é\"}\n{\"value\":\"é\",\"x\":1}", "line 2, column 16", "unknown field `x`"),
        (r#"{"key":"a"}"#, "line 1, column 11", "missing field `value`"),
        (r#"{"value":{"a":1},"x":1}"#, "line 1, column 9", "expected a string"),
        (r#"{"value":"a","partition":-1}"#, "line 1", "-1"),
        (r#"{"value":"a","headers":"b"}"#, "line 1", "expected a sequence"),
        (r#"{"value":"a","encoding":"hex"}"#, "line 1", "unknown variant `hex`"),
        (r#"{"value":"a b","encoding":"base64"}"#, "line 1, column 1", "value is not valid base64"),
        ("{\"value\":\"a\"}\n\n{\"value\":\"b\n{\"value\":\"c\"}\n", "line 3", "control character"),
        ("{\"value\":\"a\"}\n{\"value\":", "line 2, column 1", "truncated"),
        ("[{\"value\":\"a\"}", "line 1, column 1", "truncated"),
        ("[{\"value\":\"a\"},]", "line 1, column 16", "trailing comma"),
        ("[{\"value\":\"a\"}{\"value\":\"a\"}]", "line 1, column 15", "comma is missing"),
        ("{\"value\":\"a\"},\n{\"value\":\"b\"}", "line 1, column 14", "in a list"),
        ("// mine\n{\"value\":\"a\"}", "line 1, column 1", "found '/'"),
        ("```json\n{\"value\":\"a\"}\n```", "line 1, column 1", "found '`'"),
        ("plain text\n", "line 1, column 1", "found 'p'"),
        ("\n\"text\"\n", "line 2, column 1", "expected a record"),
    ] {
        let error = rejection(&json(), input.as_bytes());
        assert!(error.contains(place) && error.contains(part), "{input}: {error}");
    }
    let latin_1 = rejection(&json(), b"{\"value\":\"caf\xe9\"}");
    assert!(latin_1.contains("line 1, column") && latin_1.contains("--encoding"), "{latin_1}");
}

#[test]
fn json_of_other_programs_is_taken_and_what_is_no_text_is_stored_as_json() {
    let kcat = r#"{"topic":"t","partition":1,"offset":7,"tstype":"create","ts":17,"broker":2,"headers":["a","b","c",null],"key":"k","payload":"v"}"#;
    let read = read(&json(), kcat.as_bytes(), 1_000).unwrap();
    let headers = vec![("a".to_string(), Some(b"b".to_vec())), ("c".to_string(), None)];
    let (key, value) = (Some(b"k".to_vec()), Some(b"v".to_vec()));
    assert_eq!(read.taken, [Taken { key, value, headers, partition_kept: None }]);
    for (input, key, value) in [
        (r#"{"key":7,"value":{"b": 1, "a":[2.50]}}"#, "7", r#"{"b": 1, "a":[2.50]}"#),
        (r#"{"key":"k","value":true,"headers":{"trace":"x"}}"#, "k", "true"),
        (r#"{"key":null,"payload":null}"#, "null", "null"),
    ] {
        assert_eq!(pairs(&json(), input), [(key.to_string(), value.to_string())], "{input}");
    }
}

#[test]
fn a_split_inside_quotes_is_doubtful_if_it_affects_the_key() {
    for (key, line, expected) in [
        (field(2, Some(",")), r#""Smith, John",7"#, true),
        (field(4, Some(",")), r#"1,"Smith, John",7"#, true),
        (field(1, Some(",")), r#"7,"Smith, John""#, false),
        (field(2, Some(",")), r#""Smith",7"#, false),
        (before(","), r#" "Smith, John",7"#, true),
        (before(":"), r#"k:{"a":"b:c"}"#, false),
        (field(2, None), r#""John Smith" 7"#, true),
        (field(2, None), r#""GET /path HTTP/1.1" 200"#, false),
    ] {
        assert_eq!(is_doubtful(&lines_by(key, Content::Bytes), line), expected, "{line}");
    }
}

#[test]
fn keys_that_keep_their_quotes_are_doubtful() {
    let table = "\"anna\",1\n\"ben\",2\n";
    assert!(is_doubtful(&lines_by(before(","), Content::Bytes), table));
    assert!(is_doubtful(&lines_by(field(2, Some(",")), Content::Bytes), "1,\"anna\"\n"));
    assert!(!is_doubtful(&lines_by(before(","), Content::Raw), table));
    assert!(!is_doubtful(&lines_by(field(1, None), Content::Bytes), table), "words are no cells");
}

#[test]
fn partitions_are_kept_where_the_topic_has_them() {
    let rules = |partitions_kept, repeatable| Form::Json(JsonRules { partitions_kept, repeatable });
    let two = b"{\"value\":\"a\",\"partition\":0}\n{\"value\":\"b\",\"partition\":2}\n";
    let kept = read(&rules(Some(3), true), two, 1_000).unwrap();
    assert_eq!(kept.taken.iter().map(|taken| taken.partition_kept).collect::<Vec<_>>(), [Some(0), Some(2)]);
    let fewer = rejection(&rules(Some(2), false), two);
    assert!(fewer.contains("line 2") && fewer.contains("partition 2") && fewer.contains("topic alter"), "{fewer}");
    assert!(rejection(&rules(Some(2), false), b"{\"value\":\"a\"}").contains("no \"partition\""));
    // Partitions that are read together come in another order each time.
    assert!(rejection(&rules(None, true), two).contains("--keep-partitions"));
    assert_eq!(read(&rules(None, false), two, 1_000).unwrap().taken.len(), 2);
}

#[test]
fn json_of_other_programs_keeps_its_place_time_and_encoding_and_half_a_header_is_refused() {
    let text = r#"{"partition":1,"ts":17,"payload":"/w==","encoding":"base64","headers":{"b":1,"a":null}}"#;
    let block = json_record(text, JsonRules { partitions_kept: Some(2), repeatable: false }).unwrap();
    let item = block.items().next().unwrap();
    assert_eq!((item.key, item.value), (None, Some(b"\xff".as_slice())));
    assert_eq!(item.headers(), [("a", None), ("b", Some(b"1".as_slice()))]);
    assert_eq!(item.extra.map(|it| (it.partition_kept, it.timestamp)), Some((Some(1), Some(TimestampMs(17)))));
    assert_eq!(item.len(), 4, "headers count");

    let ours = read(&json(), br#"{"payload":"a\tb","headers":[{"key":"h","value":"/w==","encoding":"base64"}]}"#, 9);
    let Taken { value, headers, .. } = ours.unwrap().taken.remove(0);
    assert_eq!((value, headers), (Some(b"a\tb".to_vec()), vec![("h".to_owned(), Some(vec![0xff]))]));
    for wrong in [r#"{"payload":"v","headers":["a"]}"#, r#"{"payload":"v","headers":[null,"a"]}"#, r#"{"ts":1}"#] {
        rejection(&json(), wrong.as_bytes());
    }
}

// ---- limits
// -----------------------------------------------------------------------------------------------------------

#[test]
fn a_record_is_taken_at_each_limit_and_refused_beyond_it() {
    let check = |form: Form, limit: usize, input: &dyn Fn(usize) -> String, why: &str| {
        let [at, beyond] = [limit, limit + 1].map(|size| read(&form, input(size).as_bytes(), usize::MAX).map(drop));
        assert!(
            at.is_ok() && beyond.as_ref().is_err_and(|error| error.to_string().contains(why)),
            "{why}: {at:?}, {beyond:?}"
        );
    };
    let (x, plain) = (|count| "x".repeat(count), || lines_by(LineKey::None, Content::Bytes));
    check(plain(), 16 << 20, &|size| format!("a\n{}\nb", x(size)), "line 2 is longer");
    check(plain(), 16 << 20, &x, "line 1 is longer");
    check(lines_by(before("="), Content::Bytes), 1 << 20, &|size| x(size) + "=v", "line 1 has a key of 1048577");
    check(lines_by(field(2, None), Content::Bytes), 1 << 20, &|size| format!("a {}", x(size)), "has a key of 1048577");
    check(json(), 1 << 20, &|size| format!(r#"{{"key":"{}","value":null}}"#, x(size)), "has a key of 1048577");
    let second = |size: usize| format!(r#"{{"value":"a"}} {{"key":"k","value":"{}"}}"#, x(size - 1));
    check(json(), 16 << 20, &second, "key and value are 16777217 bytes");
    let headers = |count| format!(r#"{{"value":null,"headers":[{}]}}"#, vec![r#""h",null"#; count].join(","));
    check(json(), 100_000, &headers, "100001 headers");
    check(json(), i64::MAX as usize, &|time| format!(r#"{{"value":null,"timestamp":{time}}}"#), "is not a time");

    let endless = format!(r#"{{"value":"{}"#, x(33 << 20));
    let refused = read(&json(), endless.as_bytes(), usize::MAX).unwrap_err();
    assert!(refused.to_string().contains("is longer than 33554432 bytes"), "{refused}");
}

#[test]
fn a_separator_may_be_long_and_a_wrong_line_is_shown_by_its_beginning() {
    let pair = |key: &str, value: &str| [(key.to_owned(), value.to_owned())];
    assert_eq!(pairs(&lines_by(before("::"), Content::Bytes), "a:b::c::d"), pair("a:b", "c::d"));
    assert_eq!(pairs(&lines_by(field(3, Some("::")), Content::Bytes), "a::b::c::d"), pair("c", "a::b::c::d"));
    assert_eq!(pairs(&lines_by(field(1, None), Content::Bytes), " \ta b"), pair("a", " \ta b"));
    let refused = |line: String| rejection(&lines_by(before("="), Content::Bytes), line.as_bytes());
    assert!(refused("é".repeat(40)).ends_with(&format!("\"{}\"", "é".repeat(40))));
    assert!(refused("é".repeat(41)).ends_with(&format!("\"{}...\"", "é".repeat(40))));
    assert!(rejection(&lines_by(before("="), Content::Raw), b"a=1\n \n").contains("line 2"), "blanks are meant too");
}

#[test]
fn an_input_that_fails_is_not_taken_for_ended_and_one_that_is_interrupted_is_read_on() {
    struct FailsOnce(Option<io::ErrorKind>);
    impl Read for FailsOnce {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.take().map_or(Ok(0), |kind| Err(kind.into()))
        }
    }
    let checked = |kind| check(&mut FailsOnce(Some(kind)), Reader::new(&json(), Options::default()), &mut ());
    assert!(checked(io::ErrorKind::Interrupted).is_ok());
    assert!(matches!(checked(io::ErrorKind::Other), Err(InputError::Unreadable(_))));
}

#[test]
fn a_complaint_about_json_names_its_place_once_and_its_way_out() {
    let shape = r#"a record is {"key":"k","value":"v"}"#;
    for (input, expected) in [
        (r#"  {"key":"a"}"#, "line 1, column 13: missing field `value`; null makes a tombstone"),
        ("  {\n\"value\" 1}", "line 2, column 9: expected `:`"),
        (r#"{"value" 1"#, "line 1, column 10: expected `:`"),
        ("{\"value\":\"a\nb\"}", r"line 1, column 11: control character (\u0000-\u001F) found while parsing a string"),
        ("{\n\"value\":\"a\\\"b\"} x", &format!("line 2, column 17: expected a record, found 'x'; {shape}")),
        (" é", &format!("line 1, column 2: expected a record; {shape}")),
    ] {
        for piece in [1, 1_000] {
            assert_eq!(read(&json(), input.as_bytes(), piece).unwrap_err().to_string(), expected, "{input}");
        }
    }
}

#[test]
fn a_record_is_taken_as_soon_as_it_is_whole() {
    /// The reader must not wait for what comes behind.
    struct Pauses;
    impl Read for Pauses {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::WouldBlock.into())
        }
    }
    for (form, input) in [(lines_by(LineKey::None, Content::Bytes), "a\n"), (json(), r#"{"value":"1234"}"#)] {
        let block = Reader::new(&form, Options::default()).next(&mut input.as_bytes().chain(Pauses)).unwrap().unwrap();
        assert_eq!(block.items().count(), 1, "{input}");
    }
}

#[test]
fn only_the_beginning_of_an_input_has_a_mark() {
    let text = lines_by(LineKey::None, Content::Text);
    assert_eq!(read(&text, "abc\n\u{feff}\n".as_bytes(), 4).unwrap().taken[1].value, Some("\u{feff}".into()));
    assert_eq!(values(&text, "abcd"), ["abcd"]);
    let raw = lines_by(field(2, None), Content::Raw);
    assert_eq!(pairs(&raw, "\na b\r\n"), [("b\r".to_owned(), "a b\r".to_owned())]);
}

/// Sessions store digests of fingerprints, so a later release must compute the same.
#[test]
fn a_fingerprint_covers_all_that_the_input_says_of_a_record_and_never_changes() {
    let fingerprint = |text| json_record(text, JsonRules::default()).unwrap().items().next().unwrap().fingerprint();
    let distinct = std::collections::BTreeSet::from(
        [
            r#"{"value":"12"}"#,
            r#"{"value":"21"}"#,
            r#"{"key":"","value":"12"}"#,
            r#"{"key":"1","value":"2"}"#,
            r#"{"value":"12","timestamp":7}"#,
            r#"{"value":"12","headers":{"a":"b"}}"#,
        ]
        .map(fingerprint),
    );
    assert_eq!(distinct.len(), 6);
    assert_eq!(fingerprint(r#"{"value":"v","timestamp":7,"headers":{"a":null}}"#), 10_090_658_929_686_988_187);
}

impl Check for () {
    fn record(&mut self, _: &Item<'_>) -> Result<(), Failure> {
        Ok(())
    }
    fn end(&self) -> Result<(), Failure> {
        Ok(())
    }
}

impl Input {
    /// A pipe that gives these bytes.
    pub(crate) fn of_pipe(bytes: impl Read + Send + 'static, form: Form) -> Input {
        let blocks = blocks_of(None::<io::Empty>, bytes, form.clone(), Options::default(), ());
        Input { name: "pipe".into(), is_file: false, form, blocks, held: VecDeque::new(), begun: false }
    }
}

#[tokio::test]
async fn a_pipe_is_held_back_once_up_to_sixteen_mebibytes_if_its_records_can_be_wrong() {
    let bytes = bytes::Bytes::from(vec![0; 8 << 20]);
    let held = async |form, is_file, sizes: &[usize]| {
        let (pipe, blocks) = mpsc::channel(8);
        let mut input = Input { name: String::new(), is_file, form, blocks, held: VecDeque::new(), begun: false };
        sizes
            .iter()
            .for_each(|size| pipe.try_send(Ok(Block { bytes: bytes.slice(..*size), ..Block::default() })).unwrap());
        drop(pipe);
        input.next().await.unwrap().unwrap();
        let held = input.held.len();
        input.next().await.unwrap().unwrap();
        assert_eq!(input.held.len(), held.saturating_sub(1));
        held
    };
    assert!(held(json(), false, &[8 << 20, 8 << 20, 1, 1, 1]).await <= 2);
    assert_eq!(held(json(), true, &[1; 3]).await, 0, "a file was read ahead");
    assert_eq!(held(lines_by(LineKey::None, Content::Bytes), false, &[1; 3]).await, 0);
}

#[tokio::test]
async fn nothing_follows_what_is_wrong() {
    let mut input = Input::of_pipe(Pieces(b"a\nb=1\n", 2), lines_by(before("="), Content::Bytes));
    assert!(input.next().await.unwrap().is_err() && input.next().await.is_none());
}

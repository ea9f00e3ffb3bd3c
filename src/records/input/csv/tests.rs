//! CSV as spreadsheets save it, arriving in pieces of any size.

use super::*;
use crate::input::tests::{is_doubtful, keyed_values, Pieces};
use crate::input::{Form, Options, Reader};
use balsa_schema::{Format, Schema};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{json, Value};
use std::io::Read;

fn form(rules: CsvRules) -> Form {
    Form::Csv(Arc::new(rules))
}

fn keyed(name: &str) -> CsvRules {
    CsvRules { key: Some(KeyField::Name(name.into())), ..CsvRules::default() }
}

fn parse(rules: CsvRules, input: impl AsRef<[u8]>) -> Result<Vec<(String, String)>, String> {
    keyed_values(&form(rules), input.as_ref(), 1)
}

fn random_cell(random: &mut StdRng) -> String {
    let parts = ["007", "a", " ", ",", ";", "\t", "|", "\"", "\n", "\r\n", "\\", "xéx", "x€x"];
    (0..random.gen_range(0..5)).map(|_| *parts.choose(random).unwrap()).collect()
}

#[test]
fn a_table_gives_the_same_records_in_every_dialect_and_encoding() {
    for seed in 0..200 {
        let random = &mut StdRng::seed_from_u64(seed);
        let rows = [(); 3].map(|()| [random_cell(random), random_cell(random) + "k"]);
        let delimiter = *[",", ";", "\t", "|"].choose(random).unwrap();
        let end = *["\n", "\r\n", "\r", "\n \n"].choose(random).unwrap();
        let mut lines = Vec::from_iter(random.gen_bool(0.3).then(|| format!("sep={delimiter}")));
        for row in [["a".to_owned(), "b".to_owned()]].iter().chain(&rows) {
            let cells = row.each_ref().map(|cell| {
                let needs_quotes = cell.contains(['"', '\n']) || cell.contains(delimiter) || cell.trim() != cell;
                let cell = if needs_quotes || random.gen() {
                    format!("\"{}\"", cell.replace('"', "\"\""))
                } else {
                    cell.clone()
                };
                format!("{0}{cell}{0}", ["", " "].choose(random).unwrap())
            });
            lines.push(cells.join(delimiter));
        }
        let text = lines.join(end) + ["", end].choose(random).unwrap();
        let marked = format!("\u{feff}{text}");
        let bytes = match seed % 4 {
            0 => marked.into_bytes(),
            1 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            2 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => text.clone().into_bytes(),
        };
        let has_tab_and_line_end = rows.iter().flatten().any(|cell| cell.contains('\t') && cell.contains('\n'));
        let expected = rows.map(|[a, b]| (b.clone(), json!({"a": a, "b": b}).to_string()));
        let may_span_rows = delimiter == "\t" && has_tab_and_line_end;
        let parsed = keyed_values(&form(keyed("B")), &bytes, random.gen_range(1..60));
        if may_span_rows {
            assert!(parsed.is_err_and(|error| error.contains("may span rows")), "seed {seed}: {text:?}");
            continue;
        }
        assert_eq!(parsed, Ok(expected.to_vec()), "seed {seed}: {text:?}");
    }
}

#[test]
fn the_result_for_any_bytes_does_not_depend_on_their_pieces() {
    let parts: [&[u8]; 12] =
        [b"a", b"b", b",", b";", b"\"", b"\n", b"\r", b" ", b"\xe9", b"\xc3\xa9", b"\xef\xbb\xbf", b"sep="];
    for seed in 0..500 {
        let random = &mut StdRng::seed_from_u64(seed);
        let bytes = Vec::from_iter((0..random.gen_range(0..16)).map(|_| *parts.choose(random).unwrap())).concat();
        assert_eq!(
            parse(CsvRules::default(), &bytes),
            keyed_values(&form(CsvRules::default()), &bytes, 99),
            "seed {seed}"
        );
    }
}

#[test]
fn input_that_would_be_misread_is_rejected_with_its_line() {
    for (input, line, cause) in [
        (&b"a,b\r\n1,\"x\r\ny\"\r\n\r\n2,\"open\r\n3,z"[..], 5, "never closed"),
        (b"\"a,b\n1,2\n", 1, "never closed"),
        (b"a,b\r1,\"open\r2,\"closed\"\r", 2, "quote"),
        (b"a,b\n1,Smith, John\n", 2, "found 3"),
        (b"a,b,c\nSmith, John,2,\n", 2, "found 4"),
        (b"a,b\n1,2\n3", 3, "found 1"),
        (b"a,b\n,2\n", 2, "empty"),
        (b"a,a\n", 1, "two columns"),
        (b"x,y\n", 1, "\"y\""),
        (b"a\nx;y\n", 2, "--skip-lines"),
        (b"a,,\nx,y,z\n", 2, "--skip-lines"),
        (b"a;b,c\n", 1, "--delimiter"),
        (b"a\n\xc3\xa9\n\xe9\n", 3, "--encoding"),
        (b"a\n\xc8\xe2\xe0\xed\n", 2, "--encoding"),
        (b"\xff\xfea\0\n\0b", 2, "--encoding"),
    ] {
        let error = parse(keyed("a"), input).unwrap_err();
        assert!(
            error.starts_with(&format!("line {line}:")) && error.contains(cause),
            "{}: {error}",
            input.escape_ascii()
        );
    }
}

#[test]
fn titles_repeated_headers_empty_rows_and_omitted_columns_are_left_out() {
    let expected = Ok(vec![("1".to_owned(), r#"{"a":"1","b":"2"}"#.to_owned())]);
    assert_eq!(parse(keyed("a"), "a,b,\n,,\n\u{feff}a,b,\n1,2,\n"), expected);
    assert!(parse(keyed("a"), "a,b\n1,2\nB,a\n2,1").unwrap_err().contains("another order"));
    assert_eq!(parse(CsvRules { skip_lines: 2, ..keyed("a") }, "\"title\r\nx,y\r\na;b\r\n1;2"), expected);
    assert_eq!(parse(CsvRules { columns: ["-", "a", "b"].map(String::from).into(), ..keyed("a") }, "0,1,2"), expected);
}

#[test]
fn the_exports_of_pandas_postgresql_and_plain_tab_separated_files_are_read() {
    let value = |rules, text: &str| parse(rules, text).unwrap().remove(0).1;
    assert_eq!(value(keyed("a"), ",a\n0,1"), r#"{"index":"0","a":"1"}"#);
    assert_eq!(value(keyed("a"), "a\tb\n1\t\"x\" y"), r#"{"a":"1","b":"\"x\" y"}"#);
    assert_eq!(value(CsvRules { no_quotes: true, ..keyed("a") }, "a\tb\n1\t\"x"), r#"{"a":"1","b":"\"x"}"#);
    assert_eq!(
        value(CsvRules { columns: ["a", "-"].map(String::from).into(), ..keyed("a") }, "a,pin\n1,2"),
        r#"{"a":"1"}"#
    );
    let schema =
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"},{"name":"s","type":["null","string"]}]}"#;
    for (text, expected) in
        [("n,s\n1,\"\"", json!("")), (",n,s\n0,1,", json!(null)), ("\"n\",\"s\"\n\"1\",\"\"", json!(null))]
    {
        assert_eq!(typed(Format::Avro, schema, text, None).unwrap()["s"], expected, "{text}");
    }
}

#[test]
fn an_ambiguous_file_needs_force() {
    let named = |names: &[&str]| CsvRules { columns: names.iter().map(|it| (*it).into()).collect(), ..keyed("a") };
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"},{"name":"b","type":"string"}]}"#;
    let schema = Schema::parse(Format::Avro, schema, &[]).unwrap();
    let with_schema = || CsvRules { value_types: Some(schema.field_types(None).unwrap()), ..CsvRules::default() };
    for (rules, text, expected) in [
        (keyed("a"), "a\tb\n1\t\"open\n2\tdisk 5\"\n", true),
        (keyed("a"), "a\tb\n1\t\"two\nlines\"\n", false),
        (named(&["a", "b", "-"]), "A,B,x\n1,2,3\n", true),
        (named(&["a"]), "a\n1\n", true),
        (named(&["a"]), "1\na\n", false),
        (CsvRules::default(), "1,ann@example.org\n2,bob@example.org\n", true),
        (CsvRules { constant_key: Some("id".into()), ..CsvRules::default() }, "id,a\n1,2\n", true),
        (with_schema(), ",a\n0,x\n", false),
        (with_schema(), ",a\nMazda,x\n", true),
        (with_schema(), "\"a\",\"b\"\n\"x\",\"\"\n\"y\",z\n", true),
    ] {
        assert_eq!(is_doubtful(&form(rules), text), expected, "{text}");
    }
}

#[test]
fn an_endless_row_is_rejected_after_a_bounded_read() {
    for (start, filler) in [("a\n\"", b'\n'), ("a,b\n", b',')] {
        let mut input = start.as_bytes().chain(std::io::repeat(filler)).take(20 << 20);
        let error = Reader::new(&form(keyed("a")), Options::default()).next(&mut input).unwrap_err();
        assert!(matches!(error, InputError::Invalid { line: 2, .. }) && input.limit() > 0, "{error}");
    }
}

#[test]
fn complete_rows_come_in_bounded_blocks_without_waiting_for_more_input() {
    let text = format!("{}\n{}", "a".repeat(30_000), "1\n".repeat(100));
    let mut input = text.as_bytes().chain(Pieces(b"later\n", 99));
    let (mut reader, mut records) = (Reader::new(&form(CsvRules::default()), Options::default()), 0);
    while records < 100 {
        let block = reader.next(&mut input).unwrap().unwrap();
        assert!(block.weight() < 5 * BLOCK_BYTES);
        records += block.items().count();
    }
    assert_eq!(input.get_ref().1 .0, b"later\n");
}

/// The first row, after encoding and decoding.
fn typed(format: Format, schema: &str, input: &str, decimal_mark: Option<char>) -> Option<Value> {
    let schema = Schema::parse(format, schema, &[]).unwrap();
    let rules = CsvRules { value_types: Some(schema.field_types(None).unwrap()), decimal_mark, ..CsvRules::default() };
    let encoded = schema.encode(1, &parse(rules, input).ok()?[0].1, None).ok()?;
    Some(serde_json::from_str(&schema.decode(&encoded[5..]).unwrap().json).unwrap())
}

#[test]
fn cells_get_the_types_of_the_schema_in_every_format() {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"zip","type":"string"},{"name":"n","type":"int"},
        {"name":"ok","type":["null","boolean"]},{"name":"tags","type":{"type":"array","items":"int"}}]}"#;
    let protobuf =
        r#"syntax = "proto3"; message R { string zip = 1; int32 n = 2; bool ok = 3; repeated int32 tags = 4; }"#;
    let json = r##"{"allOf":[{"properties":{"zip":{},"n":{"$ref":"#/definitions/n"},"tags":{"type":"array"},
        "ok":{"oneOf":[{"type":"null"},{"type":"boolean"}]}}}],"definitions":{"n":{"enum":[7]}}}"##;
    for (format, schema) in [(Format::Avro, avro), (Format::Protobuf, protobuf), (Format::Json, json)] {
        let record = typed(format, schema, "ZIP,n,ok,tags\n007,007,TRUE,\"[1,2]\"", None);
        assert_eq!(record, Some(json!({"zip": "007", "n": 7, "ok": true, "tags": [1, 2]})), "{format:?}");
    }
}

#[test]
fn a_number_or_time_is_converted_only_if_it_has_one_meaning() {
    let time = |base: &str, name: &str| json!({"type": base, "logicalType": name});
    for (field, cell, mark, expected) in [
        (json!("double"), "12,5", None, Some(json!(12.5))),
        (json!("double"), "-1.234,5", None, Some(json!(-1234.5))),
        (json!("double"), "0.125", None, Some(json!(0.125))),
        (json!("double"), "1.5E-01", None, Some(json!(0.15))),
        (json!("double"), "1.234", None, None),
        (json!("double"), "1,234", None, None),
        (json!("double"), "1,234", Some(','), Some(json!(1.234))),
        (json!("double"), "1,5", Some('.'), None),
        (json!("int"), "1,234", Some('.'), Some(json!(1234))),
        (json!("int"), "1.2.3", None, None),
        (json!("int"), "-", None, None),
        (json!("int"), "", None, Some(json!(42))),
        (json!(["int", "null"]), "", None, Some(Value::Null)),
        (json!("long"), "9007199254740993.0", None, Some(json!(9_007_199_254_740_993_u64))),
        (time("int", "date"), "1969-12-31", None, Some(json!(-1))),
        (time("int", "date"), "01/02/2024", None, None),
        (time("int", "date"), "45366", None, None),
        (time("long", "timestamp-millis"), "1797881743250", None, Some(json!(1_797_881_743_250_u64))),
        (time("long", "timestamp-millis"), "1797881743", None, None),
        (time("long", "timestamp-millis"), "20261221193543", None, None),
        (time("long", "timestamp-millis"), "19700102", None, Some(json!(86_400_000))),
        (time("int", "time-millis"), "00:01", None, Some(json!(60_000))),
        (time("long", "timestamp-millis"), "1970-01-01T01:00:02+01:00", None, Some(json!(2_000))),
        (time("long", "timestamp-micros"), "1970-01-01 00:00:02", None, Some(json!(2_000_000))),
        (time("long", "timestamp-millis"), "1970-01-01 00:00:00.0001", None, None),
    ] {
        let fields = json!([{"name": "a", "type": "string"}, {"name": "b", "type": field, "default": 42}]);
        let schema = json!({"type": "record", "name": "R", "fields": fields}).to_string();
        let record = typed(Format::Avro, &schema, &format!("a;b\nx;{cell}"), mark);
        assert_eq!(record.map(|record| record["b"].clone()), expected, "{cell} as {field}");
    }
}

#[test]
fn all_numbers_of_a_file_have_one_decimal_mark() {
    for (input, expected) in [
        ("a,b\n\"1,5\",1.200", Some(json!({"a": 1.5, "b": 1200}))),
        ("a;b\n1.5;1.125", Some(json!({"a": 1.5, "b": 1.125}))),
        ("a,b\n1,1.125", Some(json!({"a": 1, "b": 1.125}))),
        ("a,b\n1,1.200\n2,\"1,5\"", None),
        ("a,b\n1,2.000", None),
    ] {
        assert_eq!(
            typed(Format::Json, r#"{"additionalProperties":{"type":"number"}}"#, input, None),
            expected,
            "{input}"
        );
    }
}

#[test]
fn a_protobuf_timestamp_accepts_a_spreadsheets_time() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message R { google.protobuf.Timestamp at = 1; }"#;
    let record = typed(Format::Protobuf, schema, "at\n2026-12-21 19:35:43", None);
    assert_eq!(record, Some(json!({"at": "2026-12-21T19:35:43Z"})));
}

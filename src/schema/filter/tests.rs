//! What filters select, and what they refuse.

use super::*;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

const ORDER: &str = r#"{"id": 12345678901234567891, "total": "211.90", "paid": true, "note": null, "key": "inner",
    "giftCodes": [], "path": "C:\\Users", "score": NaN, "limit": Infinity, "url": "https://a.example/?b=1",
    "customer": {"country": "NO", "name": "\u00c5se", "a.b": 1}, "at": "2026-12-21T19:35:43Z",
    "items": [{"sku": "tea", "count": 2}, {"sku": "mug", "count": -1.5e1}]}"#;

fn selects(filter: &str, value: &str) -> bool {
    let headers = vec![(&b"trace.id"[..], Some(&b"\xffAbc"[..])), (b"try", Some(b"3")), (b"none", None)];
    let record = Displayed { key: Some(br#""k-7""#), value: Some(value.as_bytes()), headers, ..Displayed::default() };
    filter.parse::<Filter>().unwrap_or_else(|error| panic!("{filter}: {error}")).matches(&record)
}

#[test]
fn each_kind_of_term_selects_one_record_and_not_its_neighbour() {
    for (selecting, missing) in [
        ("211.90", "211.91"),
        ("TEA mug abc trace K-7", "tea coffee"),
        (r#"customer.country = "NO""#, "customer.country = no"),
        ("customer.country=\u{201c}NO\u{201d}", "country == 'NO'"),
        ("åse value:åse", "åsa"),
        ("gift_codes:*", "giftCodes = null"),
        ("total > 200", "total > 1000"),
        ("total = 211.9", "total = '211.9'"),
        ("id > 12345678901234567890", "id <= 12345678901234567890"),
        ("items.count = -15", "items.count < -15"),
        ("items.sku != 1", "items.sku > 1"),
        ("paid = true && note = null && absent = null", "absent != 1"),
        ("customer:* and paid != null", "note:* or headers.none:*"),
        ("customer.name:åS", "customer.name:NO"),
        (r#"customer."a.b" = 1 customer.a.b = 1"#, "customer.a = 1"),
        ("items.1.sku = mug", "items.0.sku = mug"),
        (r"customer.name = '\u00c5se' path = 'C:\Users' paid = True", r"customer.name = '\u00c5s'"),
        ("at > 2026-12-21T20:00+01:00 at > '2026-12-21 12:00'", "at >= 2026-12-21T19:35:43.5Z"),
        ("total < 1_000 limit > 1e99", "score > 0 OR score <= 0"),
        ("https://a.example/?b=1", "https://a.example/c"),
        ("at >= 2026-12-21T19:00", "at < 2026-12-21"),
        (r#"key = k-7 AND key = "\"k-7\"" AND value.key = inner"#, "key = inner OR key != k-7"),
        ("headers.trace.id:abc headers.try >= 3", "headers.try > 10"),
        ("NOT (paid = false OR total < 0)", "not tea"),
    ] {
        assert!(selects(selecting, ORDER), "{selecting}");
        assert!(!selects(missing, ORDER), "{missing}");
    }
    assert!(selects("value > 2026-01-01", "9999-12-31T23:59:59Z") && selects("value > '4711-01'", "4711-13"));
    assert!(selects("value = 'plain text' AND total = null", "plain text"));
    assert!(!selects("value = 1", &format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000))));
}

#[test]
fn text_equals_a_number_only_if_both_are_written_plainly() {
    let equals = |text: &str, literal: &str| {
        let record = format!(r#"{{"s": "{text}"}}"#);
        let is_equal = selects(&format!("s = {literal}"), &record);
        assert_ne!(selects(&format!("s != {literal}"), &record), is_equal, "{text} and {literal}");
        is_equal
    };
    for (text, literal) in [("12e2", "1200"), ("0e4621", "0"), ("007", "7"), ("+47", "47"), ("5.", "5")] {
        assert!(!equals(text, literal) && !equals(literal, text), "{text} and {literal}");
    }
    assert!(equals("12e2", "12e2") && equals("-0.50", "-0.5") && equals("1200.0", "1200"));
    assert!(selects("n = 1200 s < 0.1", r#"{"n": 12e2, "s": "1e-05"}"#));
}

#[test]
fn what_could_be_misunderstood_is_refused() {
    let (deep, long) = ("(".repeat(1_000), "a".repeat(FILTER_BYTES_MAX + 1));
    for text in [
        "",
        "a AND b OR c",
        "a b || c",
        "a =",
        "(a",
        "a)",
        "'a",
        "a LIKE 'b'",
        "a[0] = 1",
        "a = b*",
        "a > 1,5",
        "a > null",
        "a AND",
        "-a",
        "a.contains(b)",
        "$.a = 1",
        "10:00",
        &deep,
        &long,
    ] {
        assert!(text.parse::<Filter>().is_err(), "{text}");
    }
}

#[test]
fn a_comparison_that_never_makes_sense_fails_and_a_missing_field_is_a_warning() {
    let verdict = |text: &str| {
        let mut filter: Filter = text.parse().unwrap();
        for value in [ORDER, r#"{"total": "unknown"}"#] {
            filter.matches(&Displayed { value: Some(value.as_bytes()), ..Displayed::default() });
        }
        (filter.check().is_ok(), filter.warnings().len())
    };
    for text in [
        "id < 2020-01-01",
        "at > yesterday",
        "at = 2026-12-21",
        "paid = yes",
        "items.sku = 't*'",
        "customer = 1",
        "offset = 0",
    ] {
        assert_eq!(verdict(text), (false, 1), "{text}");
    }
    assert_eq!(
        ["id = 0 AND totl > 1", "total > 999", "id = 0 AND note = x"].map(verdict),
        [(true, 1), (true, 1), (true, 0)]
    );
}

#[test]
fn a_record_that_cannot_be_judged_is_reported() {
    for (text, value, expected) in [
        ("value < 2026-12-21T10:00", "2026-12-21 19:35:43 GMT", (false, 0)),
        ("value < 2026-12-21T10:00", "2026-12-21 07:35:43 PM", (false, 1)),
        ("value >= 2026-12-21 value < 2026-12-22T10:00", "2026-12-21 07:35:43 PM", (true, 0)),
        ("value = 01234", "1234", (false, 0)),
        ("value > 2026-12-15", "2026/12/1", (false, 1)),
        ("value > 06/01/2026", "12/21/2025", (false, 1)),
        ("n = 1", "\0\0\0\0\x63\x02", (false, 2)),
    ] {
        let mut filter: Filter = text.parse().unwrap();
        let is_match = filter.matches(&Displayed { value: Some(value.as_bytes()), ..Displayed::default() });
        assert_eq!((is_match, filter.warnings().len()), expected, "{text} on {value}");
    }
}

#[test]
fn a_schema_gives_fields_their_types_and_defaults() {
    let avro = r#"{"type": "record", "name": "R", "fields": [
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-micros"}]},
        {"name": "days", "type": {"type": "array", "items": {"type": "int", "logicalType": "date"}}},
        {"name": "opens", "type": {"type": "int", "logicalType": "time-millis"}}, {"name": "n", "type": ["int", "double"]}]}"#;
    let protobuf =
        "syntax = 'proto3'; message M { enum S { NEW = 0; OLD = 1; } int64 in_stock = 1; bool paid = 2; S state = 3;
        optional int32 unset = 4; map<string, M> parts = 5; }";
    for (format, schema, json, all, none) in [
        (
            crate::Format::Avro,
            avro,
            r#"{"at": 1797840000000000, "days": [20808], "opens": 34200000, "n": {"int": 7}}"#,
            "at = 2026-12-21T09:00+01:00 at = 1797840000000000 days = 2026-12-21 opens = 9:30 n = 7 n.int = 7",
            "at < 2020-01-01 OR at > 2027 OR days > 2026-12-21 OR opens > 10:00 OR n > 7",
        ),
        (
            crate::Format::Protobuf,
            protobuf,
            r#"{"parts": {"a": {}}}"#,
            "in_stock < 5 inStock = 0 paid = false state = NEW state != OLD parts.a.in_stock = 0",
            "unset = 0 OR paid:* OR parts.b.in_stock = 0 OR state <= OLD",
        ),
    ] {
        let schema = crate::Schema::parse(format, schema, &[]).unwrap();
        let record = Displayed {
            value: Some(json.as_bytes()),
            types: [Declared::Unknown, schema.declared(None)],
            ..Displayed::default()
        };
        assert_eq!([all, none].map(|text| text.parse::<Filter>().unwrap().matches(&record)), [true, false], "{json}");
        for text in ["at:2026-12", "at > 1700000000000000000"].into_iter().filter(|_| format == crate::Format::Avro) {
            let mut filter: Filter = text.parse().unwrap();
            assert!(!filter.matches(&record) && filter.check().is_err(), "{text}");
        }
    }
}

/// A random expression on the field `n`, and whether it holds.
fn expression(rng: &mut StdRng, n: i64, depth: u32) -> (String, bool) {
    if depth == 0 || rng.gen_bool(0.3) {
        let m = rng.gen_range(-12..12) * 10_i64.pow(rng.gen_range(0..2));
        let operators = [("<", n < m), ("<=", n <= m), ("=", n == m), ("!=", n != m), (">=", n >= m), (">", n > m)];
        let (operator, holds) = *operators.choose(rng).unwrap();
        let [space, suffix] = [["", " ", "\n"], ["", ".00", "00e-2"]].map(|all| *all.choose(rng).unwrap());
        return (format!("n{space}{operator}{space}{m}{suffix}"), holds);
    }
    let ((left, a), (right, b)) = (expression(rng, n, depth - 1), expression(rng, n, depth - 1));
    match rng.gen_range(0..3) {
        0 => (format!("({left} AND {right})"), a && b),
        1 => (format!("({left} or {right})"), a || b),
        _ => (format!("NOT {left}"), !a),
    }
}

#[test]
fn random_expressions_have_their_logical_value_and_damaged_ones_never_panic() {
    for seed in 0..3_000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let n = rng.gen_range(-12..12);
        let (text, holds) = expression(rng, n, 3);
        assert_eq!(selects(&text, &format!(r#"{{"n": {n}}}"#)), holds, "seed {seed}: {text} for {n}");
        let mut letters = Vec::from_iter(text.chars());
        for _ in 0..2 {
            *letters.choose_mut(rng).unwrap() =
                *['\\', '"', 'é', '\u{201c}', '.', ':', '(', ')', '*'].choose(rng).unwrap();
        }
        if let Ok(mut filter) = String::from_iter(letters).parse::<Filter>() {
            let _ = filter.matches(&Displayed { value: Some(ORDER.as_bytes()), ..Displayed::default() });
        }
    }
}

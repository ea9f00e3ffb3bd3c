//! The rules of Avro schemas, as tables. JSON is written with single quotes.

use super::*;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':20,'scale':2}";
const FIXED: &str = "{'type':'fixed','name':'F','size':2}";
const ENUM: &str = "{'type':'enum','name':'E','symbols':['A','B']}";
const ARRAY: &str = "{'type':'array','items':'int'}";
const MAP: &str = "{'type':'map','values':'int'}";

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str) -> Result<AvroSchema, Violation> {
    AvroSchema::parse(&json(text), &[])
}

fn schema(text: &str) -> AvroSchema {
    parse(text).unwrap_or_else(|violation| panic!("{text}: {violation}"))
}

/// A field is a name, and a type that more attributes may follow.
fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields: Vec<_> = fields.iter().map(|(name, rest)| format!("{{'name':'{name}','type':{rest}}}")).collect();
    format!("{{'type':'record','name':'{name}','fields':[{}]}}", fields.join(","))
}

/// The record `R` with the field `a`.
fn field(rest: &str) -> String {
    record("R", &[("a", rest)])
}

fn with(object: &str, attributes: &str) -> String {
    format!("{{{attributes},{}", &object[1..])
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Violation>, part: &str) {
    let message = result.err().unwrap_or_else(|| panic!("accepted despite: {part}")).to_string();
    assert!(message.contains(&json(part)), "{message} lacks: {part}");
}

#[test]
fn schemas_that_java_clients_register_are_accepted() {
    for text in [
        "/* licence */ {'type':'string', // why\n 'see':'\\'http://x'}",
        "{'type':'error','name':'Größe','namespace':'my-db.1','aliases':['a b'],'fields':[]}",
        "{'type':'bytes','logicalType':'decimal','precision':1,'scale':2}",
        "{'type':'int','logicalType':7}",
        &field("'string','default':null"),
        &field("['null',{'type':'R'}]"),
        &record("R", &[("a", ENUM), ("b", &record("n.S", &[("c", "'E'")]))]),
    ] {
        let canonical = schema(text).canonical(false);
        assert_eq!(schema(&canonical).canonical(false), canonical);
    }
}

#[test]
fn an_invalid_schema_is_refused_with_its_field() {
    for (text, message) in [
        ("{", "invalid JSON"),
        (&field("'Other'"), "a: the type Other is not defined"),
        (&field("['int',{'type':'int','logicalType':'date'}]"), "a: the union has int twice"),
        (&field("[['int']]"), "a: a union cannot"),
        (&field(&field("'int'")), "a: the type R is already defined"),
        (&field("'int','order':'up'"), "a: the order"),
        (&record("R", &[("a", "'int'"), ("a", "'int'")]), "a: the record has this field twice"),
        (&record("1", &[]), "the name '1'"),
        (&with(ENUM, "'default':'C'"), "not a symbol"),
        (&FIXED.replace('2', "-1"), "'size'"),
        (&"[".repeat(10_000), "recursion limit"),
    ] {
        assert_refused(parse(text), message);
    }
}

#[test]
fn references_can_share_types_and_stay_out_of_the_canonical_text() {
    let texts = [("n.A", ENUM), ("n.B", ENUM), ("n.C", "'A'")].map(|(name, a)| json(&record(name, &[("a", a)])));
    let references = texts.each_ref().map(|text| Referenced { name: "common", text });
    let union = AvroSchema::parse(&json("['n.B', 'n.C']"), &references).unwrap();
    assert_eq!(union.canonical(true), json("['n.B','n.C']"));
    assert_eq!(union.decode(&[2, 2]), Ok(json("{'n.C':{'a':{'a':'B'}}}")));
    assert_refused(AvroSchema::parse("[]", &references[2..]), "the reference common is invalid: a:");
}

#[test]
fn a_type_with_two_layouts_is_neither_encoded_nor_decoded() {
    let list = "{'type':'array','items':['null','D']}";
    let first = json(&record("D", &[("a", "'long'"), ("b", list)]));
    for (fields, is_same) in [
        ([("a", "'long', 'default':1"), ("b", list)], true),
        ([("b", list), ("a", "'long'")], false),
        ([("a", "'string'"), ("b", list)], false),
        ([("a", "'long'"), ("b", "{'type':'array','items':['D','null']}")], false),
    ] {
        let parsed =
            AvroSchema::parse(&json(&record("D", &fields)), &[Referenced { name: "D", text: &first }]).unwrap();
        assert_eq!(parsed.decode(&[0, 0]).is_ok(), is_same, "{fields:?}");
        assert_eq!(parsed.encode(&json("{'a':1,'b':[]}")).is_ok(), is_same, "{fields:?}");
    }
}

#[test]
fn canonical_text_keeps_meaning_and_drops_spelling() {
    let a = "{'type':'double'}, 'aliases':['z','y'], 'order':'ascending', 'default':1";
    let parsed = schema(&with(&record("n.R", &[("a", a), ("b", &format!("['n.R', {DECIMAL}]"))]), "'x':1,'doc':'d'"));
    let expected = format!(
        "{{'type':'record','name':'R','namespace':'n','doc':'d','fields':[\
         {{'name':'a','type':'double','default':1,'aliases':['z','y']}},{{'name':'b','type':['R',{DECIMAL}]}}],'x':1}}"
    );
    assert_eq!(parsed.canonical(false), json(&expected));
    assert_eq!(parsed.canonical(true), json(&expected.replace("'z','y'", "'y','z'").replace(":1,", ":1.0,")));
}

#[test]
fn changes_are_compatible_by_the_rules_of_schema_resolution() {
    const YES: Option<(&str, &str)> = None;
    const TYPE: &str = "(TYPE_MISMATCH";
    const MEANING: Option<(&str, &str)> = Some(("", "LOGICAL_TYPE_MISMATCH"));
    let fixed_decimal = |scale: u8| with(FIXED, &format!("'logicalType':'decimal','precision':4,'scale':{scale}"));
    let time = |number: &str, logical: &str| format!("{{'type':'{number}','logicalType':'{logical}'}}");
    let number_or = |logical: &str| format!("['double',{}]", time("long", logical));
    let (int, no_default) = (&field("'int'"), Some(("a", "READER_FIELD_MISSING_DEFAULT_VALUE")));
    let list = |item| record("L", &[("next", "['null','L']"), ("item", item)]);
    let nested = |item| field(&format!("['null',{{'type':'array','items':{}}}]", list(item)));
    let namesakes = format!("[{},{int}]", record("n.R", &[("a", "'null'")]));
    // The old schema, the new one, whether the new reads the old, and whether the old reads the new.
    let changes: &[(&str, &str, _, _)] = &[
        ("'int'", "'long'", YES, Some(("", TYPE))),
        ("'long'", "'float'", YES, Some(("", TYPE))),
        ("'float'", "'double'", YES, Some(("", TYPE))),
        ("'string'", "'bytes'", YES, YES),
        ("'int'", "{'type':'int','logicalType':'date'}", YES, YES),
        (DECIMAL, &DECIMAL.replace("20", "30"), YES, YES),
        (DECIMAL, &DECIMAL.replace(":2}", ":3}"), MEANING, MEANING),
        (DECIMAL, "'bytes'", YES, YES),
        (DECIMAL, "'string'", MEANING, MEANING),
        (&fixed_decimal(2), &fixed_decimal(3), MEANING, MEANING),
        (&time("long", "timestamp-millis"), &time("long", "timestamp-micros"), MEANING, MEANING),
        (&time("long", "timestamp-millis"), &time("long", "local-timestamp-millis"), MEANING, MEANING),
        (&time("int", "time-millis"), &time("long", "time-micros"), MEANING, Some(("", TYPE))),
        (&number_or("timestamp-millis"), &number_or("timestamp-micros"), MEANING, MEANING),
        (&format!("['string',{DECIMAL}]"), &format!("[{DECIMAL},'string']"), YES, YES),
        (ARRAY, MAP, Some(("", TYPE)), Some(("", TYPE))),
        (MAP, &MAP.replace("int", "long"), YES, Some(("[]", TYPE))),
        (&record("R", &[]), int, no_default, YES),
        (&record("R", &[]), &field("['null','int']"), no_default, YES),
        (&record("R", &[]), &field("['null','int'],'default':null"), YES, YES),
        (&record("R", &[]), &field(&with(ENUM, "'default':'A'")), no_default, YES),
        (&record("R", &[]), &field("'string','default':null"), Some(("a", "does not fit")), YES),
        (&record("R", &[]), &field(&format!("{ARRAY},'default':[1,'2']")), Some(("a", "does not fit")), YES),
        (
            &record("R", &[]),
            &field(&format!("{},'default':{{}}", record("S", &[("b", "'int'")]))),
            Some(("a", "does not fit")),
            YES,
        ),
        (
            &record("R", &[]),
            &field(&format!("{},'default':{{'b':1}}", record("S", &[("b", "['null','int']")]))),
            YES,
            YES,
        ),
        (&field("'string'"), &field("'string','default':null"), YES, YES),
        (int, &record("R", &[("b", "'int','aliases':['a']")]), YES, no_default),
        (
            &record("R", &[("a", "'int'"), ("b", "'int','default':0")]),
            &field("'int','aliases':['b']"),
            Some(("a", "several")),
            YES,
        ),
        (int, &with(int, "'namespace':'n'"), YES, YES),
        (int, &with(&int.replace('R', "S"), "'aliases':['R']"), YES, Some(("", "NAME_MISMATCH"))),
        (int, &field("['null','int']"), YES, Some(("a", TYPE))),
        ("['null','int']", "['int','null','string']", YES, Some(("", "MISSING_UNION_BRANCH"))),
        (int, &namesakes, YES, Some(("a", TYPE))),
        (ENUM, &ENUM.replace("'A'", "'C','A'"), YES, Some(("", "MISSING_ENUM_SYMBOLS"))),
        (&with(ENUM, "'default':'A'"), &ENUM.replace("'A'", "'C','A'"), YES, YES),
        (FIXED, &FIXED.replace('2', "3"), Some(("", "FIXED_SIZE")), Some(("", "FIXED_SIZE"))),
        (&nested("'int'"), &nested("'long'"), YES, Some(("a[].item", TYPE))),
    ];
    for (old, new, backward, forward) in changes {
        for (reader, writer, expected) in [(new, old, backward), (old, new, forward)] {
            match (schema(reader).incompatibilities(&schema(writer), &Interrupt::default()).as_slice(), expected) {
                ([], None) => {}
                ([found], Some((field, rule))) if found.field == *field && found.rule.contains(rule) => {}
                (found, _) => panic!("{reader} reading {writer}: expected {expected:?}, found {found:?}"),
            }
        }
    }
}

/// A type, a value as the decoder prints it, and its encoding.
fn examples() -> Vec<(String, &'static str, &'static [u8])> {
    vec![
        ("'boolean'".into(), "true", &[1]),
        ("'int'".into(), "64", &[0x80, 1]),
        ("'long'".into(), "-9223372036854775808", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ("'float'".into(), "0.1", b"\xcd\xcc\xcc\x3d"),
        ("['null','double']".into(), "'-Infinity'", b"\x02\0\0\0\0\0\0\xf0\xff"),
        ("['string','float']".into(), "{'float':'NaN'}", b"\x02\0\0\xc0\x7f"),
        ("['null','string']".into(), "'é'", b"\x02\x04\xc3\xa9"),
        ("['int','long']".into(), "{'long':1}", &[2, 2]),
        (format!("['int',{MAP}]"), "{'k':1}", b"\x02\x02\x02k\x02\0"),
        (format!("['int',{MAP}]"), "{'map':{'int':1}}", b"\x02\x02\x06int\x02\0"),
        ("['null','R']".into(), "{'a':null}", &[2, 0]),
        ("'bytes'".into(), "'\\u0000ÿ'", &[4, 0, 255]),
        (ENUM.into(), "'B'", &[2]),
        (ARRAY.into(), "[3,27]", &[4, 6, 0x36, 0]),
        (DECIMAL.into(), "'1.28'", &[4, 0, 128]),
        (DECIMAL.into(), "'0.00'", &[2, 0]),
        (with(FIXED, "'logicalType':'decimal','precision':4,'scale':3"), "'-0.002'", &[255, 254]),
        (with(&FIXED.replace('2', "16"), "'logicalType':'uuid'"), "'11111111-1111-1111-1111-111111111111'", &[17; 16]),
        ("{'type':'long','logicalType':'timestamp-millis'}".into(), "5", &[10]),
    ]
}

#[test]
fn values_round_trip_in_the_encoding_that_apache_avro_uses() {
    for (text, value, bytes) in examples() {
        let (parsed, value) = (schema(&field(&text)), json(&format!("{{'a':{value}}}")));
        assert_eq!(parsed.encode(&value).as_deref(), Ok(bytes), "{text}");
        assert_eq!(parsed.decode(bytes), Ok(value));
        let theirs = apache_avro::Schema::parse_str(&parsed.canonical(false)).unwrap();
        let read = GenericDatumReader::builder(&theirs).build().unwrap().read_value(&mut &*bytes).unwrap();
        assert_eq!(GenericDatumWriter::builder(&theirs).build().unwrap().write_value_to_vec(read).unwrap(), bytes);
    }
}

#[test]
fn top_level_bytes_have_no_length() {
    assert_eq!(schema("'bytes'").decode(b"ab"), Ok(json("'ab'")));
    assert_eq!(schema("'bytes'").encode(&json("'ab'")).unwrap(), b"ab");
}

#[test]
fn an_array_can_have_several_blocks_with_or_without_a_size() {
    assert_eq!(schema(ARRAY).decode(&[1, 2, 2, 2, 4, 0]).unwrap(), "[1,2]");
}

#[test]
fn the_encoder_fills_in_defaults_and_chooses_branches() {
    for (text, value, expected) in [
        ("['null','int'],'default':7", "{}", "7"),
        (&format!("{DECIMAL},'default':'1'"), "{}", "'0.49'"),
        (&format!("['null',{DECIMAL}]"), "{'a':12.5}", "'12.50'"),
        (DECIMAL, "{'a':123456789012345678.91}", "'123456789012345678.91'"),
        (DECIMAL, "{'a':-12345678901234567891e-2}", "'-123456789012345678.91'"),
        ("['float','double']", "{'a':0.1}", "{'float':0.1}"),
        ("['float','double']", "{'a':1234567.891}", "{'double':1234567.891}"),
        ("['float','double']", "{'a':0.1000000000000000000001}", "{'double':0.1}"),
        (&format!("['double',{DECIMAL}]"), "{'a':123456789012345678.91}", "'123456789012345678.91'"),
        ("['null','int']", "{'a':{'int':1}}", "1"),
        ("['int','long']", "{'a':3000000000}", "{'long':3000000000}"),
    ] {
        let parsed = schema(&field(text));
        assert_eq!(parsed.decode(&parsed.encode(&json(value)).unwrap()), Ok(json(&format!("{{'a':{expected}}}"))));
    }
}

#[test]
fn a_value_that_does_not_fit_is_refused_with_its_field() {
    for (text, value, message) in [
        ("'int'", "{}", "a: the field is missing"),
        ("'int','default':null", "{}", "a: the field is missing and its default is invalid"),
        ("'int','default':0", "{'b':1}", "b: the schema has no such field"),
        ("'float'", "{'a':1e39}", "a: expected float"),
        ("['null','R']", "{'a':{'a':true}}", "a.a: expected one of [null, R], found true"),
        (ARRAY, "{'a':[1,3000000000]}", "a[1]: expected int"),
        (MAP, "{'a':{'k':1.5}}", "a['k']: expected int"),
        (ENUM, "{'a':'C'}", "a: 'C' is not a symbol"),
        (FIXED, "{'a':'x'}", "a: F takes 2 bytes"),
        (DECIMAL, "{'a':'1.234'}", "a: the number of digits after the point is 3"),
        (DECIMAL, "{'a':'1e999999999'}", "is not a decimal"),
        (DECIMAL, "{'a':1.0000000000000000001}", "a: the number of digits after the point is 19"),
        (DECIMAL, "{'a':1e999999999}", "a: expected a decimal"),
    ] {
        assert_refused(schema(&field(text)).encode(&json(value)), message);
    }
    assert_refused(schema(&field(ARRAY)).decode(&[4, 2]), "a[1]: the record is truncated");
    assert_refused(schema(&field(ENUM)).decode(&[4]), "a: no enum symbol has the index 2");
    assert_refused(schema(ENUM).decode(&[0, 0]), "only 1 of 2 bytes");
}

/// A union of records that each contain the previous one twice.
fn doubling(levels: usize, leaf: &str) -> AvroSchema {
    let records = (0..=levels).map(|level| {
        let inner = level.checked_sub(1).map_or(leaf.to_owned(), |previous| format!("'T{previous}','default':{{}}"));
        record(&format!("T{level}"), &[("a", &inner), ("b", &inner)])
    });
    schema(&format!("[{}]", records.collect::<Vec<_>>().join(",")))
}

#[test]
fn small_inputs_cannot_cause_unbounded_work() {
    let wide = doubling(40, "'null','default':null");
    assert_refused(wide.decode(&[80]), "too complex");
    assert_refused(wide.encode(&json("{'T40':{}}")), "too complex");
    assert_refused(schema(&ARRAY.replace("int", "null")).decode(b"\xfe\xff\xff\xff\xff\x7f"), "too complex");
    let endless = schema(&field("['R'],'default':{}"));
    assert_refused(endless.decode(&[0; 100]), "nesting");
    assert_refused(endless.encode("{}"), "nesting");
    let forking = schema(&field(&format!("['R',{}]", record("S", &[("a", "['R','S']")]))));
    assert_refused(forking.encode(&json(&format!("{}1{}", "{'a':".repeat(50), "}".repeat(50)))), "too complex");
    assert_eq!(doubling(500, "'int'").incompatibilities(&doubling(500, "'long'"), &Interrupt::default()).len(), 2);
}

#[test]
fn a_mutated_record_is_refused_or_round_trips() {
    let mut random = StdRng::seed_from_u64(1);
    for (text, _, bytes) in examples() {
        let parsed = schema(&field(&text));
        for _ in 0..300 {
            let bytes: Vec<u8> =
                bytes.iter().map(|byte| if random.gen_ratio(1, 3) { random.gen() } else { *byte }).collect();
            let Ok(decoded) = parsed.decode(&bytes) else { continue };
            match parsed.encode(&decoded) {
                Ok(encoded) => assert_eq!(parsed.decode(&encoded), Ok(decoded)),
                // The decoder shows a decimal that exceeds its precision.
                refused => assert_refused(refused, "digits before the point"),
            }
        }
    }
}

#[test]
fn a_mutated_schema_is_refused_or_equals_its_canonical_text() {
    let mut random = StdRng::seed_from_u64(1);
    let words = ["", ".", ".R", "n.R", "n.int", "R", "é", "int", "fixed", "name", "namespace", "default", "'/*", "\\"];
    for (text, ..) in examples() {
        let text = with(&field(&text), "'namespace':'n','aliases':['Q']");
        for _ in 0..100 {
            let mut parts: Vec<&str> = text.split('\'').collect();
            let quoted = random.gen_range(0..parts.len() - 1) | 1;
            parts[quoted] = words.choose(&mut random).unwrap();
            let Ok(parsed) = parse(&parts.join("'")) else { continue };
            let stored = schema(&parsed.canonical(false));
            assert_eq!(stored.canonical(true), parsed.canonical(true));
            assert_eq!(stored.incompatibilities(&parsed, &Interrupt::default()), []);
        }
    }
}

#[test]
fn a_duplicate_key_is_refused() {
    assert_refused(schema(&field("'int'")).encode(&json("{'a':'x','a':1}")), "a: duplicate key");
    assert_refused(schema(&field(MAP)).encode(&json("{'a':{'k':1,'k':2}}")), "a.k: duplicate key");
}

#[test]
fn an_integer_is_exact_or_refused() {
    for schema in ["'long'", "['float','long']", "['double','long']"].map(schema) {
        for number in ["16777217", "9007199254740993", "9223372036854775807", "-9223372036854775807"] {
            let decoded = schema.decode(&schema.encode(number).unwrap()).unwrap();
            assert!(decoded.contains(number), "{number} became {decoded}");
        }
        assert!(schema.encode("9223372036854775809").is_err());
    }
    for number in ["9007199254740993.0", "-9223372036854775809"] {
        assert_refused(schema("'long'").encode(number), "a fraction, an exponent or more than 64 bits");
    }
    assert!(schema("['null','float']").encode("16777217").is_ok());
    assert!(schema("['long','float']").encode(&json("{'float':16777217}")).is_ok());
}

#[test]
fn a_type_is_stored_where_it_is_first_used_and_only_there() {
    let with_types =
        |first: &str, second: &str| record("n.R", &[("a", first), ("b", &record("m.S", &[("c", second)]))]);
    let qualified = ENUM.replace("'E'", "'n.E'");
    let expected = schema(&with_types(ENUM, "'n.E'")).canonical(false);
    for text in [with_types("'E'", &qualified), with_types(ENUM, &qualified)] {
        assert_eq!(schema(&text).canonical(false), expected);
    }
    assert_refused(parse(&with_types(ENUM, &qualified.replace('B', "C"))), "already defined");
    assert!(parse(&with_types("'E'", "'int'")).is_err_and(|violation| violation.lacks_reference));
}

#[test]
fn thirty_optional_records_can_be_nested() {
    let deep = (0..30)
        .fold("'int'".to_owned(), |inner, level| record(&format!("L{level}"), &[("a", &format!("['null',{inner}]"))]));
    let (parsed, value) = (schema(&deep), json(&format!("{}1{}", "{'a':".repeat(30), "}".repeat(30))));
    assert_eq!(parsed.decode(&parsed.encode(&value).unwrap()), Ok(value));
}

#[test]
fn a_union_of_records_prefers_the_branch_that_rounds_nothing() {
    let [a, b] = [("A", "'float'"), ("B", "'long'")].map(|(name, kind)| record(name, &[("x", kind)]));
    let parsed = schema(&format!("[{a},{b}]"));
    for (number, branch) in [("1", 0), ("16777217", 2), ("0.123456789012", 0)] {
        assert_eq!(parsed.encode(&format!("{{\"x\":{number}}}")).unwrap()[0], branch, "{number}");
    }
}

impl AvroSchema {
    pub(super) fn encode(&self, json: &str) -> Result<Vec<u8>, Violation> {
        self.encode_until(json, &Interrupt::default())
    }
}

//! Compares the encoder and the decoder with `prost-reflect`, and tests the values that it gets wrong.

use super::*;
use prost_reflect::DynamicMessage;
use rand::seq::SliceRandom;
use serde_json::{json, Value};

const SCALARS: &str =
    "double float int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string bytes E";
const WELL_KNOWN: &str =
    "Any Timestamp Duration FieldMask Value NullValue Empty Int64Value FloatValue StringValue BoolValue";

/// Each type as a single, repeated, map and oneof field.
fn all_types(syntax: &str) -> (ProtobufSchema, Vec<String>) {
    let well_known = WELL_KNOWN.split(' ').map(|name| format!("google.protobuf.{name}"));
    let types = Vec::from_iter(SCALARS.split(' ').chain(["M"]).map(String::from).chain(well_known));
    let label = if syntax == "proto2" { "optional" } else { "" };
    let fields = types.iter().enumerate().map(|(at, kind)| {
        let (key, [a, b, c, d, e]) =
            (["string", "sint64", "bool"][at % 3], [1, 2, 3, 4, 5].map(|offset| 5 * at + offset));
        format!(
            "{label} {kind} one_{at} = {a}; repeated {kind} list_{at} = {b}; map<{key}, {kind}> map_{at} = {c};
            oneof o{at} {{ {kind} either_{at} = {d}; bool or_{at} = {e}; }}"
        )
    });
    let imports = "any timestamp duration field_mask struct empty wrappers".split(' ');
    let imports = String::from_iter(imports.map(|file| format!("import 'google/protobuf/{file}.proto';")));
    let text = format!(
        "syntax = '{syntax}'; {imports} message M {{ {} }} enum E {{ Z = 0; N = -1; }}",
        String::from_iter(fields)
    );
    (parse(&text), types)
}

fn any_value(random: &mut StdRng, types: &[String], kind: &str, depth: usize) -> Value {
    let options = match kind.trim_start_matches("google.protobuf.") {
        "M" => return any_message(random, types, depth + 1),
        "Any" => json!([{"@type": "x/M", "one2": 1}, {"@type": "x/google.protobuf.Duration", "value": "1s"}]),
        "Timestamp" => json!(["2020-01-02T03:04:05.006Z"]),
        "Duration" => json!(["-1.5s"]),
        "FieldMask" => json!(["a.bC,d", ""]),
        "Value" => json!([null, 1.5, ["a", {"b": true}]]),
        "NullValue" => json!([null]),
        "Empty" => json!([{}]),
        "double" | "float" | "FloatValue" => json!([0, 0.1, -3e30, "NaN", "-Infinity", "2.5"]),
        "bool" | "BoolValue" => json!([true, false]),
        "string" | "StringValue" => json!(["", "\0", "é\"\n"]),
        "bytes" => json!(["", "AA==", "-_8", "+/8="]),
        "E" => json!(["Z", "N", 7, 0]),
        _ => json!([0, 1, "300", -1, 2_147_483_647, -2_147_483_648, 4_294_967_295_u32, u64::MAX, i64::MIN, 1e3, null]),
    };
    options.as_array().unwrap().choose(random).unwrap().clone()
}

fn any_message(random: &mut StdRng, types: &[String], depth: usize) -> Value {
    let mut message = json!({});
    for _ in 0..if depth < 3 { random.gen_range(0..4) } else { 0 } {
        let at = random.gen_range(0..types.len());
        let [one, other] = [(); 2].map(|()| any_value(random, types, &types[at], depth));
        match random.gen_range(0..5) {
            0 => message[format!("one_{at}")] = one,
            1 => message[format!("list{at}")] = json!([one, other][..random.gen_range(0..3)]),
            2 => message[format!("map{at}")] = json!({["", "-5", "true"][at % 3]: one}),
            3 => message[format!("either{at}")] = one,
            _ => message[format!("or{at}")] = json!(false),
        }
    }
    message
}

#[test]
fn records_have_the_bytes_and_the_json_that_prost_reflect_gives_them() {
    for syntax in ["proto2", "proto3"] {
        let ((schema, types), mut earlier, mut accepted) = (all_types(syntax), Vec::new(), 0);
        let message = schema.file.messages().next().unwrap();
        for seed in 0..1_500 {
            let json = any_message(&mut StdRng::seed_from_u64(seed), &types, 0).to_string();
            let theirs = DynamicMessage::deserialize(message.clone(), &mut serde_json::Deserializer::from_str(&json));
            let theirs = theirs.ok().map(|message| message.encode_to_vec());
            assert_eq!(schema.encode(&json, None).ok().map(|ours| ours[1..].to_vec()), theirs, "{syntax}: {json}");
            let Some(bytes) = theirs else { continue };
            // Concatenated messages are merged.
            for bytes in [[&*std::mem::replace(&mut earlier, bytes.clone()), &bytes].concat(), bytes] {
                let theirs = serde_json::to_string(&DynamicMessage::decode(message.clone(), &*bytes).unwrap()).unwrap();
                let ours = schema.json(&[&[0], &*bytes].concat()).unwrap();
                if theirs.contains("null") && (ours.contains("Infinity") || ours.contains("NaN")) {
                    continue; // the library loses these values in a wrapper
                }
                assert_eq!(ours.parse::<Value>().unwrap(), theirs.parse::<Value>().unwrap(), "{syntax}: {json}");
                assert!(ours == theirs || theirs.contains("map") || theirs.contains("\"b\""), "{ours} is not {theirs}");
            }
            accepted += 1;
        }
        assert!(accepted > 500, "{accepted}");
    }
}

#[test]
fn every_value_that_is_printed_is_appended_unchanged() {
    let schema = all_types("proto3").0;
    for json in [r#"{"one0":-0.0,"one1":-0.0}"#, r#"{"one1":3.4028235e+38}"#, r#"{"one17":{},"list17":[{}]}"#] {
        assert_eq!(schema.json(&schema.encode(json, None).unwrap()).unwrap(), json);
    }
    for json in [r#"{"one1":3.5e38}"#, r#"{"one0":"1e999"}"#] {
        assert_refused(schema.encode(json, None), "range");
    }
}

#[test]
fn a_record_of_many_messages_is_decoded_however_many_fields_they_could_have() {
    let fields = String::from_iter((2..5_000).map(|number| format!("bool f{number} = {number};")));
    let schema = proto3(&format!("message M {{ repeated M m = 1; oneof o {{ {fields} }} }}"));
    let json = schema.json(&[vec![0], [10, 0, 16, 1].repeat(90_000)].concat()).unwrap();
    assert_eq!(json.matches("{}").count(), 90_000);
}

#[test]
fn a_small_record_in_nested_groups_is_encoded_only_if_it_can_be_decoded() {
    const GROUPS: usize = 31;
    let (open, close) = ("optional group G = 1 {".repeat(GROUPS), "}".repeat(GROUPS));
    let schema = ProtobufSchema::parse(&format!("message M {{ {open} repeated int32 v = 2; {close} }}"), &[]).unwrap();
    let record = |values| (0..GROUPS).fold(json!({"v": vec![1; values]}), |inner, _| json!({"g": inner})).to_string();
    assert!(schema.json(&schema.encode(&record(100), None).unwrap()).is_ok());
    assert!(schema.encode(&record(31_500), None).is_err());
}

#[test]
fn a_time_is_never_rounded() {
    let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto'; \
        message M { google.protobuf.Timestamp at = 1; google.protobuf.Duration span = 2; }";
    let schema = ProtobufSchema::parse(text, &[]).unwrap();
    for (field, time, is_exact) in [
        ("at", "2026-01-01T00:00:00.123456789+01:00", true),
        ("at", "2026-01-01T00:00:00.1234567891Z", false),
        ("at", "2016-12-31T23:59:60Z", false),
        ("span", "1.000000001s", true),
        ("span", "1.0000000019s", false),
    ] {
        assert_eq!(schema.encode(&json!({field: time}).to_string(), None).is_ok(), is_exact, "{time}");
    }
}

#[test]
fn equal_structs_and_maps_have_equal_bytes_and_equal_json() {
    let schema = proto3(
        "import 'google/protobuf/struct.proto'; message M { google.protobuf.Struct s = 1; map<int32, bool> m = 2; }",
    );
    let members = Vec::from_iter(('a'..='p').map(|key| format!(r#""{key}":[{{"x":null,"y":1.5,"z":"{key}"}}]"#)));
    let sorted = format!(r#"{{"s":{{{}}},"m":{{"10":true,"11":true}}}}"#, members.join(","));
    let reversed = Vec::from_iter(members.into_iter().rev()).join(",");
    let bytes = schema.encode(&format!(r#"{{"m":{{"11":true,"1e1":true}},"s":{{{reversed}}}}}"#), None).unwrap();
    assert_eq!(schema.encode(&sorted, None).unwrap(), bytes);
    assert_eq!(schema.json(&bytes).unwrap(), sorted);
}

#[test]
fn undeclared_fields_are_shown_and_appended_unchanged() {
    let schema = proto3(
        "import 'google/protobuf/wrappers.proto';
        message M { M inner = 1; map<int32, int32> map = 2; google.protobuf.Int32Value wrapped = 3; }",
    );
    // Field 9 in the inner message, then field 8 and an empty group 7 in the outer one.
    let record = [0, 10, 2, 72, 1, 66, 1, b'x', 59, 60];
    let json = schema.json(&record).unwrap();
    assert_eq!(json, r#"{"inner":{"@unknown":"SAE="},"@unknown":"QgF4Ozw="}"#);
    assert_eq!(schema.encode(&json, None).unwrap(), record);
    assert_refused(schema.encode(r#"{"@unknown":"QgU="}"#, None), "truncated");
    for without_a_place in [18, 26] {
        assert_refused(schema.json(&[0, without_a_place, 2, 72, 1]), "has no field 9");
    }
}

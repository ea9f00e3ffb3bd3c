//! The rules of Protobuf schemas: canonical text, compatibility, records and limits.

use prost::Message;
use prost_reflect::prost_types::Any;
use rand::{rngs::StdRng, Rng, SeedableRng};

use super::*;

mod indexes;
mod records;

const ORDER: &str = r#"syntax = "proto3"; package shop; // a comment with a {
    import "google/protobuf/timestamp.proto"; import "google/type/money.proto"; import "confluent/meta.proto";
    option java_package = "com.shop";
    enum State { NEW = 0; PAID = 2 [deprecated = true]; LOST = -1; reserved 5 to max; }
    message Order {
        int64 order_id = 1 [(confluent.field_meta) = { doc: "é \"}\n", tags: ["a", "b"],
            params: [{ key: "z", value: "1" }, { key: "a", value: "2" }] }];
        map<string, Line> by_name = 9;
        message Line { uint32 count = 1; string name = 2; }
        map<int32, bytes> blobs = 8;
        repeated Line lines = 2;
        optional string note = 3 [json_name = "remark"];
        oneof payment { google.type.Money cash = 5; string card = 4; }
        google.protobuf.Timestamp at = 6;
        repeated State states = 7;
        reserved 20, 21 to 30; reserved "old";
    }
    message Receipt { bool ok = 1; }
    service Shop { rpc Buy(stream Order) returns (Receipt) { option deprecated = true; } }"#;

const LEGACY: &str = r#"message M {
        required int32 id = 1 [default = -0x10];
        optional bytes raw = 2 [default = "\xff\0a\\7"];
        optional double low = 3 [default = -inf];
        optional float high = 4 [default = 1e30];
        message Before {}
        repeated group Item = 5 { optional E e = 1 [default = B]; }
        repeated sint32 list = 6 [packed = true];
        map<string, M> more = 7;
        oneof choice { string text = 8; }
        extensions 100 to max;
        enum E { option allow_alias = true; B = 2; A = 1; C = 1; }
    }
    extend M { optional string extra = 100; }"#;

impl ProtobufSchema {
    fn text(&self, normalize: bool) -> String {
        self.canonical(Style { normalize, folds_maps: normalize, is_level_4: false })
    }

    fn json(&self, payload: &[u8]) -> Result<String, Violation> {
        self.decode(payload).map(|decoded| decoded.json)
    }
}

fn parse(text: &str) -> ProtobufSchema {
    ProtobufSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn proto3(body: &str) -> ProtobufSchema {
    parse(&format!("syntax = 'proto3'; {body}"))
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Violation>, reason: &str) {
    let error = result.err().unwrap_or_else(|| panic!("accepted despite: {reason}")).to_string();
    assert!(error.contains(reason), "{error}; expected: {reason}");
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

#[test]
fn canonical_text_has_a_fixed_layout() {
    let expected =
        "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.M b = 2 [deprecated = true];\n  bool a = 1;\n}\n";
    assert_eq!(proto3("package p;message M{M b=2[deprecated=true];/* /* */bool a=1;}").text(false), expected);
}

#[test]
fn text_and_descriptor_have_one_canonical_text_that_loses_nothing() {
    for text in [ORDER, LEGACY] {
        let original = Linker::default().link(text).unwrap();
        assert_eq!(parse(text).file.file_descriptor_proto(), original.file.file_descriptor_proto());
        for (normalize, is_level_4) in [(false, false), (false, true), (true, false), (true, true)] {
            let style = Style { normalize, folds_maps: true, is_level_4 };
            let canonical = original.canonical(style);
            assert_eq!(parse(&original.serialized()).canonical(style), canonical);
            assert_eq!(parse(&canonical).canonical(Style { normalize: false, ..style }), canonical);
        }
    }
    assert!(parse(ORDER).text(false).contains(r#"(confluent.field_meta) = { doc: "é \"}\n", params: { key: "a""#));
}

#[test]
fn an_explicit_map_entry_is_a_map() {
    let explicit =
        "message M { repeated AEntry a = 1; message AEntry { option map_entry = true; string key = 1; M value = 2; } }";
    assert_eq!(proto3(explicit).text(false), proto3("message M { map<string, M> a = 1; }").text(false));
}

#[test]
fn normalization_ignores_the_order_of_fields_but_not_of_messages() {
    let one = proto3("message M { bool a = 1; bool b = 2; reserved 4, 3; } enum E { Z = 0; A = 1; B = -1; }");
    let other = proto3("enum E { Z = 0; B = -1; A = 1; } message M { reserved 3 to 4; bool b = 2; bool a = 1; }");
    assert_ne!(one.text(false), other.text(false));
    assert_eq!(one.text(true), other.text(true));
    assert_ne!(parse("message A {} message B {}").text(true), parse("message B {} message A {}").text(true));
}

#[test]
fn built_in_files_need_no_reference_and_can_be_registered() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text \
        money month phone_number postal_address quaternion timeofday";
    for name in google.split(' ') {
        parse(&format!("import 'google/type/{name}.proto';"));
    }
    proto3("import 'confluent/type/variant.proto'; import 'confluent/types/decimal.proto'; message M { confluent.type.Decimal d = 1; }");
    proto3("package io.confluent; import 'confluent/meta.proto'; option (.confluent.file_meta).doc = 'hidden';");
    for file in parse(ORDER).file.parent_pool().files() {
        parse(&BASE64_STANDARD.encode(file.encode_to_vec()));
    }
}

#[test]
fn built_in_fields_are_numbered_across_types() {
    let schema = parse("import 'google/type/postal_address.proto';");
    let address = schema.file.parent_pool().get_message_by_name("google.type.PostalAddress").unwrap();
    assert_eq!(address.get_field(1).unwrap().name(), "revision");
    assert_eq!(address.get_field(11).unwrap().name(), "organization");
}

#[test]
fn confluents_options_need_no_import_in_any_package() {
    let row = "message Row { int32 n = 1 [(confluent.field_meta) = { params: [{ key: 'k', value: 'int16' }] }]; }";
    for package in ["shop", "io.confluent.shop"] {
        let stored = proto3(&format!("package {package}; {row}")).text(false);
        assert!(stored.contains("int16"), "{stored}");
        let imported = proto3(&format!("package {package}; import 'confluent/meta.proto'; {row}"));
        assert_eq!(stored, imported.text(false));
    }
}

#[test]
fn changes_are_compatible_or_name_the_field_and_rule() {
    // The writer's fields, the reader's, and the violation.
    let proto3 = "
        int32 a = 1; | int32 a = 1; string b = 2; |
        int32 a = 1; string b = 2; | int32 renamed = 1; |
        int32 a = 1; bool b = 2; E c = 3; | uint64 a = 1; int64 b = 2; uint32 c = 3; |
        sint32 a = 1; string b = 2; | sint64 a = 1; bytes b = 2; |
        fixed32 a = 1; fixed64 b = 2; | sfixed32 a = 1; sfixed64 b = 2; |
        string a = 1; repeated M b = 2; | repeated string a = 1; M b = 2; |
        int32 a = 1; optional bool b = 2; | optional int32 a = 1; |
        enum F { X = 0; Y = 1; } F a = 1; | enum F { X = 0; W = 2; } F a = 1; |
        message A {} message B {} | message B {} message C {} message A {} |
        map<string, int32> a = 1; | map<string, int64> b = 1; |
        map<bool, M> a = 1; | message P { bool k = 1; M v = 2; } repeated P a = 1; |
        bool a = 1; | oneof o { bool a = 1; bool b = 2; } |
        oneof o { bool a = 1; bool b = 2; } | oneof p { bool a = 1; bool b = 2; bool c = 3; } |
        oneof o { bool a = 1; bool b = 2; } | bool a = 1; bool b = 2; |
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } bool b = 2; |
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } oneof p { bool b = 2; } |
        oneof o { bool a = 1; bool b = 2; } | |
        oneof o { bool a = 1; bool b = 2; } | oneof p { bool a = 1; } | M.b ONEOF_FIELD_REMOVED
        oneof o { bool a = 1; bool b = 2; } | bool a = 1; | M.b ONEOF_FIELD_REMOVED
        int32 id = 1; int32 _id = 2; | int32 id = 1; string _id = 2; | M._id FIELD_SCALAR_KIND_CHANGED
        int32 a = 1; | sint32 a = 1; | M.a FIELD_SCALAR_KIND_CHANGED
        int32 a = 1; | string a = 1; | M.a FIELD_SCALAR_KIND_CHANGED
        float a = 1; | double a = 1; | M.a FIELD_SCALAR_KIND_CHANGED
        fixed32 a = 1; | fixed64 a = 1; | M.a FIELD_SCALAR_KIND_CHANGED
        map<bool, bool> a = 1; | map<bool, bytes> a = 1; | M.AEntry.value FIELD_SCALAR_KIND_CHANGED
        M a = 1; | bytes a = 1; | M.a FIELD_KIND_CHANGED
        M a = 1; | message N {} N a = 1; | M.a FIELD_NAMED_TYPE_CHANGED
        repeated int32 a = 1; | int32 a = 1; | M.a FIELD_NUMERIC_LABEL_CHANGED
        message N {} | | M.N MESSAGE_REMOVED
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } | M.b ONEOF_FIELD_REMOVED
        bool a = 1; bool b = 2; | oneof o { bool a = 1; bool b = 2; } | M.b MULTIPLE_FIELDS_MOVED_TO_ONEOF
        bool a = 1; oneof o { bool b = 2; } | oneof o { bool a = 1; bool b = 2; } | M.a FIELD_MOVED_TO_EXISTING_ONEOF";
    let proto2 = "
        required bool a = 1; | optional bool a = 1; |
        optional bool a = 1; | required bool a = 1; | M.a REQUIRED_FIELD_ADDED
        | required bool a = 1; | M.a REQUIRED_FIELD_ADDED
        required bool a = 1; | | M.a REQUIRED_FIELD_REMOVED
        optional group A = 1 {} | message A {} optional A a = 1; | M.a FIELD_KIND_CHANGED";
    for (syntax, table) in [("proto3", proto3), ("proto2", proto2)] {
        let schema = |fields| parse(&format!("syntax = '{syntax}'; message M {{ {fields} }} enum E {{ Z = 0; }}"));
        for row in table.trim().lines() {
            let [writer, reader, expected] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
            match (&schema(reader).incompatibilities(&schema(writer))[..], expected.trim().split_once(' ')) {
                ([], None) => {}
                ([found], Some((field, code))) if found.field == field && found.rule.contains(code) => {}
                (found, _) => panic!("{row}: {found:?}"),
            }
        }
    }
    assert!(parse("package a;").incompatibilities(&parse("package b;"))[0].rule.contains("PACKAGE_CHANGED"));
}

#[test]
fn a_change_in_a_reference_is_checked() {
    let with = |text: &str| {
        let references = [Referenced { name: "n.proto", text }];
        ProtobufSchema::parse("import 'n.proto'; message M { optional N n = 1; }", &references).unwrap()
    };
    let writer = with(&proto3("message N { string a = 1; }").serialized());
    assert_eq!(with("message N { optional bool a = 1; }").incompatibilities(&writer)[0].field, "N.a");
}

#[test]
fn records_round_trip() {
    let order = r#"{"orderId":"7","lines":[{"count":2}],"remark":"","cash":{"units":"3"},"at":"2020-01-02T03:04:05Z","states":["PAID",4],"blobs":{"1":"AP8="}}"#;
    for (text, json) in [(ORDER, order), (LEGACY, r#"{"id":1,"item":[{"e":"B"}],"list":[-1,2],"[extra]":"x"}"#)] {
        let schema = parse(text);
        assert_eq!(schema.json(&schema.encode(json, None).unwrap()).unwrap(), json);
    }
}

#[test]
fn message_indexes_count_map_entries_and_survive_normalization() {
    for schema in
        [parse(ORDER), parse(unmarked(&parse(ORDER).text(true))), parse(&parse(&parse(ORDER).serialized()).text(false))]
    {
        for (name, json, payload) in [
            ("Order", r#"{"orderId":"1"}"#, &[0, 8, 1][..]),
            ("shop.Receipt", r#"{"ok":true}"#, &[2, 2, 8, 1]),
            ("Order.Line", r#"{"count":1}"#, &[4, 0, 2, 8, 1]),
        ] {
            assert_eq!(schema.encode(json, Some(name)).unwrap(), payload);
            assert_eq!(schema.json(payload).unwrap(), json);
        }
        assert_eq!(schema.json(&[2, 0]).unwrap(), "{}");
        assert_eq!(schema.json(&[8, 1]).unwrap(), r#"{"orderId":"1"}"#, "as KafkaJS writes it");
        for payload in [&[][..], &[1], &[2, 4], &[4, 0]] {
            assert_refused(schema.json(payload), "indexes");
        }
        assert_refused(schema.encode("{}", Some("google.type.Money")), "no message");
    }
}

#[test]
fn errors_in_records_name_the_field() {
    let schema = parse(ORDER);
    assert_refused(schema.encode(r#"{"lines":[{},{"count":-1}]}"#, None), "lines[1].count: ");
    assert_refused(schema.encode(r#"{"colour":1}"#, None), "colour");
    assert_refused(schema.encode("{} {}", None), "trailing");
    assert_refused(parse(LEGACY).encode("{}", None), "id: the required");
    assert_refused(schema.json(&[0, 18, 3, 18, 1, 255]), "lines.name: invalid utf-8");
    assert_refused(schema.json(&[0, 18, 9]), "lines: the value is truncated");
    assert_refused(schema.json(&[0, 10, 0]), "order_id: the wire type");
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (text, reason) in [
        (" ", "empty"),
        ("nonsense", "neither"),
        ("message M {\n optional bool a; }", "line 2"),
        ("message M {\n optional Missing a = 1; }", "line 2"),
        ("import 'absent.proto'; message M { optional Absent a = 1; }", "absent.proto: the import"),
        ("message a-b {}", "only the name of a package"),
        ("message M { optional bool a_b = 1; optional bool a_b = 2; }", "M.a_b: the name is used twice"),
        ("import public 'default';", "itself"),
        ("edition = '2023';", "editions are not supported"),
        ("message M { option map_entry = true; }", "M: the map"),
        ("message M { reserved 1 to 5, 3; }", "overlap"),
        ("message M { reserved 2147483647; }", "number"),
        ("message M { option message_set_wire_format = true; extensions 4 to 2147483647; }", "number"),
        ("message M { reserved 'a'; optional bool a = 1; }", "M.a: the name is reserved"),
        ("package google.protobuf; message FileOptions {}", "built in"),
    ] {
        assert_refused(ProtobufSchema::parse(text, &[]), reason);
    }
}

#[test]
fn schemas_are_accepted_up_to_the_limits() {
    let option = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; optional string s = 2; }
        extend google.protobuf.FileOptions { optional R r = 5000; } option (r)";
    parse(&parse(&nested("message M {", "", "}", NESTING_MAX)).serialized());
    parse(&parse(&format!("{option} = {};", nested("{ r ", "{}", "}", NESTING_MAX - 1))).serialized());
    parse(&format!("{option} = {{ s: '{0}' }}; // {0}", "aé€😀".repeat(8000)));
    let fields: String = (1..2200).map(|number| format!("optional M f{number} = {number};")).collect();
    for text in [
        nested("message M {", "", "}", NESTING_MAX + 1),
        format!("{option} = {{ {} }};", nested("r <", "", ">", 5000)),
        format!("{option}{} = {{}};", ".r".repeat(5000)),
        format!("message {} {{}}", "M_".repeat(25_000)),
        format!("option a = 0{}.0;", "1".repeat(100_000)),
        format!("message M {{ reserved {} 1; }}", "1,".repeat(1000)),
        format!("package {}; message M {{ {fields} }}", "p".repeat(490)),
    ] {
        assert_refused(ProtobufSchema::parse(&text, &[]), "limit");
    }
}

#[test]
fn public_imports_cannot_multiply() {
    let imports = |count| (0..count).map(|name| format!("import public '{name}';")).collect::<String>();
    let files: Vec<_> = (0..50).map(|name| (name.to_string(), format!("package p; {}", imports(name)))).collect();
    let references: Vec<_> = files.iter().map(|(name, text)| Referenced { name, text }).collect();
    assert_refused(ProtobufSchema::parse("import '49';", &references), "public imports");
}

#[test]
fn records_are_accepted_up_to_the_limits() {
    let schema = proto3("import 'google/protobuf/any.proto'; message M { google.protobuf.Any any = 1; M m = 2; }");
    let json = |depth| nested(r#"{"m":"#, "{}", "}", depth - 1);
    assert_eq!(schema.json(&schema.encode(&json(NESTING_MAX), None).unwrap()).unwrap(), json(NESTING_MAX));
    assert_refused(schema.encode(&json(NESTING_MAX + 1), None), "limit");
    assert_refused(schema.encode(&json(5000), None), "limit");
    let wrap = |value, _| {
        let any = Any { type_url: "type.googleapis.com/M".to_owned(), value };
        [vec![10], any.encode_length_delimited_to_vec()].concat()
    };
    let decode = |body| schema.json(&[vec![0], body].concat());
    assert!(decode((0..31).fold(Vec::new(), wrap)).is_ok());
    assert_refused(decode((0..500).fold(Vec::new(), wrap)), "nesting");
    assert_refused(decode(vec![27; 5000]), "nesting");
    assert_refused(decode([18, 0].repeat(100_000)), "number of messages");
}

#[test]
fn damaged_input_is_refused_or_round_trips() {
    let schema = parse(LEGACY);
    let record = schema.encode(r#"{"id":1,"item":[{"e":"B"}],"list":[1],"more":{"a":{"id":2}}}"#, None).unwrap();
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut damage = |bytes: &[u8]| {
            let mut damaged = bytes.to_vec();
            for _ in 0..random.gen_range(1..3) {
                damaged[random.gen_range(0..bytes.len())] = bytes[random.gen_range(0..bytes.len())];
            }
            damaged
        };
        let descriptor = BASE64_STANDARD.encode(damage(&schema.file.encode_to_vec()));
        for text in [descriptor, String::from_utf8(damage(LEGACY.as_bytes())).unwrap()] {
            let Ok(accepted) = ProtobufSchema::parse(&text, &[]) else { continue };
            let stored = parse(&accepted.text(true));
            assert_eq!(stored.text(true), accepted.text(true), "seed {seed}");
            assert_eq!(stored.incompatibilities(&accepted), [], "seed {seed}");
        }
        if let Ok(json) = schema.json(&damage(&record)) {
            assert!(serde_json::from_str::<serde_json::Value>(&json).is_ok(), "seed {seed}");
        }
    }
}

#[test]
fn uninterpreted_options_in_a_descriptor_are_bounded_too() {
    let file =
        protox::file::File::from_source("a", "import 'confluent/meta.proto'; option (confluent.file_meta) = {};");
    let mut file = file.unwrap().file_descriptor_proto().clone();
    for (value, reason) in [("a {".repeat(5000), "nesting"), (format!("doc: '{}'", "é".repeat(9000)), "non-ASCII")] {
        file.options.as_mut().unwrap().uninterpreted_option[0].aggregate_value = Some(value);
        assert_refused(ProtobufSchema::parse(&BASE64_STANDARD.encode(file.encode_to_vec()), &[]), reason);
    }
}

#[test]
fn an_invalid_import_path_is_named_with_the_rule() {
    for path in ["./dep.proto", "/abs/x", "http://example.invalid/x", "a/../b", r"a\\b", ""] {
        for before in ["import", "// é\r\noption java_package = 'é';\timport public"] {
            let result = ProtobufSchema::parse(&format!("{before} \"{path}\";"), &[]);
            assert_refused(result, &format!("the import \"{path}\" must be a relative path"));
        }
    }
    assert_refused(ProtobufSchema::parse("message M { optional group g = 1 {} }", &[]), "invalid group name");
}

const NUMBERS: &str = "import 'google/protobuf/any.proto'; import 'google/protobuf/wrappers.proto';
    message M { int64 the_id = 1; repeated uint64 list = 2; map<int32, sint64> by = 3; double real = 4;
        google.protobuf.Int64Value boxed = 5; google.protobuf.Any any = 6; int32 small = 7; }";

#[test]
fn a_duplicate_key_is_refused_in_any_spelling() {
    for (json, field) in [
        (r#"{"real":1,"real":2}"#, "real"),
        (r#"{"theId":1,"the_id":2}"#, "the_id"),
        (r#"{"by":{"1":1,"01":2}}"#, "by.1"),
    ] {
        assert_refused(proto3(NUMBERS).encode(json, None), &format!("{field}: duplicate key"));
    }
}

#[test]
fn an_integer_is_exact_or_refused() {
    let schema = proto3(NUMBERS);
    for (json, field) in [
        (r#"{"theId":9223372036854775808.0}"#, "theId"),
        (r#"{"by":{"1":-9223372036854775809}}"#, "by.1"),
        (r#"{"list":[1, 18446744073709551616]}"#, "list[1]"),
        (r#"{"small":1.00000000000000000001}"#, "small"),
        (r#"{"boxed":1e-999}"#, "boxed"),
        (r#"{"any":{"theId":1e-999,"@type":"type.googleapis.com/M"}}"#, "any.theId"),
        (r#"{"any":{"value":1e-999,"@type":"type.googleapis.com/google.protobuf.Int64Value"}}"#, "any.value"),
    ] {
        assert_refused(schema.encode(json, None), &format!("{field}: expected an integer"));
    }
    let json =
        r#"{"theId":-9223372036854775807,"list":[18446744073709551615,1.5E18,9007199254740993.0,-0.0],"real":0.1}"#;
    assert_eq!(
        schema.json(&schema.encode(json, None).unwrap()).unwrap(),
        r#"{"theId":"-9223372036854775807","list":["18446744073709551615","1500000000000000000","9007199254740993","0"],"real":0.1}"#
    );
}

#[test]
fn names_that_connect_takes_from_a_database_are_stored_and_told_apart() {
    for (header, label) in [("syntax = 'proto3';", ""), ("syntax = 'proto3';", "optional"), ("", "optional")] {
        for package in ["shop", "shop-db.2024.orders", "1st-db.public"] {
            let names = ["id", "_id", "ID", "line_1", "line1"];
            let fields =
                String::from_iter((1..).zip(names).map(|(number, name)| format!("{label} int32 {name} = {number};")));
            let stored = parse(&format!(
                "{header} package {package}; message Row {{ {fields} {label} .{package}.Row row = 9; }}"
            ));
            let (text, schema) = (stored.text(false), parse(&stored.serialized()));
            assert!(
                names.iter().all(|name| text.contains(&format!("int32 {name} = "))) && !text.contains("json"),
                "{text}"
            );
            assert!(text.contains(&format!("package {package};")) && schema.text(false) == text, "{text}");
            let payload = schema.encode(r#"{"id":1,"_id":2,"ID":3,"line_1":4,"line1":5,"row":{}}"#, None).unwrap();
            assert_eq!(payload, [0, 8, 1, 16, 2, 24, 3, 32, 4, 40, 5, 74, 0]);
            assert_eq!(schema.json(&payload).unwrap(), r#"{"id":1,"Id":2,"ID":3,"line_1":4,"line1":5,"row":{}}"#);
        }
    }
}

#[test]
fn options_and_imports_that_nothing_defines_are_stored_and_ignored() {
    let text = "syntax = 'proto3'; import 'validate.proto'; message M { int32 n = 1 [(validate.rules).gt = 0]; }";
    let stored = parse(text).text(false);
    assert!(stored.ends_with(text) && parse(&stored).text(true) == stored, "{stored}");
    assert_eq!(parse(&stored).json(&[0, 8, 1]).unwrap(), r#"{"n":1}"#);
    let user = "import 'm.proto'; message User { optional M m = 1; }";
    assert!(ProtobufSchema::parse(user, &[Referenced { name: "m.proto", text: &stored }])
        .is_ok_and(|it| it.verbatim.is_none()));
}

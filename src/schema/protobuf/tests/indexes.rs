//! Which message a record's indexes mean, for each way in which a schema is submitted.

use super::*;

const NESTED: &str =
    "message Deposit { int64 cents = 1; } message Withdrawal { int64 cents = 1; } message Note { string text = 1; }";

fn with_map() -> ProtobufSchema {
    proto3(&format!("message Event {{ map<string, string> labels = 1; {NESTED} }}"))
}

fn with_entry() -> ProtobufSchema {
    let entry = "message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";
    proto3(&format!("message Event {{ repeated LabelsEntry labels = 1; {entry} {NESTED} }}"))
}

/// As Confluent's Java library counts.
fn index_in_text(text: &str, name: &str) -> u8 {
    text.split("message ").skip(2).position(|rest| rest.starts_with(name)).unwrap() as u8
}

/// As the clients count that ask for a descriptor.
fn index_in_descriptor(schema: &ProtobufSchema, name: &str) -> u8 {
    parse(&schema.serialized())
        .file
        .messages()
        .next()
        .unwrap()
        .child_messages()
        .position(|it| it.name() == name)
        .unwrap() as u8
}

#[test]
fn a_message_has_the_index_that_its_producer_counts() {
    let (plain, by_config) = (Style::default(), Style { normalize: true, ..Style::default() });
    let by_client = Style { folds_maps: true, ..by_config };
    for (submitted, style, index) in [
        (with_entry(), plain, 1),
        (parse(&with_map().serialized()), plain, 1),
        (with_entry(), by_config, 1),
        (with_entry(), by_client, 0),
        (with_map(), plain, 0),
    ] {
        let text = submitted.canonical(style);
        let stored = parse(&text);
        assert_eq!(stored.canonical(style), text);
        assert_eq!([index_in_text(&text, "Deposit"), index_in_descriptor(&stored, "Deposit")], [index; 2], "{text}");
        let payload = stored.encode(r#"{"cents":1}"#, Some("Event.Deposit")).unwrap();
        assert_eq!(payload, [4, 0, 2 * index, 8, 1], "{text}");
        let decoded = stored.decode(&payload).unwrap();
        assert!(decoded.message.unwrap() == "Event.Deposit" && decoded.other_message.is_none(), "{text}");
        assert!(!has_unknown_indexes(&text));
    }
}

#[test]
fn an_index_that_can_mean_two_messages_names_both_unless_only_one_fits() {
    let (level_4, level_5) = (with_entry().canonical(LEVEL_4), with_map().text(false));
    assert!(has_unknown_indexes(&level_4) && index_in_descriptor(&parse(&level_4), "Deposit") == 1);
    for (text, index, body, expected) in [
        (&level_4, 0, &[8, 1][..], ("Deposit", None)),
        (&level_4, 1, &[8, 1], ("Deposit", Some("Withdrawal"))),
        (&level_5, 1, &[8, 1], ("Withdrawal", Some("Deposit"))),
        (&level_4, 2, &[10, 0], ("Note", None)),
        (&level_5, 2, &[8, 1], ("Withdrawal", None)),
        (&level_5, 3, &[10, 0], ("Note", None)),
    ] {
        let decoded = parse(text).decode(&[&[4, 0, 2 * index], body].concat()).unwrap();
        let full_name = |name| format!("Event.{name}");
        assert_eq!((decoded.message, decoded.other_message), (Some(full_name(expected.0)), expected.1.map(full_name)));
    }
}

#[test]
fn only_a_map_field_before_a_message_of_its_own_parent_is_disputed() {
    for (body, is_disputed) in [
        ("message M { map<bool, bool> a = 1; oneof o { bool b = 2; } message N {} }", true),
        ("message M { message N { map<bool, bool> a = 1; message O {} } }", true),
        ("message M { message N {} map<bool, bool> a = 1; enum E { Z = 0; } } message O { message P {} }", false),
        ("message M { message N { map<bool, bool> a = 1; } message O {} }", false),
    ] {
        assert_eq!(has_disputed_indexes(&proto3(body).text(false)), is_disputed, "{body}");
    }
}

#[test]
fn a_file_has_one_identity_however_java_prints_it() {
    let (oneof, map, nested) = ("oneof o { bool a = 1; }", "map<bool, bool> b = 2;", "message N {}");
    let [file, printed] = [[oneof, nested, map], [map, oneof, nested]]
        .map(|parts| proto3(&format!("message M {{ {} }}", parts.concat())));
    let identity = |schema: &ProtobufSchema| schema.identity(Style::default()).unwrap();
    assert_eq!([identity(&printed), identity(&parse(&file.serialized()))], [identity(&file), identity(&file)]);
    assert_ne!(identity(&with_entry()), identity(&with_map()), "their indexes differ");
}

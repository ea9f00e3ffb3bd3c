//! Decides whether one schema can read another's records, by Confluent's rules and "Updating A Message Type" in the
//! Protobuf language guide. Messages are matched by name, and fields by number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::names::declared;
use super::print::{declared_oneof, type_name};
use super::{Violation, VIOLATIONS_MAX};

pub(super) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Violation> {
    let (read, written) = (reader.package_name(), writer.package_name());
    if read != written {
        let rule = format!("the reader's package is '{read}', but the writer's is '{written}' (PACKAGE_CHANGED)");
        return vec![Violation::new("", rule)];
    }
    let mut comparison = Comparison::default();
    let messages = writer.parent_pool().all_messages().filter(|message| message.parent_file() == *writer);
    for written in messages.filter(|message| !message.is_map_entry()) {
        match reader.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => comparison.enqueue(read, written),
            None => comparison.report(written.full_name(), "the reader lacks this message", "MESSAGE_REMOVED"),
        }
    }
    while let Some((read, written)) = comparison.pending.pop_front() {
        comparison.compare_fields(&read, &written);
        comparison.compare_oneofs(&read, &written);
    }
    comparison.violations
}

#[derive(Default)]
struct Comparison {
    /// A queue instead of recursion, because a chain of messages can be as long as the schema.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: BTreeSet<(String, String)>,
    violations: Vec<Violation>,
}

impl Comparison {
    fn enqueue(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.pending.push_back((reader, writer));
        }
    }

    /// `code` is Confluent's name for the rule, which users search for.
    fn report(&mut self, field: &str, rule: &str, code: &str) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation::new(declared(field), format!("{rule} ({code})")));
        }
    }

    fn compare_fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;
        for read in reader.fields().filter(is_required) {
            if !writer.get_field(read.number()).is_some_and(|written| is_required(&written)) {
                self.report(
                    read.full_name(),
                    "the reader requires a field that the writer can omit",
                    "REQUIRED_FIELD_ADDED",
                );
            }
        }
        for written in writer.fields() {
            match reader.get_field(written.number()) {
                Some(read) => self.compare_types(&read, &written),
                None if is_required(&written) => {
                    self.report(written.full_name(), "the reader lacks this required field", "REQUIRED_FIELD_REMOVED");
                }
                None => {}
            }
        }
    }

    fn compare_types(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        let code = match (reader.kind(), writer.kind()) {
            (Kind::Message(read), Kind::Message(written)) if reader.is_group() == writer.is_group() => {
                // A map's entry is named after its field, which may be renamed.
                let are_entries = (reader.is_map() || writer.is_map()) && read.fields().len() == written.fields().len();
                if are_entries || read.full_name() == written.full_name() {
                    return self.enqueue(read, written);
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => "FIELD_KIND_CHANGED",
            (read, written) if encoding(&read) != encoding(&written) => "FIELD_SCALAR_KIND_CHANGED",
            (read, _) if encoding(&read) != Kind::Bytes && reader.is_list() != writer.is_list() => {
                "FIELD_NUMERIC_LABEL_CHANGED"
            }
            _ => return,
        };
        let rule =
            format!("field {} is written as {}, but read as {}", reader.number(), describe(writer), describe(reader));
        self.report(reader.full_name(), &rule, code);
    }

    fn compare_oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let oneof_of = |field: &FieldDescriptor| declared_oneof(field).map(|oneof| oneof.name().to_owned());
        // For each of the reader's oneofs, the fields that the writer has too, as the writer declares them.
        let mut shared = BTreeMap::<String, Vec<FieldDescriptor>>::new();
        for read in reader.fields() {
            if let Some(oneof) = oneof_of(&read) {
                shared.entry(oneof).or_default().extend(writer.get_field(read.number()));
            }
        }
        // A oneof may be removed as a whole. Otherwise a reader would take a record with the lost field for one with none.
        let remaining = writer.fields().filter(|written| reader.get_field(written.number()).is_some());
        let remaining: BTreeSet<String> = remaining.filter_map(|written| oneof_of(&written)).collect();
        for written in writer.fields().filter(|written| reader.get_field(written.number()).is_none()) {
            if let Some(oneof) = oneof_of(&written).filter(|it| remaining.contains(it) || shared.contains_key(it)) {
                let rule = format!("the reader lacks this field of the oneof {oneof}");
                self.report(written.full_name(), &rule, "ONEOF_FIELD_REMOVED");
            }
        }
        for (oneof, fields) in &shared {
            let Some(kept) = fields.iter().min_by_key(|field| oneof_of(field).is_none()) else { continue };
            let existing = oneof_of(kept);
            let code =
                if existing.is_some() { "FIELD_MOVED_TO_EXISTING_ONEOF" } else { "MULTIPLE_FIELDS_MOVED_TO_ONEOF" };
            let rule = format!(
                "the writer can set this field and {}, but the reader's oneof {oneof} keeps only one",
                declared(kept.name())
            );
            for moved in
                fields.iter().filter(|field| *field != kept && (existing.is_none() || oneof_of(field) != existing))
            {
                self.report(moved.full_name(), &rule, code);
            }
        }
    }
}

/// One representative of each set of interchangeable types.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let repeated = if field.cardinality() == Cardinality::Repeated { "repeated " } else { "" };
    let group = if field.is_group() { "group " } else { "" };
    format!("{repeated}{group}{}", type_name(field.field_descriptor_proto()).trim_start_matches('.'))
}

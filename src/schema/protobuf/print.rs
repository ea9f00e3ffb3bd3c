//! Prints a linked file as canonical `.proto` text.
//!
//! The registry compares stored texts, so a change to this output gives known schemas new ids.
//!
//! Invariant: every message keeps its index, because records name their message by it. Map fields and groups declare
//! messages implicitly, and some clients count these too; see `indexes`.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::names::{camel_case, declared, has_replaced_json_name};
use super::options::{quote, OptionPrinter};
use super::{join, ProtobufSchema, Style, SCHEMA_BYTES_MAX};

/// Where map fields and groups stand among the nested messages.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Layout {
    /// Where they were, since the clients that parse the text with `protoc`'s rules count them.
    Stored,
    /// Before all of them, as Confluent's registry prints a schema.
    Confluent,
}

/// A result longer than [`SCHEMA_BYTES_MAX`] may be incomplete.
pub(super) fn file(schema: &ProtobufSchema, style: Style, layout: Layout) -> String {
    let file = &schema.file;
    let (options, syntax) = (OptionPrinter::new(file.parent_pool()), file.syntax());
    let spelled_out = if style.folds_maps || style.is_level_4 { BTreeSet::new() } else { counted_entries(schema) };
    let mut printer = Printer { text: String::new(), depth: 0, syntax, style, layout, spelled_out, options };
    printer.header(file);
    // Messages precede enums, because the KafkaJS client takes the first declaration as the record's type.
    let extensions = printer.extensions(file.extensions());
    printer.scope(file.package_name(), &extensions, file.messages());
    printer.enums(file.enums());
    for service in printer.ordered(file.services(), |service| service.name().to_owned()) {
        printer.service(&service);
    }
    printer.text
}

/// The map entries that were submitted as messages, in those messages where folding them would change an index.
fn counted_entries(schema: &ProtobufSchema) -> BTreeSet<String> {
    let mut entries = BTreeSet::new();
    for message in schema.file.parent_pool().all_messages().filter(|message| message.parent_file() == schema.file) {
        let nested = Vec::from_iter(message.child_messages().filter(|it| !schema.folded.contains(it.full_name())));
        if nested.windows(2).any(|pair| pair[0].is_map_entry() && !pair[1].is_map_entry()) {
            entries.extend(nested.iter().filter(|it| it.is_map_entry()).map(|it| it.full_name().to_owned()));
        }
    }
    entries
}

/// The oneof that the text declares, as opposed to the one that proto3's `optional` implies.
pub(super) fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

pub(super) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.to_owned(),
    }
}

/// A field or an extension.
struct Field {
    proto: FieldDescriptorProto,
    kind: Kind,
    default: Option<Value>,
    options: DynamicMessage,
}

impl From<FieldDescriptor> for Field {
    fn from(field: FieldDescriptor) -> Field {
        let proto = field.field_descriptor_proto().clone();
        let default = proto.default_value.is_some().then(|| Value::default_value_for_field(&field));
        Field { proto, kind: field.kind(), default, options: field.options() }
    }
}

impl From<ExtensionDescriptor> for Field {
    fn from(field: ExtensionDescriptor) -> Field {
        let proto = field.field_descriptor_proto().clone();
        let default = proto.default_value.is_some().then(|| Value::default_value_for_extension(&field));
        Field { proto, kind: field.kind(), default, options: field.options() }
    }
}

impl Field {
    /// The map entry or group that this field declares in `scope`.
    fn implicit_message(&self, scope: &str, spelled_out: &BTreeSet<String>) -> Option<&MessageDescriptor> {
        let message = self.kind.as_message().filter(|message| message.full_name() == join(scope, message.name()))?;
        let is_map = message.is_map_entry()
            && self.proto.label() == Label::Repeated
            && message.name() == camel_case(&format!("_{}_entry", declared(self.proto.name())))
            && !spelled_out.contains(message.full_name());
        (is_map || self.proto.r#type() == Type::Group).then_some(message)
    }
}

enum Member {
    Field(Field),
    Oneof(OneofDescriptor, Vec<Field>),
    Extension(Field),
}

impl Member {
    fn implicit_messages(&self, scope: &str, spelled_out: &BTreeSet<String>) -> Vec<&str> {
        let fields = match self {
            Member::Field(field) | Member::Extension(field) => std::slice::from_ref(field),
            Member::Oneof(_, fields) => fields,
        };
        fields
            .iter()
            .filter_map(|field| field.implicit_message(scope, spelled_out))
            .map(MessageDescriptor::name)
            .collect()
    }
}

struct Printer {
    text: String,
    depth: usize,
    syntax: Syntax,
    style: Style,
    layout: Layout,
    /// The map entries that are printed as messages.
    spelled_out: BTreeSet<String>,
    options: OptionPrinter,
}

impl Printer {
    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Printer)) {
        if self.text.len() > SCHEMA_BYTES_MAX {
            return;
        }
        if self.depth == 0 {
            self.line("");
        }
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn ordered<T, K: Ord>(&self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
        let mut items: Vec<T> = items.collect();
        if self.style.normalize {
            items.sort_by_key(key);
        }
        items
    }

    fn header(&mut self, file: &FileDescriptor) {
        self.line(&format!("syntax = \"proto{}\";", if self.syntax == Syntax::Proto3 { 3 } else { 2 }));
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()));
        }
        let proto = file.file_descriptor_proto();
        let mut imports = self.ordered((0..).zip(&proto.dependency), |(_, path)| *path);
        if !self.style.is_level_4 {
            imports.sort_by_key(|(index, _)| proto.public_dependency.contains(index));
        }
        for (index, path) in imports {
            let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
            let weak = if proto.weak_dependency.contains(&index) { "weak " } else { "" };
            self.line(&format!("import {public}{weak}{};", quote(path.as_bytes())));
        }
        self.option_statements(&file.options());
    }

    fn option_statements(&mut self, options: &DynamicMessage) {
        for assignment in self.options.assignments(options) {
            self.line(&format!("option {assignment};"));
        }
    }

    fn extensions(&self, extensions: impl Iterator<Item = ExtensionDescriptor>) -> Vec<Member> {
        let fields =
            self.ordered(extensions.map(Field::from), |field| (field.proto.extendee.clone(), field.proto.number));
        fields.into_iter().map(Member::Extension).collect()
    }

    fn members(&self, message: &MessageDescriptor) -> Vec<Member> {
        let fields =
            message.descriptor_proto().field.iter().filter_map(|field| message.get_field_by_name(field.name()));
        let mut oneofs = BTreeSet::new();
        let mut members = Vec::new();
        for field in self.ordered(fields, FieldDescriptor::number) {
            match declared_oneof(&field) {
                Some(oneof) if oneofs.insert(oneof.name().to_owned()) => {
                    let fields = self.ordered(oneof.fields().map(Field::from), |field| field.proto.number);
                    members.push(Member::Oneof(oneof, fields));
                }
                Some(_) => {}
                None => members.push(Member::Field(field.into())),
            }
        }
        // Confluent's Java library prints them last, so that is how many clients send them.
        if !self.style.is_level_4 {
            members.sort_by_key(|member| matches!(member, Member::Oneof(..)));
        }
        members.extend(self.extensions(message.child_extensions()));
        members
    }

    /// Prints each message as late as its index allows.
    fn scope(&mut self, scope: &str, members: &[Member], mut messages: impl Iterator<Item = MessageDescriptor>) {
        let implicit: BTreeSet<_> =
            members.iter().flat_map(|member| member.implicit_messages(scope, &self.spelled_out)).collect();
        let is_explicit = |message: &MessageDescriptor| !implicit.contains(message.name());
        for member in members {
            if self.layout == Layout::Stored {
                for _ in member.implicit_messages(scope, &self.spelled_out) {
                    messages.by_ref().take_while(is_explicit).for_each(|message| self.message(&message));
                }
            }
            match member {
                Member::Field(field) => self.field(scope, field),
                Member::Oneof(oneof, fields) => self.block(&format!("oneof {}", oneof.name()), |printer| {
                    printer.option_statements(&oneof.options());
                    fields.iter().for_each(|field| printer.field(scope, field));
                }),
                Member::Extension(field) => {
                    self.block(&format!("extend {}", field.proto.extendee()), |printer| printer.field(scope, field));
                }
            }
        }
        messages.filter(is_explicit).for_each(|message| self.message(&message));
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.block(&format!("message {}", message.name()), |printer| printer.message_body(message));
    }

    fn message_body(&mut self, message: &MessageDescriptor) {
        self.option_statements(&message.options());
        let proto = message.descriptor_proto();
        self.ranges("reserved", proto.reserved_range.iter().map(|range| (range.start(), range.end() - 1)));
        self.reserved_names(&proto.reserved_name);
        self.ranges("extensions", proto.extension_range.iter().map(|range| (range.start(), range.end() - 1)));
        self.scope(message.full_name(), &self.members(message), message.child_messages());
        self.enums(message.child_enums());
    }

    fn field(&mut self, scope: &str, field: &Field) {
        let proto = &field.proto;
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional if self.syntax == Syntax::Proto2 && proto.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let tail = format!("= {}{}", proto.number(), bracketed(&self.field_options(field)));
        let name = declared(proto.name());
        match field.implicit_message(scope, &self.spelled_out) {
            Some(group) if proto.r#type() == Type::Group => {
                self.block(&format!("{label}group {} {tail}", group.name()), |printer| printer.message_body(group));
            }
            Some(entry) => {
                let types: Vec<_> = entry.descriptor_proto().field.iter().map(type_name).collect();
                self.line(&format!("map<{}> {name} {tail};", types.join(", ")));
            }
            None => self.line(&format!("{label}{} {name} {tail};", type_name(proto))),
        }
    }

    fn field_options(&mut self, field: &Field) -> Vec<String> {
        let mut options = Vec::new();
        if let Some(default) = &field.default {
            options.push(format!("default = {}", self.options.constant(&field.kind, default)));
        }
        let own = field.proto.name();
        let is_custom = |name: &&String| **name != camel_case(declared(own)) && !has_replaced_json_name(own);
        if let Some(name) = field.proto.json_name.as_ref().filter(is_custom) {
            options.push(format!("json_name = {}", quote(name.as_bytes())));
        }
        options.extend(self.options.assignments(&field.options));
        options
    }

    /// The ranges include both ends, and do not overlap.
    fn ranges(&mut self, keyword: &str, ranges: impl Iterator<Item = (i32, i32)>) {
        let ranges = self.ordered(ranges, |range| *range);
        let normalize = self.style.normalize;
        for adjacent in ranges.chunk_by(|one, next| normalize && one.1 + 1 == next.0) {
            match (adjacent[0].0, adjacent[adjacent.len() - 1].1) {
                (first, last) if first == last => self.line(&format!("{keyword} {first};")),
                (first, last) => self.line(&format!("{keyword} {first} to {last};")),
            }
        }
    }

    fn reserved_names(&mut self, names: &[String]) {
        for name in self.ordered(names.iter(), |name| *name) {
            self.line(&format!("reserved {};", quote(name.as_bytes())));
        }
    }

    fn enums(&mut self, enums: impl Iterator<Item = EnumDescriptor>) {
        for enumeration in self.ordered(enums, |enumeration| enumeration.name().to_owned()) {
            self.block(&format!("enum {}", enumeration.name()), |printer| printer.enum_body(&enumeration));
        }
    }

    fn enum_body(&mut self, enumeration: &EnumDescriptor) {
        self.option_statements(&enumeration.options());
        let proto = enumeration.enum_descriptor_proto();
        self.ranges("reserved", proto.reserved_range.iter().map(|range| (range.start(), range.end())));
        self.reserved_names(&proto.reserved_name);
        let values = proto.value.iter().filter_map(|value| enumeration.get_value_by_name(value.name()));
        // The first value is the default, so it stays first.
        for (_, value) in self.ordered(values.enumerate(), |(index, value)| (*index > 0, value.number())) {
            let options = bracketed(&self.options.assignments(&value.options()));
            self.line(&format!("{} = {}{options};", value.name(), value.number()));
        }
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let argument = |is_stream, message: MessageDescriptor| {
            format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
        };
        self.block(&format!("service {}", service.name()), |printer| {
            printer.option_statements(&service.options());
            for method in printer.ordered(service.methods(), |method| method.name().to_owned()) {
                let input = argument(method.is_client_streaming(), method.input());
                let output = argument(method.is_server_streaming(), method.output());
                let head = format!("rpc {}{input} returns {output}", method.name());
                printer.block(&head, |printer| printer.option_statements(&method.options()));
            }
        });
    }
}

fn bracketed(options: &[String]) -> String {
    match options {
        [] => String::new(),
        _ => format!(" [{}]", options.join(", ")),
    }
}

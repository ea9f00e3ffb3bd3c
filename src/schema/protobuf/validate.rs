//! Checks an unlinked descriptor for what would make `prost-reflect` panic or use excessive memory, and for the rules of
//! the language that it does not enforce.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::{check_limit, join, source, Violation, NESTING_MAX};

/// In a schema and its imports together.
const DECLARATIONS_MAX: usize = 50_000;
/// Every declaration stores its full name, so a long prefix multiplies.
const FULL_NAME_BYTES_MAX: usize = 512;
/// In one message or enum. The linker compares every number with every range.
const RANGES_MAX: usize = 1000;
/// Each part of `(option).a.b` nests a message. Together with brackets they must stay below `prost`'s limit of 100.
const OPTION_PARTS_MAX: usize = 16;

/// Each kind of declaration has its own type of options, and they share no trait.
macro_rules! options {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

#[derive(Clone, Default)]
pub(super) struct Validator {
    declarations: usize,
    is_proto3: bool,
}

impl Validator {
    pub(super) fn check_file(&mut self, file: &FileDescriptorProto) -> Result<(), Violation> {
        let is_supported = matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3"));
        require(is_supported, "", "the syntax must be proto2 or proto3")?;
        self.is_proto3 = file.syntax() == "proto3";
        let imports: BTreeSet<_> = file.dependency.iter().collect();
        let modifiers = file.public_dependency.len() + file.weak_dependency.len();
        require(imports.len() == file.dependency.len() && modifiers <= imports.len(), "", "an import is repeated")?;
        let package = file.package();
        if !package.is_empty() {
            // Kafka Connect names packages after databases, with hyphens and leading digits.
            let as_identifier =
                |part: &str| if part.is_empty() { String::new() } else { format!("_{}", part.replace('-', "_")) };
            package
                .split('.')
                .try_fold(String::new(), |scope, part| self.declare(&scope, &as_identifier(part), &[]))?;
        }
        check_options(options!(file))?;
        file.message_type.iter().try_for_each(|message| self.check_message(package, message, 1))?;
        file.enum_type.iter().try_for_each(|enumeration| self.check_enum(package, enumeration))?;
        file.extension.iter().try_for_each(|field| self.check_field(package, field))?;
        for service in &file.service {
            let name = self.declare(package, service.name(), options!(service))?;
            for method in &service.method {
                self.declare(&name, method.name(), options!(method))?;
            }
        }
        Ok(())
    }

    /// Returns the full name.
    fn declare(&mut self, scope: &str, name: &str, options: &[UninterpretedOption]) -> Result<String, Violation> {
        self.declarations += 1;
        check_limit("the number of declarations", self.declarations, DECLARATIONS_MAX)?;
        let full_name = join(scope, name);
        check_limit("the length of a full name", full_name.len(), FULL_NAME_BYTES_MAX)?;
        let is_identifier = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        require(is_identifier, &full_name, "the name is not an identifier")?;
        check_options(options)?;
        Ok(full_name)
    }

    fn check_message(&mut self, scope: &str, message: &DescriptorProto, depth: usize) -> Result<(), Violation> {
        check_limit("the nesting depth", depth, NESTING_MAX)?;
        let name = self.declare(scope, message.name(), options!(message))?;
        require(scope != "google.protobuf" || !name.ends_with("Options"), &name, "the name is built in")?;
        require(!is_map_entry(message) || has_key_and_value(message), &name, "the map's key or value is invalid")?;
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let ranges = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
        require(ranges.clone().all(|(start, end)| start > 0 && end > 0), &name, "field numbers start at 1")?;
        check_ranges(&name, ranges.map(|(start, end)| (start, end - 1)).collect())?;
        check_reserved(&name, &message.reserved_name, message.field.iter().map(|field| field.name()))?;
        message.extension_range.iter().try_for_each(|range| check_options(options!(range)))?;
        for oneof in &message.oneof_decl {
            self.declare(&name, oneof.name(), options!(oneof))?;
        }
        let (mut groups, mut names) = (BTreeSet::new(), BTreeSet::new());
        for field in message.field.iter().chain(&message.extension) {
            self.check_field(&name, field)?;
            require(names.insert(field.name()), &join(&name, field.name()), "the name is used twice")?;
            require(field.r#type() != Type::Group || groups.insert(field.type_name()), &name, "a group is used twice")?;
        }
        message.enum_type.iter().try_for_each(|enumeration| self.check_enum(&name, enumeration))?;
        message.nested_type.iter().try_for_each(|nested| self.check_message(&name, nested, depth + 1))
    }

    fn check_field(&mut self, scope: &str, field: &FieldDescriptorProto) -> Result<(), Violation> {
        let name = self.declare(scope, field.name(), options!(field))?;
        let is_optional = field.label() == Label::Optional;
        require(field.oneof_index.is_none() || is_optional, &name, "a field of a oneof cannot have a label")?;
        if field.r#type() != Type::Bytes {
            return Ok(());
        }
        let escaped = field.default_value().replace(r"\\", "");
        let overflows = escaped.split('\\').skip(1).any(|escape| escape.starts_with(['4', '5', '6', '7']));
        require(escaped.is_ascii() && !overflows, &name, "the default is not escaped correctly")
    }

    fn check_enum(&mut self, scope: &str, enumeration: &EnumDescriptorProto) -> Result<(), Violation> {
        let name = self.declare(scope, enumeration.name(), options!(enumeration))?;
        let first = enumeration.value.first().ok_or_else(|| Violation::new(&name, "an enum needs a value"))?;
        require(!self.is_proto3 || first.number() == 0, &name, "the first value must be 0 in proto3")?;
        for value in &enumeration.value {
            self.declare(scope, value.name(), options!(value))?;
        }
        check_reserved(&name, &enumeration.reserved_name, enumeration.value.iter().map(|value| value.name()))?;
        check_ranges(&name, enumeration.reserved_range.iter().map(|range| (range.start(), range.end())).collect())
    }
}

fn require(condition: bool, name: &str, rule: &str) -> Result<(), Violation> {
    condition.then_some(()).ok_or_else(|| Violation::new(name, rule))
}

/// A descriptor can contain options as text, which the linker parses.
fn check_options(options: &[UninterpretedOption]) -> Result<(), Violation> {
    for option in options {
        check_limit("the number of parts in an option's name", option.name.len(), OPTION_PARTS_MAX)?;
        let value = option.aggregate_value();
        // The linker recurses for each non-ASCII character. `protox` has escaped those that come from text.
        require(value.is_ascii(), "", "an uninterpreted option must escape non-ASCII characters")?;
        require(source::check(value)? == value, "", "an option's value contains a comment")?;
    }
    Ok(())
}

/// The ranges include both ends.
fn check_ranges(name: &str, mut ranges: Vec<(i32, i32)>) -> Result<(), Violation> {
    check_limit("the number of ranges in a message or enum", ranges.len(), RANGES_MAX)?;
    ranges.sort_unstable();
    require(ranges.iter().all(|(first, last)| first <= last), name, "a range of numbers is empty")?;
    require(ranges.windows(2).all(|pair| pair[0].1 < pair[1].0), name, "ranges of numbers overlap")
}

fn check_reserved<'a>(
    scope: &str,
    reserved: &[String],
    mut used: impl Iterator<Item = &'a str>,
) -> Result<(), Violation> {
    let reserved: BTreeSet<_> = reserved.iter().map(String::as_str).collect();
    match used.find(|name| reserved.contains(name)) {
        Some(name) => Err(Violation::new(join(scope, name), "the name is reserved")),
        None => Ok(()),
    }
}

/// Confluent's Java client writes `option map_entry = true` into text.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let sets_it = |option: &UninterpretedOption| {
        option.identifier_value() == "true" && matches!(&option.name[..], [name] if name.name_part == "map_entry")
    };
    message.options.as_ref().is_some_and(|options| options.map_entry()) || options!(message).iter().any(sets_it)
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    (key.number(), value.number()) == (1, 2)
        && entry.field.iter().all(|field| field.label() == Label::Optional && field.r#type() != Type::Group)
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
}

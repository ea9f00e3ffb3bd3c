//! Parses files and resolves their imports, from references and built-in files only.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use base64::prelude::{Engine, BASE64_STANDARD};
use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::validate::Validator;
use super::{built_in, check_limit, descriptor, join, names, source, unmarked, ProtobufSchema, Referenced, Violation};

/// The linker can follow every path of public imports, and their number can double with each file.
const PUBLIC_PATHS_MAX: usize = 256;
/// The linker searches all source locations for every error and option, so larger files get no line numbers from it.
const LOCATIONS_MAX: usize = 5000;
const PATH_BYTES_MAX: usize = 512;

/// What to do with custom options and missing imports in a text.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Unresolved {
    #[default]
    Refuse,
    Ignore,
}

#[derive(Clone, Default)]
pub(super) struct Linker {
    unresolved: Unresolved,
    /// The files of which something was ignored.
    incomplete: BTreeSet<String>,
    /// The full names of the entries of map fields in texts.
    folded: BTreeSet<String>,
    pool: DescriptorPool,
    validator: Validator,
    /// For each file, the number of paths of public imports that start there.
    public_paths: BTreeMap<String, usize>,
}

impl Linker {
    pub(super) fn new(references: &[Referenced<'_>], unresolved: Unresolved) -> Result<Linker, Violation> {
        let mut linker = Linker { unresolved, ..Linker::default() };
        for Referenced { name, text } in references {
            check_limit("the length of a reference's name", name.len(), PATH_BYTES_MAX)?;
            // The JSON mapping depends on the well-known types, so a reference cannot replace them.
            if !linker.contains(name) && well_known(name).is_none() {
                linker.add(name, text).map_err(|error| Violation::new("", format!("in reference {name}: {error}")))?;
            }
        }
        Ok(linker)
    }

    pub(super) fn link(mut self, text: &str) -> Result<ProtobufSchema, Violation> {
        let mut name = "default".to_owned();
        while self.contains(&name) {
            name.push('_');
        }
        self.add(&name, text)?;
        Ok(ProtobufSchema {
            file: self.pool.get_file_by_name(&name).expect("the file was just added"),
            folded: self.folded,
            counts_folded: unmarked(text) == text,
            verbatim: self.incomplete.contains(&name).then(|| text.to_owned()),
        })
    }

    fn contains(&self, name: &str) -> bool {
        self.pool.get_file_by_name(name).is_some()
    }

    fn add(&mut self, name: &str, text: &str) -> Result<(), Violation> {
        // Text with any statement has a semicolon or a brace, and is therefore not base64.
        let encoded = BASE64_STANDARD.decode(text.trim()).ok();
        let mut file = match encoded.as_deref() {
            Some([]) => return Err(Violation::new("", "the schema is empty")),
            Some(bytes) => FileDescriptorProto::decode(bytes).map_err(not_a_descriptor)?,
            None => self.parse(name, text)?,
        };
        // Some clients register descriptor.proto itself. The linker can interpret options only with its own version.
        if file.package() == "google.protobuf" && file.message_type.iter().any(|one| one.name() == "FileDescriptorSet")
        {
            let own = file.descriptor().parent_file_descriptor_proto().clone();
            return self.add_parsed(name, own);
        }
        self.validator.check_file(&file)?;
        if encoded.is_none() && self.unresolved == Unresolved::Ignore {
            self.ignore_unresolved(name, &mut file);
        }
        self.add_imports(name, &file)?;
        let (has_similar_fields, is_proto3) =
            (names::has_similar_fields(&file.message_type), file.syntax() == "proto3");
        let tell_apart = &mut |part: &mut DynamicMessage| names::tell_apart(part, is_proto3);
        let Some(bytes) = encoded else {
            self.note_folded(file.package(), &file.message_type);
            if has_similar_fields {
                descriptor::edit_parsed(&mut file, tell_apart);
            }
            return self.add_parsed(name, file);
        };
        // `FileDescriptorProto` drops custom options; a dynamic message keeps them.
        let mut file = DynamicMessage::decode(file.descriptor(), &bytes[..]).map_err(not_a_descriptor)?;
        file.set_field_by_name("name", Value::String(name.to_owned()));
        file.clear_field_by_name("source_code_info");
        if has_similar_fields {
            descriptor::edit(&mut file, tell_apart);
        }
        self.pool.decode_file_descriptor_proto(&file.encode_to_vec()[..]).map_err(|error| located(name, &error))
    }

    /// An entry that the text spells out has its option still uninterpreted.
    fn note_folded(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = join(scope, message.name());
            self.note_folded(&name, &message.nested_type);
            self.folded.extend(message.options.as_ref().is_some_and(|options| options.map_entry()).then_some(name));
        }
    }

    /// Removes all custom options, and the imports that are missing.
    fn ignore_unresolved(&mut self, name: &str, file: &mut FileDescriptorProto) {
        let before = file.encoded_len();
        descriptor::edit_parsed(file, &mut |part| {
            let is_custom = |option: &mut Value| {
                let mut parts = option.as_message_mut().into_iter().flat_map(|option| descriptor::list(option, "name"));
                parts.any(|part| part.get_field_by_name("is_extension").is_some_and(|it| it.as_bool() == Some(true)))
            };
            if let Some(Value::List(options)) = part.get_field_by_name_mut("uninterpreted_option") {
                options.retain_mut(|option| !is_custom(option));
            }
        });
        let (imports, public) = (std::mem::take(&mut file.dependency), std::mem::take(&mut file.public_dependency));
        file.weak_dependency.clear();
        for (index, import) in (0..).zip(imports) {
            if import == name
                || self.contains(&import)
                || built_in::text(&import).is_some()
                || well_known(&import).is_some()
            {
                file.public_dependency.extend(public.contains(&index).then_some(file.dependency.len() as i32));
                file.dependency.push(import);
            }
        }
        self.incomplete.extend((file.encoded_len() != before).then(|| name.to_owned()));
    }

    /// Kafka Connect's converter uses Confluent's options, for a decimal's scale for example, without importing them.
    fn parse(&self, name: &str, text: &str) -> Result<FileDescriptorProto, Violation> {
        let (text, meta) = (source::check(text)?, built_in::META_PATH.to_owned());
        let parse = |text: &str| File::from_source(name, text).map_err(|error| syntax_error(name, text, &error));
        let mut file: FileDescriptorProto = match parse(&text) {
            Ok(file) => file.into(),
            Err(_) if text.trim_start().starts_with("edition") => {
                return Err(Violation::new("", "editions are not supported; the syntax must be proto2 or proto3"))
            }
            Err(_) => {
                let mut file = parse(&names::escape(&text))?.into();
                names::unescape(&mut file).map(|()| file)?
            }
        };
        let has_other_path = !self.contains(&meta) && self.pool.get_message_by_name("confluent.Meta").is_some();
        if source::has_meta_option(&text) && !file.dependency.contains(&meta) && !has_other_path {
            file.dependency.push(meta);
        }
        Ok(file)
    }

    fn add_parsed(&mut self, name: &str, mut file: FileDescriptorProto) -> Result<(), Violation> {
        file.name = Some(name.to_owned());
        let source_code_info = file.source_code_info.take().filter(|info| info.location.len() <= LOCATIONS_MAX);
        let with_locations =
            source_code_info.is_some().then(|| FileDescriptorProto { source_code_info, ..file.clone() });
        let Err(error) = self.pool.add_file_descriptor_proto(file) else { return Ok(()) };
        // Locations must not stay in a valid descriptor, so only this second attempt has them. It needs a new pool,
        // because a failure can leave dangling extensions in the old one.
        let with_line = with_locations.and_then(|file| {
            DescriptorPool::decode(&self.pool.encode_to_vec()[..]).ok()?.add_file_descriptor_proto(file).err()
        });
        Err(located(name, &with_line.unwrap_or(error)))
    }

    /// Recurses only through built-in files.
    fn add_imports(&mut self, name: &str, file: &FileDescriptorProto) -> Result<(), Violation> {
        let mut paths = 0;
        for (index, import) in (0..).zip(&file.dependency) {
            if import == name {
                return Err(Violation::new(import, "a file cannot import itself"));
            } else if !self.contains(import) {
                self.add_built_in(import)?;
            }
            if file.public_dependency.contains(&index) {
                paths += 1 + self.public_paths.get(import).unwrap_or(&0);
            }
        }
        self.public_paths.insert(name.to_owned(), paths);
        check_limit("the number of direct and indirect public imports", paths, PUBLIC_PATHS_MAX)
    }

    fn add_built_in(&mut self, name: &str) -> Result<(), Violation> {
        if let Some(text) = built_in::text(name) {
            return self.add(name, &text);
        }
        let missing =
            || Violation { lacks_reference: true, ..Violation::new(name, "the import is not among the references") };
        let file = well_known(name).ok_or_else(missing)?;
        self.add_imports(name, &file)?;
        self.add_parsed(name, file)
    }
}

fn well_known(name: &str) -> Option<FileDescriptorProto> {
    GoogleFileResolver::new().open_file(name).ok().map(Into::into)
}

fn not_a_descriptor(error: prost::DecodeError) -> Violation {
    Violation::new("", format!("the schema is neither .proto text nor a FileDescriptorProto: {error}"))
}

fn syntax_error(name: &str, text: &str, error: &protox::Error) -> Violation {
    let violation = located(name, error);
    explain_import(text, &violation.rule).unwrap_or(violation)
}

/// `protox` calls an invalid import path an invalid group name, and keeps the kind of its errors private.
fn explain_import(text: &str, message: &str) -> Option<Violation> {
    let (line, column) = message.strip_prefix("line ")?.strip_suffix(": invalid group name")?.split_once(':')?;
    let index = |number: &str| number.parse::<usize>().ok()?.checked_sub(1);
    let rest = text.lines().nth(index(line)?)?.get(index(column)?..)?;
    let quote = rest.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let path = &rest[..rest.floor_char_boundary(source::string_length(rest, quote)?.min(PATH_BYTES_MAX))];
    let rule = "must be a relative path with no backslash and no empty, '.' or '..' component";
    Some(Violation::new("", format!("line {line}:{column}: the import {path} {rule}")))
}

/// Both libraries print `file:line:column: message` as `Debug`, and only the message as `Display`.
fn located(name: &str, error: &impl Debug) -> Violation {
    let text = format!("{error:?}");
    let text = text.strip_prefix(&format!("{name}:")).unwrap_or(&text).trim_start();
    let prefix = if text.starts_with(|c: char| c.is_ascii_digit()) { "line " } else { "" };
    Violation::new("", format!("{prefix}{text}"))
}

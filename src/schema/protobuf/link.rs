//! Parses files and resolves their imports, from references and built-in files only.

use std::collections::BTreeMap;
use std::fmt::Debug;

use base64::prelude::{Engine, BASE64_STANDARD};
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::validate::Validator;
use super::{built_in, check_limit, source, Referenced, Violation};

/// The linker can follow every path of public imports, and their number can double with each file.
const PUBLIC_PATHS_MAX: usize = 256;
/// The linker searches all source locations for every error and option, so larger files get no line numbers from it.
const LOCATIONS_MAX: usize = 5000;
const PATH_BYTES_MAX: usize = 512;

#[derive(Clone, Default)]
pub(super) struct Linker {
    pool: DescriptorPool,
    validator: Validator,
    /// For each file, the number of paths of public imports that start there.
    public_paths: BTreeMap<String, usize>,
}

impl Linker {
    pub(super) fn new(references: &[Referenced<'_>]) -> Result<Linker, Violation> {
        let mut linker = Linker::default();
        for Referenced { name, text } in references {
            check_limit("the length of a reference's name", name.len(), PATH_BYTES_MAX)?;
            // The JSON mapping depends on the well-known types, so a reference cannot replace them.
            if !linker.contains(name) && well_known(name).is_none() {
                linker.add(name, text).map_err(|error| Violation::new("", format!("in reference {name}: {error}")))?;
            }
        }
        Ok(linker)
    }

    pub(super) fn link(mut self, text: &str) -> Result<FileDescriptor, Violation> {
        let mut name = "default".to_owned();
        while self.contains(&name) {
            name.push('_');
        }
        self.add(&name, text)?;
        Ok(self.pool.get_file_by_name(&name).expect("the file was just added"))
    }

    fn contains(&self, name: &str) -> bool {
        self.pool.get_file_by_name(name).is_some()
    }

    fn add(&mut self, name: &str, text: &str) -> Result<(), Violation> {
        // Text with any statement has a semicolon or a brace, and is therefore not base64.
        let encoded = BASE64_STANDARD.decode(text.trim()).ok();
        let file = match encoded.as_deref() {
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
        self.add_imports(name, &file)?;
        let Some(bytes) = encoded else { return self.add_parsed(name, file) };
        // `FileDescriptorProto` drops custom options; a dynamic message keeps them.
        let mut file = DynamicMessage::decode(file.descriptor(), &bytes[..]).map_err(not_a_descriptor)?;
        file.set_field_by_name("name", Value::String(name.to_owned()));
        file.clear_field_by_name("source_code_info");
        self.pool.decode_file_descriptor_proto(&file.encode_to_vec()[..]).map_err(|error| located(name, &error))
    }

    /// Kafka Connect's converter uses Confluent's options, for a decimal's scale for example, without importing them.
    fn parse(&self, name: &str, text: &str) -> Result<FileDescriptorProto, Violation> {
        let (text, meta) = (source::check(text)?, built_in::META_PATH.to_owned());
        let mut file: FileDescriptorProto =
            File::from_source(name, &text).map_err(|error| syntax_error(name, &text, &error))?.into();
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
        let file = well_known(name).ok_or_else(|| Violation::new(name, "the import is not among the references"))?;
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

//! Reads the schema that a user wants to register or check.

use balsa_records::schema::registry::{Definition, Reference, RegistryClient};
use balsa_schema::{Format, SCHEMA_BYTES_MAX};
use balsa_terminal::exit::Failure;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

/// The largest schema in UTF-16, with a byte-order mark and nothing but CRLF.
const FILE_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX + 2;

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// The subject; usually TOPIC-value or TOPIC-key
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub subject: String,
    /// The schema [default: standard input]
    file: Option<PathBuf>,
    /// The format, unless FILE ends in .avsc, .proto or .json
    #[arg(long, alias = "type", value_enum, ignore_case = true)]
    format: Option<FormatName>,
    /// A schema that this one uses: NAME=SUBJECT[:VERSION]
    ///
    /// NAME is the Avro type's full name, the Protobuf import path or the $ref URL. VERSION defaults to the latest.
    /// Repeat the option for each direct reference.
    #[arg(long, value_name = "REF", value_parser = parse_reference)]
    reference: Vec<ReferenceArgument>,
    /// Ignore order and spelling that have no meaning
    #[arg(long)]
    normalize: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatName {
    #[value(alias = "avsc")]
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    Json,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReferenceArgument {
    name: String,
    subject: String,
    version: Option<u32>,
}

impl SourceArgs {
    pub async fn definition(&self, registry: &RegistryClient) -> Result<Definition, Failure> {
        let (format, schema, mut references) = (self.format()?, self.read()?, Vec::new());
        if format == Format::Json && lacks_keywords(&schema) {
            eprintln!("balsa: {} has no \"type\" or \"$schema\"; check that it is a schema, not a record", self.name());
        }
        for ReferenceArgument { name, subject, version } in self.reference.iter().cloned() {
            let found = registry.version(&subject, version, false).await;
            let version = found.map_err(|failure| failure.about(&format!("--reference {name}")))?.version;
            references.push(Reference { name, subject, version });
        }
        Ok(Definition { format, schema, references })
    }

    /// Without the option, the subject's own setting applies.
    pub fn normalize_parameter(&self) -> &'static str {
        if self.normalize {
            "normalize=true"
        } else {
            ""
        }
    }

    /// Names the assumed format, since Avro schemas are often saved as `.json` too.
    pub fn description(&self, format: Format) -> String {
        match (self.format, format) {
            (None, Format::Json) => format!("{}, read as JSON Schema (see --format)", self.name()),
            _ => self.name(),
        }
    }

    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|path| *path != Path::new("-"))
    }

    fn name(&self) -> String {
        self.path().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string())
    }

    fn format(&self) -> Result<Format, Failure> {
        match self.format.or_else(|| FormatName::from_str(self.path()?.extension()?.to_str()?, true).ok()) {
            Some(FormatName::Avro) => Ok(Format::Avro),
            Some(FormatName::Protobuf) => Ok(Format::Protobuf),
            Some(FormatName::Json) => Ok(Format::Json),
            None => Err(Failure::usage(format!("the format of {} is unknown", self.name())).advised(
                "add --format avro, protobuf or json, or name a .avsc, .proto or .json file after the subject",
            )),
        }
    }

    fn read(&self) -> Result<String, Failure> {
        if self.path().is_none() && io::stdin().is_terminal() {
            eprintln!("type the schema; press Ctrl-D to finish");
        }
        let (name, mut bytes, limit) = (self.name(), Vec::new(), FILE_BYTES_MAX as u64 + 1);
        let read = match self.path() {
            Some(path) => File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
            None => io::stdin().take(limit).read_to_end(&mut bytes),
        };
        read.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::not_found(format!("there is no file {name}")),
            _ => Failure::failed(format!("cannot read {name}: {error}")),
        })?;
        to_text(&bytes).map_err(|problem| Failure::usage(format!("{name} {problem}")))
    }
}

/// The result does not depend on the editor that saved the file, so neither does the schema's id.
fn to_text(bytes: &[u8]) -> Result<String, String> {
    let too_large = || format!("exceeds the limit of {SCHEMA_BYTES_MAX} bytes for a schema");
    if bytes.len() > FILE_BYTES_MAX {
        return Err(too_large());
    }
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit))).ok().filter(|_| rest.is_empty())
    };
    // Every schema begins with an ASCII character, which reveals UTF-16 without a mark.
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.filter(|text| !text.contains('\0')).ok_or("is not text in UTF-8 or UTF-16")?;
    match text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n") {
        text if text.len() > SCHEMA_BYTES_MAX => Err(too_large()),
        text if text.trim().is_empty() => Err("is empty".into()),
        text => Ok(text),
    }
}

/// A record or a REST request body is a valid JSON Schema too, and accepts every value.
fn lacks_keywords(schema: &str) -> bool {
    const COMMON: [&str; 7] = ["type", "properties", "enum", "const", "allOf", "anyOf", "oneOf"];
    serde_json::from_str::<serde_json::Map<_, _>>(schema)
        .is_ok_and(|members| !members.keys().any(|key| key.starts_with('$') || COMMON.contains(&key.as_str())))
}

fn parse_reference(text: &str) -> Result<ReferenceArgument, &'static str> {
    // A URL can contain both separators.
    let (name, target) = text.rsplit_once('=').unwrap_or_default();
    let (subject, version) = match target.rsplit_once(':') {
        Some((subject, "latest")) => (subject, None),
        Some((subject, number)) => number.parse().map_or((target, None), |number| (subject, Some(number))),
        None => (target, None),
    };
    if name.is_empty() || subject.is_empty() {
        return Err("write NAME=SUBJECT or NAME=SUBJECT:VERSION, such as money.proto=money:1");
    }
    Ok(ReferenceArgument { name: name.into(), subject: subject.into(), version })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_endings_do_not_change_a_schema() {
        for text in ["// é😀\n", "// é😀\r", "// é😀\r\n", "\u{feff}// é😀\r\n"] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(bytes));
            for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(to_text(&bytes).unwrap(), "// é😀\n");
            }
        }
    }

    #[test]
    fn empty_binary_and_oversized_files_are_refused() {
        let large = vec![b'x'; SCHEMA_BYTES_MAX + 1];
        assert!(to_text(&large[1..]).is_ok());
        for bytes in [&large[..], b"", b" \n", b"caf\xe9", b"\xff\xfea\0b", b"\xff\xfe\0\0a\0\0\0"] {
            assert!(to_text(bytes).is_err(), "{} bytes", bytes.len());
        }
    }

    #[test]
    fn a_record_is_told_from_a_json_schema() {
        assert!([r#"{"id":7}"#, r#"{"schema":"{}"}"#].into_iter().all(lacks_keywords));
        assert!(![r#"{"type":"object"}"#, r#"{"$ref":"a"}"#, "true", "{"].into_iter().any(lacks_keywords));
    }

    #[test]
    fn a_reference_may_be_a_url_and_may_omit_its_version() {
        for (target, subject, version) in [("s:2", "s", Some(2)), ("s:latest", "s", None), ("urn:s", "urn:s", None)] {
            let expected = ReferenceArgument { name: "urn:a?v=1".into(), subject: subject.into(), version };
            assert_eq!(parse_reference(&format!("urn:a?v=1={target}")), Ok(expected));
        }
        assert!(["a", "a=", "=s", "a=:1"].into_iter().all(|text| parse_reference(text).is_err()));
    }
}

//! Turns a method, a path and a query into a typed request. `body` parses the JSON.

use super::body::{self, Submitted};
use super::error::{Code, Result};
use super::state::{Config, Fingerprint, Mode};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use uuid::Uuid;

const SUBJECT_BYTES_MAX: usize = 1 << 10;
const DEFAULT_CONTEXT: &str = ":.:";
const ALL_CONTEXTS: &str = ":*:";
const NO_CONTEXTS: &str = "schema contexts are not supported; use the default context";

pub(super) enum Request {
    Read(Read),
    Write(Write),
}

/// The first field is the subject or the id. Settings without a subject are global.
pub(super) enum Read {
    Formats,
    Contexts,
    Subjects,
    Schemas,
    Schema(u32, Shape),
    Guid(Uuid),
    IdsOfGuid(Uuid),
    Resolved(u32),
    Fingerprint(u32),
    SubjectsOfId(u32),
    VersionsOfId(u32),
    Versions(String),
    Version(String, Selector, Shape),
    Referrers(String, Selector),
    Lookup(String, Submitted),
    Check(String, Option<Selector>, Submitted),
    Config(Option<String>),
    Mode(Option<String>),
}

/// Setting `None` deletes a setting.
pub(super) enum Write {
    Register(String, Submitted),
    Reserve(BTreeMap<u32, Fingerprint>),
    DeleteSubject(String),
    DeleteVersion(String, Selector),
    Config(Option<String>, Option<Config>),
    Mode(Option<String>, Option<Mode>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selector {
    Latest,
    Number(u32),
}

/// Whether a schema is returned inside a JSON object or alone.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Object,
    Text,
}

/// The query. Unknown parameters are ignored, because each release of Confluent's clients sends more of them.
#[derive(Default)]
pub(super) struct Options {
    pub deleted: bool,
    pub deleted_only: bool,
    pub latest_only: bool,
    pub permanent: bool,
    pub normalize: bool,
    pub verbose: bool,
    pub force: bool,
    /// Treats this one registration as an import. A mirror that switched the mode could be killed before it switches back.
    pub import: bool,
    pub default_to_global: bool,
    pub fetch_max_id: bool,
    pub serialized: bool,
    pub subject_prefix: String,
    /// From a header.
    pub shows_guids: bool,
    offset: usize,
    limit: Option<usize>,
}

pub(super) fn parse(method: &str, path_and_query: &str, body: &[u8]) -> Result<(Request, Options)> {
    let (path, query) = path_and_query.split_once('?').unwrap_or((path_and_query, ""));
    // Split first: the subjects of Protobuf imports contain encoded slashes.
    let segments = path.trim_matches('/').split('/').map(decode).collect::<Result<Vec<_>>>()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let segments = match segments.as_slice() {
        ["contexts", "." | DEFAULT_CONTEXT, rest @ ..] => rest,
        ["contexts", _, ..] => return Err(Code::InvalidSubject.because(NO_CONTEXTS)),
        all => all,
    };
    match route(method, segments, body)? {
        Some(request) => Ok((request, Options::parse(query)?)),
        None if ["GET", "POST"].iter().any(|other| !matches!(route(other, segments, b""), Ok(None))) => {
            Err(Code::WrongMethod.because(format!("{path} does not support {method}")))
        }
        None => Err(Code::UnknownPath.because(format!("this schema registry does not support {path}"))),
    }
}

fn route(method: &str, path: &[&str], json: &[u8]) -> Result<Option<Request>> {
    if matches!(method, "GET" | "HEAD") {
        return Ok(route_get(path)?.map(Request::Read));
    }
    let read = |read| Ok(Some(Request::Read(read)));
    let write = |write| Ok(Some(Request::Write(write)));
    match (method, path) {
        ("POST", ["subjects", name]) => read(Read::Lookup(subject(name)?, body::schema(json)?)),
        ("POST", ["compatibility", "subjects", name, "versions", version @ ..]) if version.len() <= 1 => {
            let version = version.first().copied().map(selector).transpose()?;
            read(Read::Check(subject(name)?, version, body::schema(json)?))
        }
        ("POST", ["subjects", name, "versions"]) => write(Write::Register(subject(name)?, body::schema(json)?)),
        ("POST", ["schemas", "reserved"]) => write(Write::Reserve(body::ids(json)?)),
        ("DELETE", ["subjects", name]) => write(Write::DeleteSubject(subject(name)?)),
        ("DELETE", ["subjects", name, "versions", version]) => {
            write(Write::DeleteVersion(subject(name)?, selector(version)?))
        }
        ("PUT", ["config"] | ["config", _]) => write(Write::Config(scope(path)?, Some(body::config(json)?))),
        ("DELETE", ["config"] | ["config", _]) => write(Write::Config(scope(path)?, None)),
        ("PUT", ["mode"] | ["mode", _]) => write(Write::Mode(scope(path)?, Some(body::mode(json)?))),
        ("DELETE", ["mode"] | ["mode", _]) => write(Write::Mode(scope(path)?, None)),
        _ => Ok(None),
    }
}

fn route_get(path: &[&str]) -> Result<Option<Read>> {
    Ok(Some(match path {
        ["contexts"] => Read::Contexts,
        ["schemas"] => Read::Schemas,
        ["schemas", "types"] => Read::Formats,
        ["schemas", "ids", number] => Read::Schema(id(number)?, Shape::Object),
        ["schemas", "ids", number, "schema"] => Read::Schema(id(number)?, Shape::Text),
        ["schemas", "ids", number, "resolved"] => Read::Resolved(id(number)?),
        ["schemas", "ids", number, "fingerprint"] => Read::Fingerprint(id(number)?),
        ["schemas", "ids", number, "subjects"] => Read::SubjectsOfId(id(number)?),
        ["schemas", "ids", number, "versions"] => Read::VersionsOfId(id(number)?),
        ["schemas", "guids", text] => Read::Guid(guid(text)?),
        ["schemas", "guids", text, "ids"] => Read::IdsOfGuid(guid(text)?),
        ["subjects"] => Read::Subjects,
        ["subjects", name, "versions"] => Read::Versions(subject(name)?),
        ["subjects", name, "versions", version] => Read::Version(subject(name)?, selector(version)?, Shape::Object),
        ["subjects", name, "versions", version, "schema"] => {
            Read::Version(subject(name)?, selector(version)?, Shape::Text)
        }
        ["subjects", name, "versions", version, "referencedby"] => Read::Referrers(subject(name)?, selector(version)?),
        ["config"] | ["config", _] => Read::Config(scope(path)?),
        ["mode"] | ["mode", _] => Read::Mode(scope(path)?),
        _ => return Ok(None),
    }))
}

fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| Code::BadRequest.because("the URL is not valid UTF-8"))
}

fn without_context(name: &str) -> Result<&str> {
    let name = name.strip_prefix(DEFAULT_CONTEXT).unwrap_or(name);
    match name.starts_with(":.") || name.starts_with(ALL_CONTEXTS) {
        true => Err(Code::InvalidSubject.because(NO_CONTEXTS)),
        false => Ok(name),
    }
}

/// A filter can name all contexts, of which there is one.
fn filter(name: &str) -> Result<&str> {
    without_context(name.strip_prefix(ALL_CONTEXTS).unwrap_or(name))
}

pub(super) fn subject(name: &str) -> Result<String> {
    let name = without_context(name)?;
    if !(1..=SUBJECT_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        let rule = format!("a subject must have 1 to {SUBJECT_BYTES_MAX} bytes and no control characters");
        return Err(Code::InvalidSubject.because(rule));
    }
    if matches!(name, "*" | "__GLOBAL" | "__EMPTY") {
        return Err(Code::InvalidSubject.because(format!("the subject name '{name}' is reserved")));
    }
    Ok(name.to_owned())
}

/// The subject in the path of a setting.
fn scope(path: &[&str]) -> Result<Option<String>> {
    path.get(1).copied().filter(|name| *name != DEFAULT_CONTEXT).map(subject).transpose()
}

fn id(text: &str) -> Result<u32> {
    text.parse().map_err(|_| Code::UnknownSchema.because(format!("schema {text} not found")))
}

fn guid(text: &str) -> Result<Uuid> {
    text.parse().map_err(|_| Code::UnknownSchema.because(format!("schema {text} not found")))
}

pub(super) fn selector(text: &str) -> Result<Selector> {
    match text.parse::<i32>() {
        Ok(number @ 1..) => Ok(Selector::Number(number.unsigned_abs())),
        _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
        _ => Err(Code::InvalidVersion.because(format!("invalid version '{text}'; use 1 to {}, or latest", i32::MAX))),
    }
}

impl Options {
    fn parse(query: &str) -> Result<Options> {
        let mut options = Options::default();
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let value = decode(&value.replace('+', " "))?;
            let invalid = |kind: &str| Code::BadRequest.because(format!("{name} must be {kind}, not '{value}'"));
            // The Python client sends `True`, `deleted_only`, and -1 for no limit.
            let flag = || value.to_ascii_lowercase().parse::<bool>().map_err(|_| invalid("true or false"));
            let count =
                || value.parse::<i64>().map(|count| usize::try_from(count).ok()).map_err(|_| invalid("a number"));
            match name {
                _ if value.is_empty() => {}
                "deleted" => options.deleted = flag()?,
                "deletedOnly" | "deleted_only" => options.deleted_only = flag()?,
                "latestOnly" => options.latest_only = flag()?,
                "permanent" => options.permanent = flag()?,
                "normalize" => options.normalize = flag()?,
                "verbose" => options.verbose = flag()?,
                "import" => options.import = flag()?,
                "force" => options.force = flag()?,
                "defaultToGlobal" => options.default_to_global = flag()?,
                "fetchMaxId" => options.fetch_max_id = flag()?,
                "format" if value.eq_ignore_ascii_case("serialized") => options.serialized = true,
                "format" if !value.eq_ignore_ascii_case("default") => return Err(invalid("serialized or default")),
                "subjectPrefix" => options.subject_prefix = filter(&value)?.to_owned(),
                // Deserializers send it with an id only to select a context.
                "subject" => _ = filter(&value)?,
                "offset" => options.offset = count()?.unwrap_or(0),
                "limit" => options.limit = count()?.filter(|limit| *limit > 0),
                _ => {}
            }
        }
        Ok(options)
    }

    pub fn page<T>(&self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        all.into_iter().skip(self.offset).take(self.limit.unwrap_or(usize::MAX)).collect()
    }

    /// Whether a list includes a subject or version.
    pub fn lists(&self, is_deleted: bool) -> bool {
        match is_deleted {
            true => self.deleted || self.deleted_only,
            false => !self.deleted_only,
        }
    }
}

//! Parses request bodies.
//!
//! An unsupported field is refused unless it is empty. Dropping a rule set, for example, would make clients write in
//! plaintext the fields that its rules encrypt.

use super::error::{Code, Result};
use super::request::{selector, subject, Selector};
use super::state::{Config, Fingerprint, Mode, NUMBER_MAX};
use super::RESERVED_IDS_MAX;
use balsa_schema::{check_limit, Format, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use balsa_server::rpc::elements::check_json;
use serde::de::DeserializeOwned;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A schema as a client sent it.
pub(super) struct Submitted {
    pub format: Format,
    pub text: String,
    pub references: Vec<SubmittedReference>,
    pub id: Option<u32>,
    pub version: Option<u32>,
    /// These two are for an import.
    pub guid: Option<Uuid>,
    pub deleted: bool,
}

pub(super) struct SubmittedReference {
    pub name: String,
    pub subject: String,
    pub version: Selector,
}

#[derive(Deserialize)]
struct RawReference {
    name: String,
    subject: String,
    version: i32,
}

/// The fields of a body that have not been taken yet.
struct Fields {
    rest: Map<String, Value>,
    if_invalid: Code,
}

pub(super) fn schema(json: &[u8]) -> Result<Submitted> {
    let mut fields = Fields::parse(json, Code::InvalidSchema)?;
    let text: String = fields.take("schema")?.ok_or_else(|| Code::InvalidSchema.because("schema is missing"))?;
    check_limit("the schema's size in bytes", text.len(), SCHEMA_BYTES_MAX)
        .map_err(|violation| Code::SchemaTooLarge.because(violation.to_string()))?;
    let format = fields.take_keyword("schemaType")?.unwrap_or_default();
    let references = references(fields.take("references")?.unwrap_or_default())?;
    // Clients send 0 or -1 to let the registry choose.
    let chosen = |number: Option<i32>| number.filter(|number| *number > 0).map(i32::unsigned_abs);
    let (id, version) = (chosen(fields.take("id")?), chosen(fields.take("version")?));
    // Migration tools post what another registry returned.
    let guid = fields.take::<Value>("guid")?.and_then(|guid| guid.as_str()?.parse().ok());
    let deleted = fields.take("deleted")?.unwrap_or_default();
    fields.finish(&["subject", "ts"])?;
    Ok(Submitted { format, text, references, id, version, guid, deleted })
}

fn references(raw: Vec<RawReference>) -> Result<Vec<SubmittedReference>> {
    check_limit("the number of references", raw.len(), REFERENCES_MAX)
        .map_err(|violation| Code::InvalidSchema.because(violation.to_string()))?;
    let mut references: Vec<SubmittedReference> = Vec::new();
    for raw in raw {
        let (subject, version) = (subject(&raw.subject)?, selector(&raw.version.to_string())?);
        match references.iter().find(|earlier| earlier.name == raw.name) {
            Some(earlier) if earlier.subject == subject && earlier.version == version => {}
            Some(_) => return Err(Code::InvalidSchema.because(format!("two references are named '{}'", raw.name))),
            None => references.push(SubmittedReference { name: raw.name, subject, version }),
        }
    }
    Ok(references)
}

pub(super) fn config(json: &[u8]) -> Result<Config> {
    let mut fields = Fields::parse(json, Code::InvalidCompatibility)?;
    let compatibility = fields.take_keyword("compatibility")?.or(fields.take_keyword("compatibilityLevel")?);
    let config = Config { compatibility, normalize: fields.take("normalize")? };
    fields.finish(&[])?;
    match config == Config::default() {
        true => Err(Code::InvalidCompatibility.because("set compatibility or normalize")),
        false => Ok(config),
    }
}

pub(super) fn mode(json: &[u8]) -> Result<Mode> {
    let mut fields = Fields::parse(json, Code::InvalidMode)?;
    let mode = fields.take_keyword("mode")?.ok_or_else(|| Code::InvalidMode.because("mode is missing"))?;
    fields.finish(&[])?;
    Ok(mode)
}

pub(super) fn ids(json: &[u8]) -> Result<BTreeMap<u32, Fingerprint>> {
    let mut fields = Fields::parse(json, Code::BadRequest)?;
    let ids: BTreeMap<u32, Fingerprint> =
        fields.take("ids")?.ok_or_else(|| Code::BadRequest.because("ids is missing"))?;
    fields.finish(&[])?;
    if !ids.values().all(|text| blake3::Hash::from_hex(text).is_ok_and(|hash| hash.to_hex().as_str() == text)) {
        return Err(Code::BadRequest.because("a fingerprint has 64 hexadecimal digits in lower case"));
    }
    match ids.len() <= RESERVED_IDS_MAX && ids.keys().all(|id| (1..=NUMBER_MAX).contains(id)) {
        true => Ok(ids),
        false => Err(Code::BadRequest.because(format!("send at most {RESERVED_IDS_MAX} ids, from 1 to {NUMBER_MAX}"))),
    }
}

impl Fields {
    fn parse(json: &[u8], if_invalid: Code) -> Result<Fields> {
        check_json(json).map_err(|error| Code::TooLarge.because(error.to_string()))?;
        let rest = serde_json::from_slice(json)
            .map_err(|error| Code::BadRequest.because(format!("the body must be a JSON object: {error}")))?;
        Ok(Fields { rest, if_invalid })
    }

    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        let value = self.rest.remove(name).filter(|value| value.as_str() != Some("")).unwrap_or_default();
        serde_json::from_value(value).map_err(|error| self.if_invalid.because(format!("{name}: {error}")))
    }

    /// Keywords are case-insensitive.
    fn take_keyword<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        if let Some(Value::String(keyword)) = self.rest.get_mut(name) {
            keyword.make_ascii_uppercase();
        }
        self.take(name)
    }

    fn finish(self, ignored: &[&str]) -> Result<()> {
        match self.rest.iter().find(|(name, value)| !ignored.contains(&name.as_str()) && !is_empty(value)) {
            Some((name, _)) => Err(Code::NotPermitted.because(format!("the field '{name}' is not supported"))),
            None => Ok(()),
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

//! The schema registry's REST API as the commands use it, and the exit codes of its refusals.

use balsa_client::{Client, RegistryVerb};
use balsa_schema::{Format, Referenced, Schema, SchemaName};
use balsa_terminal::exit::Failure;
use percent_encoding::{utf8_percent_encode, AsciiSet, NON_ALPHANUMERIC};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

// Confluent's error codes.
const SUBJECT_NOT_FOUND: u32 = 40401;
const VERSION_NOT_FOUND: u32 = 40402;
const NOT_PERMITTED_IN_MODE: u32 = 42205;
const STILL_REFERENCED: u32 = 42206;

#[derive(Debug, Serialize, Deserialize)]
pub struct Definition {
    #[serde(rename = "schemaType", default)]
    pub format: Format,
    pub schema: String,
    #[serde(default)]
    pub references: Vec<Reference>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: u32,
}

#[derive(Debug, Deserialize)]
pub struct SubjectVersion {
    pub version: u32,
    pub id: u32,
    #[serde(flatten)]
    pub definition: Definition,
}

#[derive(Deserialize)]
struct Resolved {
    #[serde(rename = "schemaType")]
    format: Format,
    schema: String,
    references: Vec<ResolvedReference>,
}

#[derive(Deserialize)]
struct ResolvedReference {
    name: String,
    schema: String,
}

#[derive(Deserialize)]
struct Id {
    id: u32,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
    message: String,
}

pub fn escaped(subject: &str) -> String {
    utf8_percent_encode(subject, ESCAPED).to_string()
}

pub struct RegistryClient(pub Client);

impl RegistryClient {
    pub async fn call<T: DeserializeOwned>(
        &self,
        verb: RegistryVerb,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        let response = self.0.call_registry(verb, path, body.map(Value::to_string).unwrap_or_default()).await?;
        let invalid = |error| Failure::failed(format!("invalid response from the schema registry: {error}"));
        if response.status == 200 {
            return serde_json::from_slice(&response.body).map_err(invalid);
        }
        let Refusal { error_code, message } = serde_json::from_slice(&response.body).map_err(invalid)?;
        Err(match (response.status, error_code) {
            (_, SUBJECT_NOT_FOUND) => Failure::not_found(message).advised("`balsa schema list` shows the subjects"),
            (_, VERSION_NOT_FOUND) => {
                Failure::not_found(message).advised("`balsa schema list SUBJECT` shows the versions")
            }
            (404, _) => Failure::not_found(message),
            (409, _) | (_, NOT_PERMITTED_IN_MODE | STILL_REFERENCED) => Failure::precondition(message),
            (400..500, _) => Failure::usage(message),
            _ => Failure::failed(message),
        })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.call(RegistryVerb::Get, path, None).await
    }

    pub async fn by_id(&self, id: u32) -> Result<Definition, Failure> {
        self.get(&format!("/schemas/ids/{id}")).await
    }

    /// The latest version, unless `number` names one. With `deleted`, soft-deleted versions count too.
    pub async fn version(&self, subject: &str, number: Option<u32>, deleted: bool) -> Result<SubjectVersion, Failure> {
        let number = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        self.get(&format!("/subjects/{}/versions/{number}?deleted={deleted}", escaped(subject))).await
    }

    /// The id and the parsed schema that a record names.
    pub(super) async fn find(&self, name: SchemaName) -> Result<(u32, Schema), Failure> {
        let id = match name {
            SchemaName::Id(id) => id,
            SchemaName::Guid(guid) => {
                let ids: Vec<Id> = self.get(&format!("/schemas/guids/{guid}/ids")).await?;
                ids.first().ok_or_else(|| Failure::not_found(format!("schema {guid} not found")))?.id
            }
        };
        Ok((id, self.parse(id).await?))
    }

    /// Fetches a schema with its references, and parses it.
    pub async fn parse(&self, id: u32) -> Result<Schema, Failure> {
        let Resolved { format, schema, references } = self.get(&format!("/schemas/ids/{id}/resolved")).await?;
        let references = Vec::from_iter(references.iter().map(|it| Referenced { name: &it.name, text: &it.schema }));
        Schema::parse(format, &schema, &references).map_err(|violation| {
            Failure::precondition(format!("Balsa stores this schema, but cannot encode or decode with it: {violation}"))
        })
    }
}

//! The schema registry's REST API as the commands use it, and the exit codes of its refusals.

use crate::cli::exit::Failure;
use crate::client::{Client, RegistryVerb};
use crate::schema::{Format, Referenced, Schema, REFERENCES_MAX};
use percent_encoding::{utf8_percent_encode, AsciiSet, NON_ALPHANUMERIC};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

// Confluent's error codes.
const SUBJECT_NOT_FOUND: u32 = 40401;
const VERSION_NOT_FOUND: u32 = 40402;
const NOT_PERMITTED_IN_MODE: u32 = 42205;
const STILL_REFERENCED: u32 = 42206;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Definition {
    #[serde(rename = "schemaType", default)]
    pub format: Format,
    pub schema: String,
    #[serde(default)]
    pub references: Vec<Reference>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reference {
    pub name: String,
    pub subject: String,
    pub version: u32,
}

#[derive(Debug, Deserialize)]
pub(super) struct SubjectVersion {
    pub version: u32,
    pub id: u32,
    #[serde(flatten)]
    pub definition: Definition,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
    message: String,
}

pub(super) fn escaped(subject: &str) -> String {
    utf8_percent_encode(subject, ESCAPED).to_string()
}

pub(super) struct RegistryClient(pub Client);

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

    /// Fetches the direct and indirect references, and parses the schema with them.
    pub async fn parse(&self, definition: &Definition) -> Result<Schema, Failure> {
        // Depth first: a reference returns to the stack with its text, below those that it depends on.
        let unfetched = |reference: &Reference| (reference.clone(), None::<String>);
        let mut stack = Vec::from_iter(definition.references.iter().rev().map(unfetched));
        let (mut seen, mut texts) = (BTreeSet::new(), Vec::new());
        while let Some((reference, text)) = stack.pop() {
            if let Some(text) = text {
                texts.push((reference.name, text));
            } else if seen.len() <= REFERENCES_MAX && seen.insert(reference.name.clone()) {
                let fetched = self.version(&reference.subject, Some(reference.version), true).await?.definition;
                stack.push((reference, Some(fetched.schema)));
                stack.extend(fetched.references.iter().rev().map(unfetched));
            }
        }
        let references = Vec::from_iter(texts.iter().map(|(name, text)| Referenced { name, text }));
        Schema::parse(definition.format, &definition.schema, &references)
            .map_err(|violation| Failure::failed(format!("cannot use the registered schema: {violation}")))
    }
}

//! Parses query parameters. Unknown ones are rejected, so that a misspelled `from` does not read a whole topic.

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::str::FromStr;
use tonic::Status;

pub(super) struct Query(BTreeMap<String, Vec<u8>>);

impl Query {
    pub fn of(uri: &Uri) -> Query {
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let decoded = pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            (name.to_owned(), percent_decode_str(&value.replace('+', " ")).collect())
        });
        Query(decoded.collect())
    }

    pub fn bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        self.0.remove(name)
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.bytes(name).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// A value, which is described as `kind` if it can't be read.
    pub fn parsed<T: FromStr>(&mut self, name: &str, kind: &str) -> Result<Option<T>, Status> {
        let parse = |text: String| text.parse().map_err(|_| Status::invalid_argument(format!("{name} must be {kind}")));
        self.text(name).map(parse).transpose()
    }

    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, Status> {
        self.parsed(name, "true or false")
    }

    /// Refuses what is left, and names what is `known` instead.
    pub fn finish(self, known: &str) -> Result<(), Status> {
        match self.0.into_keys().next() {
            Some(name) => {
                Err(Status::invalid_argument(format!("unknown parameter {name:.40}; the parameters are {known}")))
            }
            None => Ok(()),
        }
    }
}

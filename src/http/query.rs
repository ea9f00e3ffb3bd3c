//! Parses query parameters. Unknown ones are rejected, so that a misspelled `from` does not read a whole topic.

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::str::FromStr;
use tonic::Status;

#[derive(Default)]
pub(super) struct Query {
    values: BTreeMap<String, Vec<u8>>,
    /// A parameter that has two different values.
    ambiguous: Option<String>,
}

impl Query {
    pub fn of(uri: &Uri) -> Query {
        let mut query = Query::default();
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let value = Vec::from_iter(percent_decode_str(&value.replace('+', " ")));
            if query.values.insert(name.to_owned(), value.clone()).is_some_and(|earlier| earlier != value) {
                query.ambiguous = Some(name.to_owned());
            }
        }
        query
    }

    pub fn bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        self.values.remove(name)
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
        if let Some(name) = self.ambiguous {
            return Err(Status::invalid_argument(format!("the parameter {name:.40} is given twice")));
        }
        match self.values.into_keys().next() {
            Some(name) => {
                Err(Status::invalid_argument(format!("unknown parameter {name:.40}; the parameters are {known}")))
            }
            None => Ok(()),
        }
    }
}

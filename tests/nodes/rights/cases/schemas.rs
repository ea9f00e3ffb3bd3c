//! The schema registry's REST API. The table names a request by the first segment of its path.

use super::{outcome_of_status, Case, Request, SECRET};
use serde_json::{json, Value};

const READ: &[&str] = &["read subject notes"];
const DESCRIBE: &[&str] = &["describe subject notes"];

fn ask(root: &'static str, rest: &'static str, body: Option<Value>) -> Request {
    Request::new(root, rest.to_owned(), move |caller| {
        let (path, body) = (format!("{root}{rest}"), body.clone());
        async move {
            let (status, text) = caller.http(&path, body.as_ref()).await;
            (outcome_of_status(status), text)
        }
    })
}

fn schema() -> Value {
    json!({"schema": json!({"type": "fixed", "name": SECRET, "size": 1}).to_string()})
}

pub fn register() -> Request {
    ask("/subjects", "/notes/versions", Some(schema()))
}

pub fn cases() -> Vec<Case> {
    vec![
        register().needs(&["write subject notes"]),
        ask("/subjects", "", None).needs(DESCRIBE).lists("notes"),
        ask("/schemas", "", None).needs(READ).lists(SECRET),
        ask("/schemas", "/ids/1", None).needs(READ).shows(SECRET),
        ask("/contexts", "/:.:/subjects/notes/versions/1", None).needs(READ).shows(SECRET),
        ask("/compatibility", "/subjects/notes/versions/1", Some(schema())).needs(READ),
        ask("/config", "", None).needs(&["describe-configs subject *"]),
        ask("/mode", "/notes?defaultToGlobal=true", None).needs(&["describe-configs subject notes"]),
        ask("/associations", "", None).needs(&[]).or_fails("does not support"),
    ]
}

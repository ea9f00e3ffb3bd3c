//! Prints a valid schema in the layout of Java's `Schema.toString`, with custom properties sorted.
//!
//! Unlike the specification's Parsing Canonical Form, this keeps defaults, docs, aliases and logical types. The registry
//! finds schemas by this text, so a change here would give registered schemas a second id.

use super::model::split_name;
use super::parse::primitive;
use serde_json::Value;

/// A key with its printed value, or with `None` to omit it.
type Attribute<'a> = (&'a str, Option<String>);

pub fn print(schema: &Value, normalize: bool) -> String {
    Printer { normalize }.print_type(schema, "")
}

struct Printer {
    normalize: bool,
}

impl Printer {
    fn print_type(&self, json: &Value, namespace: &str) -> String {
        let nested = |key| (key, Some(self.print_type(&json[key], namespace)));
        match json {
            Value::Array(branches) => list(branches.iter().map(|branch| self.print_type(branch, namespace))),
            Value::Object(attributes) => match text(&json["type"]) {
                "record" | "error" | "enum" | "fixed" => self.print_named(json, namespace),
                "array" => object(json, vec![copy(json, "type"), nested("items")], None),
                "map" => object(json, vec![copy(json, "type"), nested("values")], None),
                _ if attributes.len() == 1 => self.print_type(&json["type"], namespace),
                _ => object(json, vec![nested("type")], None),
            },
            name => quote(shorten(text(name), namespace)),
        }
    }

    fn print_named(&self, json: &Value, enclosing: &str) -> String {
        let (namespace, name) = split_name(text(&json["name"]), json["namespace"].as_str().unwrap_or(enclosing));
        let mut first = vec![
            copy(json, "type"),
            ("name", Some(quote(name))),
            ("namespace", (namespace != enclosing).then(|| quote(namespace))),
            ("doc", json["doc"].as_str().map(quote)),
        ];
        match text(&json["type"]) {
            "enum" => first.extend([copy(json, "symbols"), ("default", json["default"].as_str().map(quote))]),
            "fixed" => first.push(copy(json, "size")),
            _ => {
                let fields = items(&json["fields"]).map(|field| self.print_field(field, namespace));
                first.push(("fields", Some(list(fields))));
            }
        }
        let aliases = items(&json["aliases"]).map(|alias| shorten(text(alias), namespace));
        object(json, first, Some(self.print_aliases(aliases.collect())))
    }

    fn print_field(&self, json: &Value, namespace: &str) -> String {
        let field_type = self.print_type(&json["type"], namespace);
        let is_floating = matches!(field_type.trim_matches('"'), "float" | "double");
        let default = match json["default"].as_f64() {
            Some(number) if self.normalize && is_floating => ("default", Some(Value::from(number).to_string())),
            _ => copy(json, "default"),
        };
        let order = json["order"].as_str().map(str::to_lowercase).filter(|order| order != "ascending");
        let first = vec![
            copy(json, "name"),
            ("type", Some(field_type)),
            ("doc", json["doc"].as_str().map(quote)),
            default,
            ("order", order.as_deref().map(quote)),
            self.print_aliases(items(&json["aliases"]).map(text).collect()),
        ];
        object(json, first, None)
    }

    fn print_aliases(&self, mut aliases: Vec<&str>) -> Attribute<'static> {
        if self.normalize {
            aliases.sort_unstable();
            aliases.dedup();
        }
        ("aliases", (!aliases.is_empty()).then(|| list(aliases.into_iter().map(quote))))
    }
}

/// Omits the enclosing namespace, unless the rest would be taken for a built-in type.
fn shorten<'a>(name: &'a str, enclosing: &'a str) -> &'a str {
    let (namespace, short) = split_name(name, enclosing);
    let is_keyword =
        primitive(short).is_some() || ["record", "error", "enum", "fixed", "array", "map"].contains(&short);
    match namespace == enclosing && !is_keyword {
        true => short,
        false => name,
    }
}

/// Prints `first`, the other attributes of `json`, and `last`.
fn object<'a>(json: &'a Value, first: Vec<Attribute<'a>>, last: Option<Attribute<'a>>) -> String {
    let keys = json.as_object().into_iter().flat_map(|attributes| attributes.keys());
    let others = keys.filter(|key| first.iter().chain(&last).all(|(known, _)| known != key));
    let others: Vec<_> = others.map(|key| copy(json, key)).collect();
    let all = first.into_iter().chain(others).chain(last);
    let printed: Vec<_> = all.filter_map(|(key, value)| Some(format!("{}:{}", quote(key), value?))).collect();
    format!("{{{}}}", printed.join(","))
}

fn copy<'a>(json: &Value, key: &'a str) -> Attribute<'a> {
    (key, json.get(key).map(Value::to_string))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

fn quote(text: &str) -> String {
    Value::from(text).to_string()
}

fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}

fn items(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

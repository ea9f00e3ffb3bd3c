//! The keywords that have no subschemas: their syntax, and when a writer's imply a reader's.

use super::text::shorten;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// A set of JSON types. Numbers are split into integers and fractions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types(u8);

impl Default for Types {
    fn default() -> Types {
        Types::ALL
    }
}

impl Types {
    pub const NONE: Types = Types(0);
    pub const NULL: Types = Types(1);
    pub const BOOLEAN: Types = Types(2);
    const INTEGER: Types = Types(4);
    const FRACTION: Types = Types(8);
    pub const NUMBER: Types = Types(4 | 8);
    pub const STRING: Types = Types(16);
    pub const ARRAY: Types = Types(32);
    pub const OBJECT: Types = Types(64);
    pub const ALL: Types = Types(127);
    const NAMED: [(&'static str, Types); 7] = [
        ("null", Types::NULL),
        ("boolean", Types::BOOLEAN),
        ("integer", Types::INTEGER),
        ("number", Types::NUMBER),
        ("string", Types::STRING),
        ("array", Types::ARRAY),
        ("object", Types::OBJECT),
    ];

    pub fn of(value: &Value) -> Types {
        match value {
            Value::Null => Types::NULL,
            Value::Bool(_) => Types::BOOLEAN,
            Value::Number(_) if float(value).fract() == 0.0 => Types::INTEGER,
            Value::Number(_) => Types::FRACTION,
            Value::String(_) => Types::STRING,
            Value::Array(_) => Types::ARRAY,
            Value::Object(_) => Types::OBJECT,
        }
    }

    fn parse(value: &Value) -> Option<Types> {
        let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let find = |name: &Value| Types::NAMED.iter().find(|(known, _)| name == known).map(|(_, types)| *types);
        names.iter().try_fold(Types::NONE, |types, name| Some(types.or(find(name)?)))
    }

    pub fn and(self, other: Types) -> Types {
        Types(self.0 & other.0)
    }

    pub fn or(self, other: Types) -> Types {
        Types(self.0 | other.0)
    }

    pub fn overlaps(self, other: Types) -> bool {
        self.and(other) != Types::NONE
    }

    pub fn each(self) -> impl Iterator<Item = Types> {
        (0..u8::BITS).map(|bit| Types(1 << bit)).filter(move |one| self.overlaps(*one))
    }

    pub fn names(self) -> Vec<&'static str> {
        let redundant = if self.overlaps(Types::FRACTION) { Types::INTEGER } else { Types::NUMBER };
        let named = Types::NAMED.iter().filter(|(_, types)| *types != redundant && self.overlaps(*types));
        named.map(|(name, _)| *name).collect()
    }
}

#[derive(Default, PartialEq)]
pub struct Assertions {
    pub types: Types,
    /// `enum` and `const`, by their text.
    pub values: Option<BTreeMap<String, Value>>,
    pub required: BTreeSet<String>,
    pub dependent_required: BTreeMap<String, BTreeSet<String>>,
    /// Bounds, `multipleOf`, `pattern` and `uniqueItems`.
    pub constraints: Map<String, Value>,
}

impl Assertions {
    /// Ignores unknown keywords. The error says what the value must be.
    pub fn add(&mut self, keyword: &str, value: &Value) -> Result<(), &'static str> {
        match keyword {
            "type" => self.types = Types::parse(value).ok_or("a JSON type or an array of them")?,
            "enum" => self.allow_only(value.as_array().ok_or("an array")?),
            "const" => self.allow_only(std::slice::from_ref(value)),
            "required" => self.required = names(value)?,
            _ => return self.add_constraint(keyword, value),
        }
        Ok(())
    }

    pub fn add_dependency(&mut self, name: &str, required: &Value) -> Result<(), &'static str> {
        self.dependent_required.entry(name.to_owned()).or_default().extend(names(required)?);
        Ok(())
    }

    fn add_constraint(&mut self, keyword: &str, value: &Value) -> Result<(), &'static str> {
        let (valid, expected) = match (keyword, constrained_types(keyword)) {
            (_, Types::NONE) => return Ok(()),
            ("pattern", _) => (value.is_string(), "a string"),
            ("uniqueItems", _) => (value.is_boolean(), "a boolean"),
            ("multipleOf", _) => (float(value) > 0.0, "a positive number"),
            (_, Types::NUMBER) => (value.is_number(), "a number"),
            _ => (Types::of(value) == Types::INTEGER && float(value) >= 0.0, "a non-negative integer"),
        };
        self.constraints.insert(keyword.to_owned(), value.clone());
        valid.then_some(()).ok_or(expected)
    }

    fn allow_only(&mut self, values: &[Value]) {
        let earlier = self.values.take();
        let keyed = values.iter().map(|value| (key_of(value), value.clone()));
        self.values =
            Some(keyed.filter(|(key, _)| earlier.as_ref().is_none_or(|earlier| earlier.contains_key(key))).collect());
    }

    /// Whether a value satisfies a constraint on its magnitude or length. Any other constraint is satisfied.
    pub fn allows_size_of(&self, value: &Value, keyword: &str) -> bool {
        let size = match value {
            _ if !constrained_types(keyword).overlaps(Types::of(value)) => return true,
            _ if keyword == "uniqueItems" || keyword.ends_with("Contains") => return true,
            Value::String(text) => text.chars().count().into(),
            Value::Array(items) => items.len().into(),
            Value::Object(members) => members.len().into(),
            number => number.clone(),
        };
        number_satisfies(&size, keyword, &self.constraints[keyword])
    }

    /// The types that both `type` and `enum` allow.
    pub fn possible_types(&self) -> Types {
        let Some(values) = &self.values else { return self.types };
        self.types.and(values.values().map(Types::of).fold(Types::NONE, Types::or))
    }

    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let dependent = self.dependent_required.keys().chain(self.dependent_required.values().flatten());
        let names = self.values.iter().flat_map(BTreeMap::keys).chain(&self.required).chain(dependent);
        names.map(String::as_str).chain(self.constraints.values().filter_map(Value::as_str))
    }

    /// The rules, except on properties, that a value of `types` can break although it satisfies all of `writers`.
    pub fn broken_rules(&self, writers: &[&Assertions], types: Types) -> Vec<String> {
        let refused = Types(types.0 & !self.types.0);
        if refused != Types::NONE {
            return vec![format!("the reader's `type` does not allow {}", refused.names().join(", "))];
        }
        let written = writers.iter().filter_map(|writer| writer.values.as_ref()).min_by_key(|values| values.len());
        let written_of = |types: Types| {
            written.map(|values| values.iter().filter(move |(_, value)| Types::of(value).overlaps(types)))
        };
        let mut rules = Vec::new();
        match (&self.values, written_of(types)) {
            (Some(allowed), Some(mut written)) => {
                let lacking = written.find(|(key, _)| !allowed.contains_key(*key));
                rules.extend(lacking.map(|(key, _)| format!("the reader's `enum` or `const` lacks {}", shorten(key))));
            }
            (Some(_), None) => rules.push("only the reader has an `enum` or `const`".to_owned()),
            (None, _) => {}
        }
        for (keyword, limit) in &self.constraints {
            let types = types.and(constrained_types(keyword));
            let implied = types == Types::NONE
                || writers.iter().any(|writer| writer.implies(keyword, limit, types))
                || written_of(types)
                    .is_some_and(|mut written| written.all(|(_, value)| satisfies(value, keyword, limit)));
            if !implied {
                let limit = shorten(&limit.to_string());
                rules.push(format!("the writer does not guarantee the reader's `{keyword}` of {limit}"));
            }
        }
        rules
    }

    fn implies(&self, keyword: &str, limit: &Value, types: Types) -> bool {
        let own = self.constraints.get(keyword);
        let passes = |own: &str, as_keyword: &str| {
            self.constraints.get(own).is_some_and(|own| number_satisfies(own, as_keyword, limit))
        };
        match keyword {
            "pattern" => own == Some(limit),
            "uniqueItems" => own == Some(limit) || limit == false,
            // They count the matches of a subschema, and are compared with it.
            "minContains" | "maxContains" => true,
            "minimum" | "exclusiveMinimum" => passes("minimum", keyword) || passes("exclusiveMinimum", "minimum"),
            "maximum" | "exclusiveMaximum" => passes("maximum", keyword) || passes("exclusiveMaximum", "maximum"),
            "multipleOf" if types == Types::INTEGER && is_multiple(&1.into(), limit) => true,
            "minProperties" if self.required.len() as f64 >= float(limit) => true,
            "minLength" | "minItems" if float(limit) == 0.0 => true,
            _ => passes(keyword, keyword),
        }
    }
}

/// A text that equal values share, as `1` and `1.0` do.
pub fn key_of(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(key_of)).join(",")),
        Value::Object(members) => {
            let members =
                members.iter().map(|(name, member)| format!("{}:{}", Value::from(name.as_str()), key_of(member)));
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
        _ => integer(value).map_or_else(|| value.to_string(), |integer| integer.to_string()),
    }
}

fn constrained_types(keyword: &str) -> Types {
    match keyword {
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => Types::NUMBER,
        "minLength" | "maxLength" | "pattern" => Types::STRING,
        "minItems" | "maxItems" | "uniqueItems" | "minContains" | "maxContains" => Types::ARRAY,
        "minProperties" | "maxProperties" => Types::OBJECT,
        _ => Types::NONE,
    }
}

/// Whether a value of an `enum` is known to satisfy a constraint.
fn satisfies(value: &Value, keyword: &str, limit: &Value) -> bool {
    match value {
        Value::Number(_) => number_satisfies(value, keyword, limit),
        Value::String(text) if keyword != "pattern" => number_satisfies(&text.chars().count().into(), keyword, limit),
        _ => false,
    }
}

fn number_satisfies(number: &Value, keyword: &str, limit: &Value) -> bool {
    let order = match (integer(number), integer(limit)) {
        (Some(number), Some(limit)) => number.cmp(&limit),
        _ => float(number).total_cmp(&float(limit)),
    };
    match keyword {
        "multipleOf" => is_multiple(number, limit),
        "exclusiveMinimum" => order.is_gt(),
        "exclusiveMaximum" => order.is_lt(),
        _ if keyword.starts_with("min") => order.is_ge(),
        _ => order.is_le(),
    }
}

/// Allows for rounding: in binary, 19.99 is not quite a multiple of 0.01.
fn is_multiple(number: &Value, factor: &Value) -> bool {
    if let (Some(number), Some(factor)) = (integer(number), integer(factor)) {
        return number.checked_rem(factor) == Some(0);
    }
    let quotient = float(number) / float(factor);
    (quotient - quotient.round()).abs() <= quotient.abs() * 2.0 * f64::EPSILON
}

fn float(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

fn integer(value: &Value) -> Option<i128> {
    let float = float(value);
    value.as_number()?.as_i128().or((float.fract() == 0.0 && float.abs() < i128::MAX as f64).then_some(float as i128))
}

fn names(value: &Value) -> Result<BTreeSet<String>, &'static str> {
    serde::Deserialize::deserialize(value).map_err(|_| "an array of strings")
}

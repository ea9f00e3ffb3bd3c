//! A schema's types as a graph. Types refer to each other by index, so recursive and shared types are stored once.

use super::logical::Logical;
use crate::value::Json;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeId(usize);

#[derive(Default)]
pub struct Types {
    all: Vec<Type>,
    /// The logical types of numbers, which do not affect the encoding.
    pub times: BTreeMap<TypeId, crate::TimeType>,
}

impl Types {
    pub fn add(&mut self, new: Type) -> TypeId {
        self.all.push(new);
        TypeId(self.all.len() - 1)
    }

    /// Whether the same bytes mean the same in both types. Named types within them are compared only by name.
    pub fn have_same_layout(&self, one: TypeId, other: TypeId) -> bool {
        let same = |a: &TypeId, b: &TypeId| {
            self[*a].label() == self[*b].label() && (self[*a].name().is_some() || self.have_same_layout(*a, *b))
        };
        match (&self[one], &self[other]) {
            (Type::Bytes(a), Type::Bytes(b)) => a == b,
            (Type::Array(a), Type::Array(b)) | (Type::Map(a), Type::Map(b)) => same(a, b),
            (Type::Union(a), Type::Union(b)) => a.branches.matches(&b.branches, same),
            (Type::Enum { symbols: a, .. }, Type::Enum { symbols: b, .. }) => a.matches(b, |(), ()| true),
            (Type::Record { fields: a, .. }, Type::Record { fields: b, .. }) => {
                a.matches(b, |a, b| same(&a.type_id, &b.type_id))
            }
            (Type::Fixed { size, logical: a, .. }, Type::Fixed { size: other, logical: b, .. }) => {
                size == other && a == b
            }
            (a, b) => a.keyword() == b.keyword(),
        }
    }
}

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.all[id.0]
    }
}

impl IndexMut<TypeId> for Types {
    fn index_mut(&mut self, id: TypeId) -> &mut Type {
        &mut self.all[id.0]
    }
}

pub enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Logical),
    Array(TypeId),
    Map(TypeId),
    Union(Union),
    Record { name: Name, fields: Members<Field> },
    Enum { name: Name, symbols: Members<()>, has_default: bool },
    Fixed { name: Name, size: usize, logical: Logical },
}

impl Type {
    pub fn name(&self) -> Option<&Name> {
        match self {
            Type::Record { name, .. } | Type::Enum { name, .. } | Type::Fixed { name, .. } => Some(name),
            _ => None,
        }
    }

    pub fn keyword(&self) -> &'static str {
        match self {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int => "int",
            Type::Long => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes(_) => "bytes",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Record { .. } => "record",
            Type::Enum { .. } => "enum",
            Type::Fixed { .. } => "fixed",
        }
    }

    /// Identifies the type among the branches of a union.
    pub fn label(&self) -> &str {
        self.name().map_or(self.keyword(), |name| &name.full)
    }

    /// `None` for a union.
    pub fn shape(&self) -> Option<Shape> {
        Some(match self {
            Type::Null => Shape::Null,
            Type::Boolean => Shape::Boolean,
            Type::Int | Type::Long | Type::Float | Type::Double => Shape::Number,
            Type::String | Type::Bytes(_) | Type::Enum { .. } | Type::Fixed { .. } => Shape::String,
            Type::Array(_) => Shape::Array,
            Type::Map(_) | Type::Record { .. } => Shape::Object,
            Type::Union(_) => return None,
        })
    }
}

/// The JSON type of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl From<&Value> for Shape {
    fn from(value: &Value) -> Shape {
        match value {
            Value::Null => Shape::Null,
            Value::Bool(_) => Shape::Boolean,
            Value::Number(_) => Shape::Number,
            Value::String(_) => Shape::String,
            Value::Array(_) => Shape::Array,
            Value::Object(_) => Shape::Object,
        }
    }
}

impl From<&Json<'_>> for Shape {
    fn from(value: &Json<'_>) -> Shape {
        match value {
            Json::Null => Shape::Null,
            Json::Bool(_) => Shape::Boolean,
            Json::Number(_) => Shape::Number,
            Json::String(_) => Shape::String,
            Json::Array(_) => Shape::Array,
            Json::Object(_) => Shape::Object,
        }
    }
}

pub struct Union {
    /// By label. Invariant: none is a union.
    pub branches: Members<TypeId>,
    /// Indexes into `branches`.
    pub by_shape: BTreeMap<Shape, Vec<usize>>,
}

pub struct Field {
    pub type_id: TypeId,
    pub aliases: Vec<String>,
    /// Not validated until it is used.
    pub default: Option<Value>,
}

pub struct Name {
    pub full: String,
    pub unqualified: String,
    /// Full names.
    pub aliases: BTreeSet<String>,
}

/// The namespace and the unqualified name of `name`, where it occurs in the namespace `enclosing`.
pub fn split_name<'a>(name: &'a str, enclosing: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((enclosing, name))
}

/// Fields, symbols or branches: ordered, and with unique names.
pub struct Members<T> {
    list: Vec<(String, T)>,
    indexes: BTreeMap<String, usize>,
}

impl<T> Members<T> {
    pub fn new() -> Members<T> {
        Members { list: Vec::new(), indexes: BTreeMap::new() }
    }

    /// The new member's index, or `None` if the name is taken.
    pub fn add(&mut self, name: &str, member: T) -> Option<usize> {
        if self.indexes.contains_key(name) {
            return None;
        }
        self.indexes.insert(name.to_owned(), self.list.len());
        self.list.push((name.to_owned(), member));
        Some(self.list.len() - 1)
    }

    fn matches(&self, other: &Members<T>, same: impl Fn(&T, &T) -> bool) -> bool {
        self.indexes == other.indexes && self.list.iter().zip(&other.list).all(|((_, a), (_, b))| same(a, b))
    }

    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.indexes.get(name).copied()
    }

    pub fn list(&self) -> &[(String, T)] {
        &self.list
    }
}

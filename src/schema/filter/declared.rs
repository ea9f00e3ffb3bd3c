//! What a schema declares about the parts of a decoded record. The JSON alone shows neither times nor defaults.

use crate::avro::AvroPart;
use crate::protobuf::ProtobufPart;
use crate::TimeType;

/// The type of one JSON value.
#[derive(Clone, Default)]
pub enum Declared<'a> {
    #[default]
    Unknown,
    Avro(AvroPart<'a>),
    Protobuf(ProtobufPart),
}

/// How a scalar is compared.
#[derive(Clone, Copy)]
pub(crate) enum Scalar {
    Text,
    Number,
    Boolean,
    Time(TimeType),
    /// Protobuf's, as in `1.5s`.
    Duration,
    /// With whether the literal is one of its symbols.
    Enum(bool),
}

/// A field of a record or message, or a value of a map.
#[derive(Default)]
pub(crate) struct Member<'a> {
    pub declared: Declared<'a>,
    /// Its name in the JSON, if the schema has the field.
    pub name: Option<String>,
    /// The JSON that its absence stands for.
    pub default: Option<String>,
}

impl<'a> Declared<'a> {
    /// Chooses the branch of a union, and returns its label if the JSON has one.
    pub(super) fn branch(&self, json: &str) -> (Declared<'a>, Option<&'a str>) {
        match self {
            Declared::Avro(part) => part.branch(json),
            other => (other.clone(), None),
        }
    }

    pub(super) fn item(&self) -> Declared<'a> {
        match self {
            Declared::Avro(part) => part.item(),
            other => other.clone(),
        }
    }

    pub(super) fn member(&self, name: &str) -> Member<'a> {
        let member = match self {
            Declared::Unknown => None,
            Declared::Avro(part) => part.member(name),
            Declared::Protobuf(part) => part.member(name),
        };
        member.unwrap_or_default()
    }

    pub(super) fn scalar(&self, literal: &str) -> Option<Scalar> {
        match self {
            Declared::Unknown => None,
            Declared::Avro(part) => Some(part.scalar(literal)),
            Declared::Protobuf(part) => part.scalar(literal),
        }
    }
}

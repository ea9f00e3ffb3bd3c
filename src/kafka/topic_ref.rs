//! How a request names a topic: by its name, or in later versions by its id (KIP-516). An answer names it the same way.

use super::codec::{Field, Malformed, Reader, Writer};
use super::errors::{self, UNKNOWN_TOPIC_ID};
use balsa_server::service::{CatalogRead, Cause, Service, ServiceError};
use std::fmt;

/// A topic in a message that has ids from version `ID_FROM` on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef<const ID_FROM: i16> {
    Name(String),
    Id([u8; 16]),
}

/// The first versions with ids.
pub(crate) const RECORDS_BY_ID: i16 = 13;
pub(crate) const OFFSETS_BY_ID: i16 = 10;

/// In Produce and Fetch.
pub type RecordsTopic = TopicRef<RECORDS_BY_ID>;
/// In OffsetCommit and OffsetFetch.
pub type OffsetsTopic = TopicRef<OFFSETS_BY_ID>;

impl<const ID_FROM: i16> TopicRef<ID_FROM> {
    /// Empty if it is an id.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            TopicRef::Name(name) => name,
            TopicRef::Id(_) => "",
        }
    }

    /// Its name. An id that this node does not know is looked up in the newest catalog.
    pub(super) async fn resolve(&self, service: &Service, read: &CatalogRead) -> Result<String, ServiceError> {
        match self {
            TopicRef::Name(name) => Ok(name.clone()),
            TopicRef::Id(id) => service.topics().topic_with_id(read, *id).await,
        }
    }

    /// For the log: with its name, if this node knows that.
    pub(super) fn named(&self, service: &Service) -> Self {
        let TopicRef::Id(id) = self else { return self.clone() };
        service.topics().topic_with_id_known(*id).map_or(TopicRef::Id(*id), TopicRef::Name)
    }

    /// The code for an error, which is `usual` unless an id names no topic.
    pub(super) fn code_of(&self, error: &ServiceError, usual: i16) -> i16 {
        match (self, &error.cause) {
            (TopicRef::Id(_), Cause::UnknownTopic(_)) => UNKNOWN_TOPIC_ID,
            _ => usual,
        }
    }

    /// Its name, or the code for a request about committed offsets.
    pub(super) async fn resolve_for_offsets(&self, service: &Service, read: &CatalogRead) -> Result<String, i16> {
        self.resolve(service, read).await.map_err(|error| self.code_of(&error, errors::NOT_COORDINATOR))
    }
}

impl<const ID_FROM: i16> Field for TopicRef<ID_FROM> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        match from.version() >= ID_FROM {
            true => Field::read(from).map(TopicRef::Id),
            false => Field::read(from).map(TopicRef::Name),
        }
    }

    /// In a version that has the other form it names no topic.
    fn write(&self, into: &mut Writer) {
        match (self, into.version() >= ID_FROM) {
            (TopicRef::Name(name), false) => name.write(into),
            (TopicRef::Name(_), true) => [0; 16].write(into),
            (TopicRef::Id(_), false) => String::new().write(into),
            (TopicRef::Id(id), true) => id.write(into),
        }
    }

    fn heap_bytes(&self) -> usize {
        self.name().len()
    }
}

impl<const ID_FROM: i16> Default for TopicRef<ID_FROM> {
    fn default() -> Self {
        TopicRef::Name(String::new())
    }
}

impl<const ID_FROM: i16> From<&str> for TopicRef<ID_FROM> {
    fn from(name: &str) -> Self {
        TopicRef::Name(name.to_owned())
    }
}

impl<const ID_FROM: i16> From<String> for TopicRef<ID_FROM> {
    fn from(name: String) -> Self {
        TopicRef::Name(name)
    }
}

impl<const ID_FROM: i16> fmt::Debug for TopicRef<ID_FROM> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TopicRef::Name(name) => name.fmt(f),
            TopicRef::Id(id) => uuid::Uuid::from_bytes(*id).fmt(f),
        }
    }
}

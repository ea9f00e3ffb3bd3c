//! What a client quota limits, and whom it applies to. The client and the catalog share these types.

use super::wire;
use std::fmt;
use std::sync::Arc;

/// The traffic that a quota limits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum QuotaKind {
    /// Bytes appended to topics.
    Produce,
    /// Bytes read from topics.
    Consume,
}

/// A user or a client id.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum QuotaName {
    /// Each one that has no quota of its own.
    Default,
    /// The one with this name.
    Named(Arc<str>),
}

impl QuotaName {
    /// `None` for the default.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            QuotaName::Default => None,
            QuotaName::Named(name) => Some(name),
        }
    }
}

/// The clients that a quota applies to. It needs at least one of the two parts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct QuotaEntity {
    /// `None`: all users share the quota.
    pub user: Option<QuotaName>,
    /// `None`: all client ids share the quota.
    pub client_id: Option<QuotaName>,
}

impl QuotaEntity {
    /// A user, a client id, or a pair of both.
    #[must_use]
    pub fn new(user: Option<QuotaName>, client_id: Option<QuotaName>) -> QuotaEntity {
        QuotaEntity { user, client_id }
    }

    /// The user and the client id. Each is absent, the default (`Some(None)`) or a name.
    pub fn parts(&self) -> [Option<Option<&str>>; 2] {
        [&self.user, &self.client_id].map(|part| part.as_ref().map(QuotaName::name))
    }

    pub fn to_wire(&self, [produce, consume]: [Option<u64>; 2]) -> wire::ClientQuota {
        let [user, client_id] = self.parts().map(|part| {
            part.map(|name| wire::QuotaName { name: name.unwrap_or_default().into(), is_default: name.is_none() })
        });
        wire::ClientQuota { user, client_id, produce_bytes_per_second: produce, consume_bytes_per_second: consume }
    }

    pub fn from_wire(quota: &wire::ClientQuota) -> QuotaEntity {
        let name = |part: &wire::QuotaName| match part.is_default {
            true => QuotaName::Default,
            false => QuotaName::Named(part.name.as_str().into()),
        };
        QuotaEntity::new(quota.user.as_ref().map(name), quota.client_id.as_ref().map(name))
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = ["user", "client id"].into_iter().zip(self.parts()).filter_map(|(what, part)| {
            Some(part?.map_or_else(|| format!("the default {what}"), |name| format!("{what} '{name}'")))
        });
        f.write_str(&Vec::from_iter(parts).join(" with "))
    }
}

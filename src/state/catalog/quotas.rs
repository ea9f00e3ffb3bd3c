//! Client quotas: byte rates by user and client id. This module stores and resolves them; the service enforces them.
//!
//! ```text
//! set quotas 113 | entity | 2 x { changes u8 | [rate u64] }          from level 4 on; produce, then consume
//! section 7        { entity | 2 x rate u64 } ...                     ascending
//!
//! entity           user | client id, each 0 (absent), 1 (default) or 2 | name
//! ```
//!
//! A rate of zero stands for no quota.

use super::view::{Catalog, Change};
use crate::codec::{ensure, put_numbers, put_option, put_text, text_len, DecodeError, Reader};
use balsa_common::limits::{CLIENT_QUOTAS_BYTES_MAX, QUOTA_NAME_BYTES_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes};

pub use balsa_common::quotas::{QuotaEntity, QuotaKind, QuotaName};

pub(super) const KIND: u8 = 113;
/// The number of `CLIENT_QUOTAS_BYTES_MAX` in `Rejection::LimitReached`.
pub const BOUND_OF_QUOTAS: u64 = 50;

/// A borrowed entity, so that a request can look up its quota without allocating.
type Key<'a> = [Option<Option<&'a str>>; 2];

fn encode_entity(entity: &QuotaEntity, into: &mut Vec<u8>) {
    for part in entity.parts() {
        into.put_u8(part.map_or(0, |name| name.map_or(1, |_| 2)));
        if let Some(Some(name)) = part {
            put_text(into, name);
        }
    }
}

fn decode_entity(reader: &mut Reader<'_>) -> Result<QuotaEntity, DecodeError> {
    let mut part = |field: &'static str| match reader.u8(field)? {
        0 => Ok(None),
        1 => Ok(Some(QuotaName::Default)),
        2 => Ok(Some(QuotaName::Named(reader.text(field, QUOTA_NAME_BYTES_MAX)?))),
        value => Err(DecodeError::Forbidden { field, value: value.into() }),
    };
    let entity = QuotaEntity::new(part("user")?, part("client id")?);
    ensure(entity != QuotaEntity::default(), || "a quota has neither a user nor a client id".into())?;
    Ok(entity)
}

/// An entity's size in a snapshot, with the rates.
fn entity_bytes(entity: &QuotaEntity) -> usize {
    let names = entity.parts().into_iter().flatten().flatten().map(|name| text_len(name.len()));
    2 + names.sum::<usize>() + size_of::<[u64; 2]>()
}

/// The quotas of one entity.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuotaRates([u64; 2]);

impl QuotaRates {
    /// In bytes per second.
    #[must_use]
    pub fn get(self, kind: QuotaKind) -> Option<u64> {
        Some(self.0[kind as usize]).filter(|rate| *rate > 0)
    }
}

/// The quota that applies to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quota {
    /// At least 1.
    pub bytes_per_second: u64,
    /// Whether different users are counted separately.
    pub per_user: bool,
    /// Whether different client ids are counted separately.
    pub per_client: bool,
}

/// An atomic change to the quotas of one entity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetQuotas {
    pub entity: QuotaEntity,
    /// By [`QuotaKind`]. `None` keeps a quota, and zero removes it.
    pub rates: [Option<u64>; 2],
}

impl SetQuotas {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = vec![KIND];
        encode_entity(&self.entity, &mut into);
        for rate in self.rates {
            put_option(&mut into, rate, BufMut::put_u64_le);
        }
        into.into()
    }

    fn decode(command: &Bytes) -> Result<SetQuotas, DecodeError> {
        let mut reader = Reader::new(command);
        reader.u8("kind")?;
        let entity = decode_entity(&mut reader)?;
        let mut rate = || reader.option(|reader| reader.u64("rate"));
        let rates = [rate()?, rate()?];
        reader.finish()?;
        Ok(SetQuotas { entity, rates })
    }
}

/// Invariant: entities ascend, each has a rate, and all take at most `CLIENT_QUOTAS_BYTES_MAX`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ClientQuotas(Vec<(QuotaEntity, QuotaRates)>);

impl ClientQuotas {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut into = Vec::new();
        for (entity, rates) in &self.0 {
            encode_entity(entity, &mut into);
            put_numbers(&mut into, rates.0);
        }
        into
    }

    /// Reads to the end.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ClientQuotas, DecodeError> {
        let mut quotas = ClientQuotas::default();
        while reader.peek().is_some() {
            let entity = decode_entity(reader)?;
            let rates = QuotaRates([reader.u64("produce rate")?, reader.u64("consume rate")?]);
            ensure(rates != QuotaRates::default(), || format!("{entity:?} has no quota"))?;
            ensure(quotas.find(entity.parts()) == Err(quotas.0.len()), || format!("{entity:?} is out of order"))?;
            quotas.0.push((entity, rates));
        }
        ensure(quotas.bytes() <= CLIENT_QUOTAS_BYTES_MAX, || format!("client quotas take {} bytes", quotas.bytes()))?;
        Ok(quotas)
    }

    fn find(&self, key: Key<'_>) -> Result<usize, usize> {
        self.0.binary_search_by(|(entity, _)| entity.parts().cmp(&key))
    }

    fn get(&self, key: Key<'_>) -> QuotaRates {
        self.find(key).map(|at| self.0[at].1).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(entity, _)| entity_bytes(entity)).sum()
    }
}

impl Catalog {
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        !self.quotas().is_empty()
    }

    /// All quotas, sorted by user and then client id.
    #[must_use]
    pub fn quotas(&self) -> &[(QuotaEntity, QuotaRates)] {
        &self.extras.quotas.0
    }

    /// The most specific quota of a kind. As in Kafka, the user matters before the client id, and for each of them a name
    /// comes before the default, and the default before an entity without that part.
    #[must_use]
    pub fn quota(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Quota> {
        let [users, clients] = [user, client_id].map(|name| [Some(Some(name)), Some(None), None]);
        users.into_iter().flat_map(|user| clients.map(|client| [user, client])).find_map(|[user, client]| {
            let bytes_per_second = self.extras.quotas.get([user, client]).get(kind)?;
            Some(Quota { bytes_per_second, per_user: user.is_some(), per_client: client.is_some() })
        })
    }

    /// The quotas that an entity would have after a change.
    ///
    /// # Errors
    /// `LimitReached` if a new entity does not fit.
    pub fn quotas_after(&self, SetQuotas { entity, rates }: &SetQuotas) -> Result<QuotaRates, Rejection> {
        let (quotas, none) = (&self.extras.quotas, QuotaRates::default());
        let before = quotas.get(entity.parts());
        let after = QuotaRates([0, 1].map(|kind: usize| rates[kind].unwrap_or(before.0[kind])));
        if before == none && after != none && quotas.bytes() + entity_bytes(entity) > CLIENT_QUOTAS_BYTES_MAX {
            return Err(Rejection::LimitReached { which: BOUND_OF_QUOTAS, limit: CLIENT_QUOTAS_BYTES_MAX as u64 });
        }
        Ok(after)
    }

    pub(super) fn set_quotas(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let change = SetQuotas::decode(command).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        let rates = self.quotas_after(&change)?;
        if rates != self.extras.quotas.get(change.entity.parts()) {
            let quotas = &mut self.extras_mut().quotas;
            match quotas.find(change.entity.parts()) {
                Ok(at) if rates == QuotaRates::default() => drop(quotas.0.remove(at)),
                Ok(at) => quotas.0[at].1 = rates,
                Err(at) => quotas.0.insert(at, (change.entity, rates)),
            }
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{genesis, Story};
    use super::super::{CatalogCommand, CatalogMachine, Restart};
    use super::QuotaKind::{Consume, Produce};
    use super::*;
    use balsa_common::level::Level;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    /// `-` is an absent part, and `*` the default.
    fn set(user: &str, client_id: &str, rates: [Option<u64>; 2]) -> Bytes {
        let [user, client_id] = [user, client_id].map(|name| match name {
            "-" => None,
            "*" => Some(QuotaName::Default),
            name => Some(QuotaName::Named(name.into())),
        });
        SetQuotas { entity: QuotaEntity::new(user, client_id), rates }.encode()
    }

    fn is_readable(section: Vec<u8>) -> bool {
        ClientQuotas::decode(&mut Reader::new(&section.into())).is_ok()
    }

    #[test]
    fn quotas_have_their_golden_bytes_and_an_entity_disappears_with_its_last_rate() {
        let (mut story, command) = (Story::of(1), set("u", "*", [Some(5), None]));
        assert_eq!(command[..], b"\x71\x02\x01\0u\x01\x01\x05\0\0\0\0\0\0\0\0"[..]);
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(4)));
        let first = story.apply(&command);
        assert_eq!(story.apply(&command), first, "a retry takes no revision");
        assert_ne!(story.apply(&set("u", "*", [None, Some(6)])), first);
        let snapshot = story.machine.snapshot();
        let golden = b"\x6a\x01\0\0\0\x07\x15\0\0\0\x02\x01\0u\x01\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0";
        assert!(snapshot.starts_with(golden));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().snapshot(), snapshot);
        for (rates, remains) in [([Some(0), None], true), ([None, Some(0)], false), ([Some(0); 2], false)] {
            story.apply(&set("u", "*", rates));
            assert_eq!(story.machine.catalog().has_quotas(), remains);
        }
    }

    #[test]
    fn the_most_specific_quota_of_each_kind_applies() {
        let order = ["uc", "u*", "u-", "*c", "**", "*-", "-c", "-*"].map(|both| both.split_at(1));
        let mut story = Story::of(1);
        for (rate, (user, client)) in (1..).zip(order.into_iter().chain([("u", "x"), ("x", "c"), ("c", "u")])) {
            story.apply(&set(user, client, [Some(rate), None]));
        }
        story.apply(&set("-", "*", [None, Some(99)]));
        for (bytes_per_second, (user, client)) in (1..).zip(order) {
            let expected = Quota { bytes_per_second, per_user: user != "-", per_client: client != "-" };
            assert_eq!(story.machine.catalog().quota(Produce, "u", "c"), Some(expected));
            assert_eq!(story.machine.catalog().quota(Consume, "u", "c").unwrap().bytes_per_second, 99);
            story.apply(&set(user, client, [Some(0), None]));
        }
        assert_eq!(story.machine.catalog().quota(Produce, "u", "c"), None);
    }

    #[test]
    fn at_the_limit_only_a_new_entity_is_refused() {
        // Each takes 512 bytes.
        let large = |number: usize, rate| set(&format!("{number:245}"), &"c".repeat(245), [Some(rate), None]);
        let is_done = |result| matches!(result, CommandResult::Done { .. });
        let mut story = Story::of(1);
        assert!((0..CLIENT_QUOTAS_BYTES_MAX / 512).all(|number| is_done(story.apply(&large(number, 1)))));
        let section = story.machine.catalog().extras.quotas.encode();
        assert_eq!(section.len(), CLIENT_QUOTAS_BYTES_MAX);
        assert!(!is_readable([vec![1; 18], section.clone()].concat()) && is_readable(section));
        let full = Rejection::LimitReached { which: 50, limit: CLIENT_QUOTAS_BYTES_MAX as u64 };
        assert_eq!(story.apply(&set("*", "-", [Some(1), None])), CommandResult::Rejected(full));
        for (number, rate) in [(0, 2), (999, 0), (0, 0), (999, 1)] {
            assert!(is_done(story.apply(&large(number, rate))), "{number}: {rate}");
        }
    }

    #[test]
    fn malformed_commands_and_sections_are_refused() {
        let long = set(&"u".repeat(QUOTA_NAME_BYTES_MAX + 1), "-", [None; 2]);
        for command in [long, set("-", "-", [None; 2]), "\x71\x03\x01\0\0".into(), "\x71\x01\0\0\0\0".into()] {
            assert_eq!(Story::of(1).apply(&command), CommandResult::Rejected(Rejection::Malformed));
        }
        let entry = |user: u8, rate: u8| [vec![user, 1], vec![rate; 16]].concat();
        for (user, rate, expected) in [(0, 1, true), (0, 0, false), (1, 1, false)] {
            assert_eq!(is_readable([entry(user, rate), entry(1, 1)].concat()), expected, "{user} {rate}");
        }
        assert!(!is_readable([entry(1, 1), entry(0, 1)].concat()));
    }

    #[test]
    fn no_quota_is_stored_before_the_bootstrap() {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        assert_eq!(story.apply(&set("u", "-", [Some(1), None])), CommandResult::Rejected(Rejection::NotFound));
    }

    #[test]
    fn a_restored_cluster_keeps_the_quotas() {
        let mut story = Story::of(1);
        story.apply(&set("u", "-", [Some(1), None]));
        let (old, CatalogCommand::Bootstrap(bootstrap)) = (story.machine.view(), genesis(1)) else { unreachable!() };
        let restart = Restart { since: old.timestamp(), now: old.timestamp(), random: [1, 2] };
        assert!(old.for_new_cluster(&bootstrap, &restart, 0).has_quotas());
    }
}

//! The registry's state, and the changes that its log stores.
//!
//! Applying a change parses no schema and checks no rule, so every release computes the same state from the same log.
//! `rules` decides which changes to make.

use balsa_common::shared_map::SharedMap;
use balsa_schema::{has_unknown_indexes, Format};
use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// Clients store ids and versions as signed 32-bit integers.
pub const NUMBER_MAX: u32 = i32::MAX as u32;

/// One record of the registry's log. A setting without a subject is global.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum Change {
    Register {
        subject: String,
        version: u32,
        id: u32,
        definition: Definition,
        /// The GUID that another registry gave the schema.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        guid: Option<Uuid>,
    },
    Reserve {
        id: u32,
        fingerprint: Fingerprint,
    },
    Delete {
        subject: String,
        versions: Vec<u32>,
        permanent: bool,
    },
    SetConfig {
        subject: Option<String>,
        config: Option<Config>,
    },
    SetMode {
        subject: Option<String>,
        mode: Option<Mode>,
    },
}

/// What a schema id stands for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Definition {
    pub format: Format,
    pub text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: u32,
}

/// A hash, in hexadecimal, of a schema and all that it refers to. It is independent of subjects, versions and ids, so it
/// can be compared between clusters.
pub type Fingerprint = String;

/// A setting that is `None` is inherited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Compatibility {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Compatibility {
    #[must_use]
    pub fn is_backward(self) -> bool {
        matches!(self, Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive)
    }

    #[must_use]
    pub fn is_forward(self) -> bool {
        matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive)
    }

    #[must_use]
    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// As the global mode, it overrides the modes of subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    Import,
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: u32,
    pub id: u32,
    pub definition: Arc<Definition>,
    /// Soft-deleted. A permanently deleted version is absent.
    pub deleted: bool,
}

type Digest = [u8; 32];
/// A subject and a version number.
type VersionKey = (Arc<str>, u32);

/// All subjects, schemas and settings. Cheap to clone.
#[derive(Clone, Default)]
pub struct Registry {
    /// Invariant: every subject has a version.
    subjects: SharedMap<Arc<str>, SharedMap<u32, Version>>,
    /// Every id ever used or reserved. Entries outlive permanent deletion, because clients cache schemas by id.
    fingerprints: SharedMap<u32, Fingerprint>,
    /// The ids that have a version. An import can give one definition several.
    ids: SharedMap<(Digest, u32), ()>,
    /// The versions of each id.
    uses: SharedMap<(u32, VersionKey), ()>,
    /// The ids that refer to each version.
    referrers: SharedMap<(VersionKey, u32), ()>,
    /// The GUID that responses show for each id.
    guids: SharedMap<u32, Uuid>,
    /// Every GUID that an id has had.
    ids_by_guid: SharedMap<(Uuid, u32), ()>,
    /// The ids of Protobuf texts for which [`has_unknown_indexes`] holds.
    unknown_indexes: SharedMap<u32, ()>,
    configs: SharedMap<Option<Arc<str>>, Config>,
    modes: SharedMap<Option<Arc<str>>, Mode>,
}

impl Definition {
    /// Computed as in Confluent's registry and clients.
    #[must_use]
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash = hash.chain_update(name).chain_update(subject).chain_update(version.to_be_bytes());
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    fn digest(&self) -> Digest {
        let head = serde_json::json!([self.format, self.references]).to_string();
        blake3::Hasher::new().update(head.as_bytes()).update(self.text.as_bytes()).finalize().into()
    }

    fn referenced(&self) -> impl Iterator<Item = VersionKey> + '_ {
        self.references.iter().map(|reference| (reference.subject.as_str().into(), reference.version))
    }
}

impl Config {
    /// Fills the unset settings from `other`.
    #[must_use]
    pub fn or(self, other: Config) -> Config {
        Config {
            compatibility: self.compatibility.or(other.compatibility),
            normalize: self.normalize.or(other.normalize),
        }
    }
}

impl Registry {
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Register { subject, version, id, definition, guid } => {
                self.insert(subject.into(), version, id, definition);
                if let Some(guid) = guid {
                    self.guids.insert(id, guid);
                    self.ids_by_guid.insert((guid, id), ());
                }
            }
            Change::Reserve { id, fingerprint } => _ = self.fingerprints.insert(id, fingerprint),
            Change::Delete { subject, versions, permanent } => {
                for number in versions {
                    if permanent {
                        self.remove(&subject, number);
                    } else if let Some(version) =
                        self.subjects.get_mut(subject.as_str()).and_then(|all| all.get_mut(&number))
                    {
                        version.deleted = true;
                    }
                }
            }
            Change::SetConfig { subject, config } => set(&mut self.configs, subject, config),
            Change::SetMode { subject, mode } => set(&mut self.modes, subject, mode),
        }
    }

    fn insert(&mut self, subject: Arc<str>, number: u32, id: u32, definition: Definition) {
        self.remove(&subject, number);
        let definition = self.definition(id).cloned().unwrap_or_else(|| Arc::new(definition));
        let digest = definition.digest();
        self.fingerprints.insert(id, self.fingerprint_of(&definition));
        self.ids.insert((digest, id), ());
        let guid = definition.guid();
        self.ids_by_guid.insert((guid, id), ());
        self.guids.insert(id, self.guid(id).unwrap_or(guid));
        if definition.format == Format::Protobuf && has_unknown_indexes(&definition.text) {
            self.unknown_indexes.insert(id, ());
        }
        self.uses.insert((id, (subject.clone(), number)), ());
        for referenced in definition.referenced() {
            self.referrers.insert((referenced, id), ());
        }
        let mut versions = self.subjects.get(&subject).cloned().unwrap_or_default();
        versions.insert(number, Version { subject: subject.clone(), number, id, definition, deleted: false });
        self.subjects.insert(subject, versions);
    }

    fn remove(&mut self, subject: &str, number: u32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Some(Version { subject, id, definition, .. }) = versions.remove(&number) else { return };
        if versions.is_empty() {
            self.subjects.remove(&subject);
        }
        self.uses.remove(&(id, (subject, number)));
        if self.definition(id).is_none() {
            self.ids.remove(&(definition.digest(), id));
            for referenced in definition.referenced() {
                self.referrers.remove(&(referenced, id));
            }
        }
    }

    /// The highest id ever used or reserved, or 0.
    #[must_use]
    pub fn highest_id(&self) -> u32 {
        self.fingerprints.last().map_or(0, |(id, _)| *id)
    }

    #[must_use]
    pub fn definition(&self, id: u32) -> Option<&Arc<Definition>> {
        self.uses(id, None).next().map(|version| &version.definition)
    }

    /// Whether `id` stands for, once stood for or is reserved for another schema. An equal definition is not enough:
    /// the versions that it refers to may have been replaced.
    #[must_use]
    pub fn is_taken(&self, id: u32, definition: &Definition) -> bool {
        self.definition(id).is_some_and(|stored| **stored != *definition)
            || self.fingerprint(id).is_some_and(|known| *known != self.fingerprint_of(definition))
    }

    #[must_use]
    pub fn fingerprint(&self, id: u32) -> Option<&Fingerprint> {
        self.fingerprints.get(&id)
    }

    fn fingerprint_of(&self, definition: &Definition) -> Fingerprint {
        let referenced = |to: &Reference| self.fingerprint(self.version(&to.subject, to.version)?.id);
        let references = Vec::from_iter(definition.references.iter().map(|to| (&to.name, referenced(to))));
        let head = serde_json::json!([definition.format, references]).to_string();
        blake3::Hasher::new().update(head.as_bytes()).update(definition.text.as_bytes()).finalize().to_string()
    }

    pub fn ids_of(&self, definition: &Definition) -> impl Iterator<Item = u32> + '_ {
        let digest = definition.digest();
        self.ids.from(&(digest, 0)).map_while(move |((other, id), ())| (*other == digest).then_some(*id))
    }

    #[must_use]
    pub fn guid(&self, id: u32) -> Option<Uuid> {
        self.guids.get(&id).copied()
    }

    /// Including those that were deleted.
    pub fn ids_with_guid(&self, guid: Uuid) -> impl Iterator<Item = u32> + '_ {
        self.ids_by_guid.from(&(guid, 0)).map_while(move |((other, id), ())| (*other == guid).then_some(*id))
    }

    /// The versions of release 0.4.0 that producers can still use, and in which clients disagree on message indexes.
    pub fn versions_with_unknown_indexes(&self) -> impl Iterator<Item = &Version> + '_ {
        self.unknown_indexes.from(&0).flat_map(|(id, ())| self.uses(*id, None)).filter(|version| !version.deleted)
    }

    /// The versions that have this id, in one subject or in all.
    pub fn uses(&self, id: u32, subject: Option<&str>) -> impl Iterator<Item = &Version> + '_ {
        let wanted: Option<Arc<str>> = subject.map(Arc::from);
        let uses = self.uses.from(&(id, (wanted.clone().unwrap_or_default(), 0)));
        uses.map_while(move |((other, (subject, number)), ())| {
            let matches = *other == id && wanted.as_ref().is_none_or(|wanted| wanted == subject);
            self.version(subject, *number).filter(|_| matches)
        })
    }

    /// The ids that refer directly to `version`. Soft-deleted ones count only `with_deleted`.
    #[must_use]
    pub fn referrers(&self, version: &Version, with_deleted: bool) -> Vec<u32> {
        let first = ((version.subject.clone(), version.number), 0);
        let ids = self.referrers.from(&first).map_while(|((key, id), ())| (*key == first.0).then_some(*id));
        ids.filter(|id| with_deleted || self.uses(*id, None).any(|version| !version.deleted)).collect()
    }

    /// In order, including the soft-deleted.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.subjects.from(prefix).map(|(subject, _)| &**subject).take_while(move |subject| subject.starts_with(prefix))
    }

    /// Oldest first.
    pub fn versions(&self, subject: &str, with_deleted: bool) -> impl Iterator<Item = &Version> + '_ {
        let all = self.subjects.get(subject).into_iter().flat_map(SharedMap::values);
        all.filter(move |version| with_deleted || !version.deleted)
    }

    #[must_use]
    pub fn version(&self, subject: &str, number: u32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number)
    }

    #[must_use]
    pub fn latest(&self, subject: &str, with_deleted: bool) -> Option<&Version> {
        match self.subjects.get(subject)?.last()? {
            (_, last) if with_deleted || !last.deleted => Some(last),
            _ => self.versions(subject, false).last(),
        }
    }

    #[must_use]
    pub fn own_config(&self, subject: Option<&str>) -> Option<Config> {
        self.configs.get(&subject.map(Arc::<str>::from)).copied()
    }

    /// The settings in effect.
    #[must_use]
    pub fn config(&self, subject: Option<&str>) -> Config {
        self.own_config(subject).unwrap_or_default().or(self.own_config(None).unwrap_or_default())
    }

    #[must_use]
    pub fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(Arc::<str>::from)).copied()
    }

    /// The mode in effect.
    #[must_use]
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        match self.own_mode(None).unwrap_or_default() {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            global => self.own_mode(subject).unwrap_or(global),
        }
    }
}

fn set<T: Clone + Send + Sync + 'static>(
    settings: &mut SharedMap<Option<Arc<str>>, T>,
    subject: Option<String>,
    value: Option<T>,
) {
    let subject = subject.map(Arc::<str>::from);
    match value {
        Some(value) => settings.insert(subject, value),
        None => settings.remove(&subject),
    };
}

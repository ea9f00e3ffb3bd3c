//! Typed results of the catalog's commands.

use super::command::CatalogCommand;
use super::default_retention::SetDefaultRetention;
use super::group_settings::ConfigureGroup;
use super::kept::ConfigureTopic;
use super::quotas::SetQuotas;
use super::zones::{SetLeaderZones, SetZone};
use crate::proposal::Proposal;
use balsa_common::ids::{ProducerId, ReplicaId, Revision};

fn change(command: bytes::Bytes) -> Proposal<Revision> {
    Proposal { command, read: |revision, _, _| Some(Revision(revision)) }
}

impl CatalogCommand {
    /// For any change: the reply is the revision of a catalog that has it.
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }

    /// For `Join` and `BeginAnew`: the reply has the node's replica of the catalog's group as well.
    #[must_use]
    pub fn join(&self) -> Proposal<(Revision, ReplicaId)> {
        Proposal { command: self.encode(), read: |revision, id, _| Some((Revision(revision), ReplicaId(id))) }
    }

    /// Has ids given to producers: the reply is the first.
    #[must_use]
    pub fn allocate_producer_ids(count: u32) -> Proposal<ProducerId> {
        let command = CatalogCommand::GiveProducers { count }.encode();
        Proposal { command, read: |_, first, _| Some(ProducerId(first)) }
    }
}

impl ConfigureTopic {
    /// Creates the topic with these settings, or not at all.
    #[must_use]
    pub fn with_creation(&self, create: &CatalogCommand) -> Proposal<Revision> {
        Proposal { command: self.encode_with(create), ..self.change() }
    }

    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl ConfigureGroup {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl SetQuotas {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl SetZone {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl super::SetListeners {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl SetLeaderZones {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl SetDefaultRetention {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl super::SetCopyLimit {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl super::ChangeArchive {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl super::SetDemoted {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(self) -> Proposal<Revision> {
        change(self.encode())
    }
}

impl super::MirrorNotes {
    /// See [`CatalogCommand::change`].
    #[must_use]
    pub fn change(&self) -> Proposal<Revision> {
        change(self.encode())
    }
}

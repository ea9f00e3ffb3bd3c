//! Users and permissions in the catalog. The catalog's revision orders all changes to them.

use super::view::{Catalog, Change};
use crate::access::{Access, AccessCommand};
use crate::codec::{DecodeError, Reader};
use balsa_common::results::Rejection;
use bytes::{Bytes, BytesMut};
use std::sync::Arc;

impl Catalog {
    pub(super) fn change_access(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let command = AccessCommand::decode(command).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        if let Some(next) = self.access.after(command, self.revision.next(), self.level())? {
            // The service has looked before it proposed; a node may have joined or taken it back since.
            if next.is_on() && !self.access.is_on() && !self.nodes_without_tls().is_empty() {
                return Err(Rejection::Conflict { wanted: 0, actual: u64::MAX });
            }
            self.access = Arc::new(next);
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    /// The catalog for a backup, whose readers must not be able to sign tokens.
    #[must_use]
    pub fn without_secret(&self) -> Catalog {
        let mut catalog = self.clone();
        Arc::make_mut(&mut catalog.access).set_secret([0; 32]);
        catalog
    }

    /// Gives a restored or recovered catalog its own secret: the old cluster may still run, and must not accept its tokens.
    pub fn replace_secret(&mut self, secret: [u8; 32]) {
        if self.access.is_in_use() {
            Arc::make_mut(&mut self.access).set_private_secret(secret);
        }
    }

    pub(super) fn encode_access(&self, into: &mut BytesMut) {
        self.access.encode(into);
    }

    pub(super) fn decode_access(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.access = Arc::new(Access::decode(reader)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Story;
    use super::super::{CatalogCommand, CatalogMachine};
    use super::*;
    use balsa_access::{AccessChange, Issuer, IssuerOptions, Operation, Permission, Right, Subject};
    use balsa_common::level::Level;
    use balsa_group::machine::{Command, StateMachine};

    fn granting(operation: Operation) -> Bytes {
        let right = Right { subject: Subject::AllUsers, permission: Permission::cluster(operation), denies: false };
        AccessCommand { secret: [5; 32], changes: vec![AccessChange::Grant(right)] }.change().command
    }

    #[test]
    fn the_permission_for_backups_has_its_golden_bytes_and_needs_level_5() {
        let (mut story, command) = (Story::of(1), granting(Operation::Backup));
        assert!(command.windows(4).any(|fields| fields == [8, 4, 16, 100]), "kind 4, operation 100");
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(5)));
        story.apply(&command);
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&[&[120, 100][..], &[5; 32]].concat()));
        assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), Level(5));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().snapshot(), snapshot);
        assert!(CatalogMachine::restore(&snapshot.slice(1..)).is_err());
    }

    #[test]
    fn an_issuers_options_have_their_golden_bytes_and_need_level_6() {
        let (name, url, audiences, user_claim) = ("c".into(), "c".into(), vec!["a".into()], "s".into());
        let issuer = balsa_common::wire::Issuer { name, url, audiences, user_claim, ..Default::default() };
        let (mut plain, changes) = (Story::of(1), vec![AccessChange::AddIssuer(issuer.clone().try_into().unwrap())]);
        plain.apply(&AccessCommand { secret: [1; 32], changes }.change().command);
        assert_eq!(CatalogMachine::level_of_snapshot(&plain.machine.snapshot()), Level(5));

        let options = IssuerOptions { locked_users: vec!["u".into()], ..IssuerOptions::default() };
        let changes = vec![AccessChange::AddIssuer(Issuer::try_from(issuer).unwrap().with_options(options))];
        let (mut story, command) = (Story::of(1), AccessCommand { secret: [1; 32], changes }.change().command);
        assert!(command.ends_with(b"\x6a\x03\x12\x01u") && AccessCommand::level(&command) == Level(6));
        story.apply(&command);
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&[123, 120]) && CatalogMachine::level_of_snapshot(&snapshot) == Level(6));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().snapshot(), snapshot);
        assert!(CatalogMachine::restore(&snapshot.slice(1..)).is_err());
    }

    #[test]
    fn a_restored_catalog_gets_a_new_secret_also_if_its_backup_has_one() {
        let mut story = Story::of(1);
        story.apply(&granting(Operation::Describe));
        let stripped = CatalogMachine::from(story.machine.catalog().without_secret()).snapshot();
        let whole = story.machine.snapshot();
        assert_eq!(stripped, [&[120, 100][..], &[0; 32], &whole[33..]].concat());
        assert!(CatalogMachine::restore(&[&[120][..], &whole].concat().into()).is_err());
        for snapshot in [whole, stripped] {
            let mut catalog = Catalog::clone(CatalogMachine::restore(&snapshot).unwrap().catalog());
            catalog.replace_secret([9; 32]);
            assert_eq!(catalog.access().secret(), Some(&[9; 32]));
        }
    }
}

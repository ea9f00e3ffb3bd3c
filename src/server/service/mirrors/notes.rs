//! Stores mirrors' notes.
//!
//! A mirror removes what a note calls a copy. So a note needs the permission to change what it is about.

use super::Mirrors;
use crate::service::error::at_most;
use crate::service::ServiceError;
use balsa_access::{Kind, Operation};
use balsa_common::limits::COMMAND_BYTES_MAX;
use balsa_state::catalog::{MirrorNotes, NoteKind, NOTE_NAME_BYTES_MAX};

impl Mirrors<'_> {
    /// The notes that the caller may see.
    ///
    /// # Errors
    /// Without a majority.
    pub async fn notes(self, kind: NoteKind) -> Result<MirrorNotes, ServiceError> {
        let (catalog, access) = (self.service.newest_catalog().await?, self.service.access());
        let is_visible = |name: &str| match kind {
            // A report names other topics and groups too.
            NoteKind::Report | NoteKind::Unchecked => {
                access.may_describe_cluster() || access.may(Operation::Alter, Kind::Topic, name)
            }
            NoteKind::Group | NoteKind::Queue => access.may(Operation::Describe, Kind::Group, name),
            NoteKind::Schema | NoteKind::Config | NoteKind::HighestId => {
                access.may_on_subject(Operation::Describe, name)
            }
            NoteKind::Acl => access.may_describe_cluster(),
        };
        let notes = catalog
            .mirror_notes(kind)
            .filter(|(key, _)| is_visible(&key.name))
            .map(|(key, value)| (key.clone(), value.clone()));
        Ok(MirrorNotes(notes.collect()))
    }

    /// # Errors
    /// At the limit, or as for other changes of the cluster metadata.
    pub async fn set_notes(self, changes: MirrorNotes) -> Result<(), ServiceError> {
        let access = self.service.access();
        for note in changes.0.keys() {
            match note.kind {
                NoteKind::Report | NoteKind::Unchecked => self.permit(&note.name),
                NoteKind::Group | NoteKind::Queue => access.permit(Operation::AlterConfigs, Kind::Group, &note.name),
                NoteKind::Schema | NoteKind::Config | NoteKind::HighestId => {
                    access.permit_registry(Operation::AlterConfigs)
                }
                NoteKind::Acl => access.permit_administration(Operation::Alter),
            }?;
            at_most("the name of a note in bytes", note.name.len().max(note.id.len()), NOTE_NAME_BYTES_MAX)?;
        }
        let change = changes.change();
        at_most("the size of the notes in bytes", change.command.len(), COMMAND_BYTES_MAX)?;
        if !changes.0.is_empty() {
            self.service.change_catalog("the mirrors' notes", change).await?;
        }
        Ok(())
    }
}

//! Stores mirrors' notes, and turns their reports into problems.
//!
//! A mirror removes what a note calls a copy. So a note needs the permission to change what it is about.

use super::Mirrors;
use crate::service::error::at_most;
use crate::service::ServiceError;
use balsa_common::access::{Kind, Operation};
use balsa_common::limits::COMMAND_BYTES_MAX;
use balsa_common::wire::internal::{mirror_note::Kind as NoteKind, mirror_report::Item, MirrorNote, MirrorReport};
use balsa_state::catalog::{Catalog, MirrorNotes, NoteKey, LEVEL_OF_MIRROR_NOTES, NOTE_NAME_BYTES_MAX};
use prost::Message;

impl Mirrors<'_> {
    /// The notes that the caller may see. `None` below feature level 6.
    ///
    /// # Errors
    /// Without a majority.
    pub async fn notes(self, kind: NoteKind) -> Result<Option<Vec<MirrorNote>>, ServiceError> {
        let (catalog, access) = (self.catalog().await?, self.service.access());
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
        let notes = catalog.mirror_notes(kind).filter(|(key, _)| is_visible(&key.name)).map(|(key, value)| {
            MirrorNote { kind: kind.into(), name: key.name.to_string(), id: key.id.to_string(), value: value.clone() }
        });
        Ok(catalog.supports(LEVEL_OF_MIRROR_NOTES).then(|| notes.collect()))
    }

    /// # Errors
    /// Below feature level 6, at the limit, or as for other changes of the cluster metadata.
    pub async fn set_notes(self, notes: Vec<MirrorNote>) -> Result<(), ServiceError> {
        let (access, mut changes) = (self.service.access(), MirrorNotes::default());
        for note in notes {
            match note.kind() {
                NoteKind::Report | NoteKind::Unchecked => self.permit(&note.name),
                NoteKind::Group | NoteKind::Queue => access.permit(Operation::AlterConfigs, Kind::Group, &note.name),
                NoteKind::Schema | NoteKind::Config | NoteKind::HighestId => {
                    access.permit_registry(Operation::AlterConfigs)
                }
                NoteKind::Acl => access.permit_administration(Operation::Alter),
            }?;
            at_most("the name of a note in bytes", note.name.len().max(note.id.len()), NOTE_NAME_BYTES_MAX)?;
            changes.0.insert(NoteKey { kind: note.kind(), name: note.name.into(), id: note.id.into() }, note.value);
        }
        let change = changes.change();
        at_most("the size of the notes in bytes", change.command.len(), COMMAND_BYTES_MAX)?;
        self.service.catalog_supporting(LEVEL_OF_MIRROR_NOTES, "a mirror's notes need feature level 6").await?;
        if !changes.0.is_empty() {
            self.service.change_catalog("the mirrors' notes", change).await?;
        }
        Ok(())
    }
}

/// What a promotion would lack, by the stored reports.
pub(super) fn missing(catalog: &Catalog) -> Vec<Item> {
    let reports = catalog.mirror_notes(NoteKind::Report).flat_map(|(_, value)| MirrorReport::decode(&value[..]));
    reports.flat_map(|report| report.items).filter(|item| item.is_missing).collect()
}

//! Reports the groups that have committed offsets in the target, which a mirror never replaces.
//!
//! Such a group has either moved early, or was only tried there and continues in the source. The operator says which.

use crate::decisions::report::{Finding, Weight, OFFSETS};
use crate::offsets::Reading;
use crate::source::SourceGroup;
use crate::supervisor::Mirror;
use crate::Result;
use balsa_common::wire::internal::mirror_note::Kind;

pub(crate) fn finding(group: &SourceGroup, reading: &Reading) -> Option<Finding> {
    let (name, own) = (&group.name, &reading.target.get(&group.name)?.own);
    let differs = own.iter().any(|(key, own)| group.offsets.get(key).is_some_and(|it| it.offset != own.offset));
    let (weight, rest) = match differs {
        true => (Weight::Acceptable, "and others in the source; after a drill, delete it in the target. If it has moved, it needs none of the source's"),
        false => (Weight::Remark, "and keeps them"),
    };
    (!own.is_empty())
        .then(|| weight.finding(OFFSETS, name, format!("group {name:?} has committed offsets in the target, {rest}")))
}

impl Mirror {
    /// `mirror reset` leaves a note for the mirror that copies the topic again, whose earlier checkpoints are void then.
    pub(crate) async fn notice_resets(&self, reading: &Reading) -> Result<()> {
        let noted = self.notes.load(Kind::Group).await?;
        let mut notes = noted.clone();
        notes.retain(|(_, topic), _| reading.topics.iter().all(|it| it.name != *topic));
        // Notes with a group's name are from 0.6.0, and only take space.
        if noted.keys().any(|item| item.0.is_empty() && !notes.contains_key(item)) {
            self.checkpoints.borrow_mut().distrust();
        }
        self.notes.update(Kind::Group, &noted, &notes).await.unwrap_or_else(|failure| self.warn(failure.message()));
        Ok(())
    }
}

//! The sessions that a purge closes.

use super::*;
use balsa_group::machine::Command;

#[test]
fn a_name_starts_over_once_its_last_record_is_purged() {
    let mut story = Story::new();
    let names = [None, Some("purged"), Some("kept")];
    let [unnamed, purged, _] = names.map(|name| {
        let producer = story.open(name);
        story.append(Some(producer), 2);
        producer
    });
    story.run(PartitionCommand::TrimTo { offset: Offset(4) });
    assert_eq!(story.append(Some(purged), 2), repeated(2, 2), "a trim alone closes nothing");

    assert_eq!(PartitionCommand::level_of(&PartitionCommand::CloseTrimmedSessions.encode()), Some(Level(6)));
    assert_eq!(story.run(PartitionCommand::CloseTrimmedSessions), CommandResult::Done { value: 4, extra: 0 });
    story.assert_restored();
    assert_eq!(story.append_refused(Some(purged), 2), Rejection::SessionUnknown { producer: purged.0 });
    assert_eq!(story.append(Some(unnamed), 2), repeated(0, 2));
    assert_eq!(["purged", "kept"].map(|name| story.open(Some(name)).2), [0, 2]);
}

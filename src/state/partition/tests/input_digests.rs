//! What a named session remembers of its input.

use super::*;
use balsa_common::limits::EXPIRED_SESSIONS_MAX;
use balsa_group::machine::Command;

fn with_digest(producer: Producer, count: u32, input_digest: u64) -> PartitionCommand {
    PartitionCommand::AppendInput { input_digest, append: append(Some(producer), count) }
}

/// Opens the name. Returns the digest, and the records that it covers.
fn input_of(story: &mut Story, name: &str) -> (u64, u64) {
    let producer = ProducerId(story.open(Some(name)).0);
    match story.run(PartitionCommand::QueryInput { producer }) {
        CommandResult::Done { value, extra } => (value, extra),
        other => panic!("no digest: {other:?}"),
    }
}

#[test]
fn the_digest_is_that_of_the_last_batch_that_was_appended() {
    let mut story = Story::new();
    let (id, epoch, _) = story.open(Some("import"));
    assert_eq!(PartitionCommand::level_of(&with_digest((id, epoch, 0), 2, 11).encode()), Some(Level(7)));
    assert_eq!(story.run(with_digest((id, epoch, 0), 2, 11)), appended(0, 2));
    assert_eq!(story.run(with_digest((id, epoch, 2), 1, 22)), appended(2, 1));
    assert_eq!(story.run(with_digest((id, epoch, 0), 2, 11)), repeated(0, 2));
    story.refused(with_digest((id, epoch, 9), 1, 33));
    story.run(PartitionCommand::TrimTo { offset: Offset(3) });
    story.run(PartitionCommand::TakenOver { leap: 5 });
    story.restart();
    assert_eq!(input_of(&mut story, "import"), (22, 3));

    let producer = story.open(Some("import"));
    story.append(Some(producer), 1);
    assert_eq!(input_of(&mut story, "import"), (0, 0), "a batch without a digest outdates it");
}

#[test]
fn an_expired_name_continues_until_its_records_are_purged() {
    let mut story = Story::new();
    let producer = story.open(Some("import"));
    story.run(with_digest(producer, 2, 11));
    let expire = |story: &mut Story| {
        story.wait(NAMED_EXPIRY_MS);
        story.open(None);
        assert!(story.partition.names.is_empty());
        story.restart();
    };
    expire(&mut story);
    assert_eq!(input_of(&mut story, "import"), (11, 2));
    assert_eq!(story.append_refused(Some(producer), 2), Rejection::SessionUnknown { producer: producer.0 });

    expire(&mut story);
    story.run(PartitionCommand::TrimTo { offset: Offset(2) });
    story.run(PartitionCommand::CloseTrimmedSessions);
    assert_eq!(input_of(&mut story, "import"), (0, 0));
}

#[test]
fn the_oldest_expired_name_is_forgotten_at_the_limit() {
    let mut story = Story::new();
    for number in 0..=EXPIRED_SESSIONS_MAX {
        let producer = story.open(Some(&number.to_string()));
        story.run(with_digest(producer, 1, 7));
        story.wait(NAMED_EXPIRY_MS);
    }
    assert_eq!(input_of(&mut story, "0"), (0, 0));
    story.restart();
    assert_eq!(input_of(&mut story, "1"), (7, 1));
}

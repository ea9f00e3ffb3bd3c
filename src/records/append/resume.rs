//! Decides which records an earlier run of a named session has appended.
//!
//! With each batch, the session stores a digest of all input that it has sent to that partition. A later run skips as many
//! records as the session has appended there, and must arrive at the same digest. Nothing is read back, so trims,
//! compaction, new schema versions and missing permissions make no difference.
//!
//! Digests are stored, so the way in which they are computed must never change.

use super::AppendOptions;
use crate::input::{fold, Item};
use balsa_client::{Producer, Session};
use balsa_common::limits::TOPIC_PARTITIONS_MAX;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use futures::future::try_join_all;

const ADVICE: &str =
    "use another --session name for other input. If only details such as times differ, add --no-verify";

/// These bits of a stored digest are the number of partitions that shared the input, or 0 if the user chose them.
const PARTITIONS: u64 = 0xffff;
const _: () = assert!(TOPIC_PARTITIONS_MAX as u64 <= PARTITIONS);

/// What to do with a record in one partition.
pub(super) enum Step {
    Skip,
    Send { input_digest: u64 },
}

#[derive(Clone)]
pub(super) struct Resume {
    session: String,
    topic: String,
    /// As in a stored digest.
    shared_by: u64,
    partitions: Vec<Progress>,
    /// The records of earlier runs that the input has not reached yet.
    left: u64,
}

#[derive(Clone, Default)]
struct Progress {
    /// By earlier runs.
    appended: u64,
    /// `None` with `--no-verify`.
    expected: Option<u64>,
    /// Of this input so far.
    records: u64,
    digest: u64,
}

impl Resume {
    /// Opens the sessions, which fences off an earlier run. `None` without `--session`.
    pub async fn open(args: &AppendOptions, producer: &Producer) -> Result<Option<Resume>, Failure> {
        let Some(name) = &args.session else { return Ok(None) };
        let count = producer.partitions();
        let first = Progress { digest: fold(0, args.key.as_deref().map(str::as_bytes)), ..Progress::default() };
        let mut resume = Resume {
            session: name.clone(),
            topic: args.topic.clone(),
            shared_by: if args.partition.is_some() || args.keep_partitions { 0 } else { count.into() },
            partitions: vec![first; count as usize],
            left: 0,
        };
        let wanted = args.partition.map_or(0..count, |partition| partition..partition + 1);
        let sessions = try_join_all(wanted.clone().map(|partition| producer.session(partition))).await?;
        for (partition, session) in wanted.zip(sessions) {
            resume.check_session(&session, args.no_verify)?;
            let progress = &mut resume.partitions[partition as usize];
            progress.appended = session.records;
            progress.expected = session.input_digest.filter(|_| !args.no_verify);
            resume.left += session.records;
        }
        Ok(Some(resume))
    }

    fn check_session(&self, session: &Session, no_verify: bool) -> Result<(), Failure> {
        let Resume { session: name, topic, shared_by, .. } = self;
        match session.input_digest.map(|digest| digest & PARTITIONS) {
            None if session.records > 0 && !no_verify => Err(Failure::precondition(format!(
                "producer session {name:?} has records in {topic}, but no digest to compare this input with: they were \
                 appended before feature level 7, or by another program"
            ))
            .advised("if this input begins with those records, add --no-verify; otherwise use another --session name")),
            Some(earlier @ 1..) if *shared_by > 0 && earlier != *shared_by => Err(Failure::precondition(format!(
                "producer session {name:?} began when {topic} had {}, and it now has {shared_by}, so records would \
                 be skipped or repeated",
                counted(earlier, "partition")
            ))
            .advised("append the rest of the input under another --session name, from where that run ended")),
            _ => Ok(()),
        }
    }

    /// Takes the next record of a partition.
    pub fn step(&mut self, partition: u32, item: &Item<'_>) -> Result<Step, Failure> {
        let progress = &mut self.partitions[partition as usize];
        progress.records += 1;
        progress.digest = fold(progress.digest, Some(&item.fingerprint().to_le_bytes()));
        let hash = progress.digest & !PARTITIONS;
        if progress.records > progress.appended {
            return Ok(Step::Send { input_digest: hash | self.shared_by });
        }
        self.left -= 1;
        if progress.records == progress.appended && progress.expected.is_some_and(|it| it & !PARTITIONS != hash) {
            let why = format!(
                "producer session {:?} has appended other records to {}/{partition} than this input has up to line {}: \
                 did the earlier run use different input?",
                self.session, self.topic, item.line
            );
            return Err(Failure::precondition(why).advised(ADVICE));
        }
        Ok(Step::Skip)
    }

    /// Whether the input has matched all that earlier runs appended.
    pub fn has_caught_up(&self) -> bool {
        self.left == 0
    }

    /// Fails unless it has.
    pub fn check_caught_up(&self) -> Result<(), Failure> {
        if self.has_caught_up() {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "producer session {:?} had already appended {} more than this input contains: did the earlier run use \
             different input?",
            self.session,
            counted(self.left, "record")
        )))
    }
}

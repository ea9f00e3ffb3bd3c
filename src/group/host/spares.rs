//! Sends small messages in batches to the followers that a commit does not need.
//!
//! A follower is *spare* if the last commit or read was confirmed without it. Its appends are then merged for a
//! [moment](crate::delayed), which saves most of its messages and syncs. To Raft this is only a slow link, so it cannot
//! affect safety. If a needed follower stalls, the spare one confirms a moment later, and takes its place. In each tick
//! all followers start equal again, so the fastest are the needed ones.
//!
//! While many groups write, they share their messages and syncs anyway. No follower is spare then, so that each commit
//! takes whichever is ready first.

use balsa_common::ids::GroupId;
use raft::eraftpb::{Message, MessageType};

/// Larger appends cost little for their size, and do not wait.
const WAITING_BYTES_MAX: usize = 16 << 10;

/// With more groups that write, no follower is spare.
const WRITERS_MAX: usize = 2;

/// The groups of a host that have written entries lately.
#[derive(Default)]
pub(super) struct Writers {
    /// Those of this tick, until there are too many.
    groups: Vec<GroupId>,
    were_many: bool,
}

impl Writers {
    pub fn note(&mut self, group: GroupId) {
        if self.groups.len() <= WRITERS_MAX && !self.groups.contains(&group) {
            self.groups.push(group);
        }
    }

    pub fn tick(&mut self) {
        self.were_many = self.groups.len() > WRITERS_MAX;
        self.groups.clear();
    }

    /// In this tick or the one before.
    pub fn are_many(&self) -> bool {
        self.were_many || self.groups.len() > WRITERS_MAX
    }
}

/// The spare followers of one leader.
#[derive(Default)]
pub(super) struct Spares {
    pub ids: Vec<u64>,
    /// At most one append and one heartbeat for each, with the bytes of their entries.
    waiting: Vec<(Message, usize)>,
    /// The moment is over.
    pub is_due: bool,
}

impl Spares {
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Lets a message wait, or sends it behind those that wait for the same follower.
    pub fn offer(&mut self, mut message: Message, mut send: impl FnMut(Message)) {
        let (to, kind) = (message.to, message.msg_type());
        let confirms_read = kind == MessageType::MsgHeartbeat && !message.context.is_empty();
        if self.ids.contains(&to) && (kind == MessageType::MsgAppend || confirms_read) {
            let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
            match self.waiting.iter_mut().find(|(earlier, _)| (earlier.to, earlier.msg_type()) == (to, kind)) {
                None if bytes <= WAITING_BYTES_MAX => return self.waiting.push((message, bytes)),
                // Its response also confirms all earlier reads.
                Some((earlier, _)) if confirms_read => return *earlier = message,
                Some((earlier, total)) if continues(earlier, &message) && *total + bytes <= WAITING_BYTES_MAX => {
                    earlier.entries.append(&mut message.entries);
                    (earlier.commit, *total) = (message.commit, *total + bytes);
                    return;
                }
                _ => {}
            }
        }
        self.waiting.extract_if(.., |(earlier, _)| earlier.to == to).for_each(|(earlier, _)| send(earlier));
        send(message);
    }

    /// Sends all that waits, if the moment is over.
    pub fn send_due(&mut self, send: impl FnMut(Message)) {
        if std::mem::take(&mut self.is_due) {
            self.waiting.drain(..).map(|(message, _)| message).for_each(send);
        }
    }
}

/// Within its term a leader only appends, so two adjacent ranges of its log form one.
fn continues(earlier: &Message, later: &Message) -> bool {
    earlier.term == later.term && earlier.index + earlier.entries.len() as u64 == later.index
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;
    use MessageType::{MsgAppend, MsgHeartbeat, MsgReadIndexResp};

    const SPARE: u64 = 3;

    fn message(kind: MessageType, to: u64) -> Message {
        Message { msg_type: kind.into(), to, term: 2, ..Message::default() }
    }

    fn append(to: u64, index: u64, bytes: usize) -> Message {
        let entries = vec![Entry { index, term: 2, data: vec![0; bytes].into(), ..Entry::default() }];
        Message { index: index - 1, commit: index - 1, entries, ..message(MsgAppend, to) }
    }

    fn read(context: &'static str) -> Message {
        Message { context: context.into(), ..message(MsgHeartbeat, SPARE) }
    }

    /// What leaves at once, and what after the moment.
    fn sent(messages: impl IntoIterator<Item = Message>) -> [Vec<Message>; 2] {
        let (mut spares, [mut at_once, mut later]) =
            (Spares { ids: vec![SPARE], ..Spares::default() }, [vec![], vec![]]);
        messages.into_iter().for_each(|message| spares.offer(message, |it| at_once.push(it)));
        spares.send_due(|it| at_once.push(it));
        spares.is_due = true;
        spares.send_due(|it| later.push(it));
        assert!(!spares.has_waiting());
        [at_once, later]
    }

    #[test]
    fn a_spare_gets_one_append_with_all_entries_and_only_the_last_read() {
        let [at_once, later] = sent([append(SPARE, 6, 9), read("a"), append(2, 6, 9), append(SPARE, 7, 9), read("b")]);
        let entries = [6, 7].map(|index| append(SPARE, index, 9).entries).concat();
        assert_eq!(at_once, [append(2, 6, 9)]);
        assert_eq!(later, [Message { entries, commit: 6, ..append(SPARE, 6, 9) }, read("b")]);
    }

    #[test]
    fn three_writers_are_many_until_a_whole_tick_has_had_fewer() {
        let mut writers = Writers::default();
        let are_many = [&[1, 2, 1][..], &[1, 2, 3], &[1], &[1]].map(|groups| {
            writers.tick();
            groups.iter().for_each(|group| writers.note(GroupId(*group)));
            writers.are_many()
        });
        assert_eq!(are_many, [false, true, true, false]);
    }

    #[test]
    fn any_other_message_leaves_at_once_behind_what_waits() {
        for next in [
            append(SPARE, 7, WAITING_BYTES_MAX),
            append(SPARE, 6, 9),
            append(SPARE, 8, 9),
            Message { term: 3, ..append(SPARE, 7, 9) },
            message(MsgHeartbeat, SPARE),
            message(MsgReadIndexResp, SPARE),
        ] {
            let both = vec![append(SPARE, 6, 9), next];
            assert_eq!(sent(both.clone()), [both, Vec::new()]);
        }
    }
}

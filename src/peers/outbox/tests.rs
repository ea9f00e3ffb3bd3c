//! The order in which messages leave, and what they weigh.

use super::*;
use crate::parts::Assembly;
use crate::wire;
use balsa_common::random::Random;
use raft::eraftpb;

const FULL: Allowance = Allowance { frame_bytes: 0, append_bytes: 4_000 };
const OPEN: Allowance = Allowance { frame_bytes: 2_000, ..FULL };

fn message(kind: MessageType, group: u64, index: u64, sizes: &[usize]) -> GroupMessage {
    let entry = |(index, size): (u64, &usize)| Entry {
        index,
        term: 1,
        data: vec![index as u8; *size].into(),
        ..Entry::default()
    };
    let entries = (index + 1..).zip(sizes).map(entry).collect();
    let message = eraftpb::Message { msg_type: kind as i32, index, log_term: 1, entries, ..Default::default() };
    GroupMessage { group, message: Some(Box::new(message)), digest: None }
}

fn append(group: u64, index: u64, sizes: &[usize]) -> GroupMessage {
    message(MessageType::MsgAppend, group, index, sizes)
}

#[derive(Default)]
struct Receiver {
    assembly: Assembly,
    messages: Vec<GroupMessage>,
    freed_bytes: usize,
}

impl Receiver {
    fn take(&mut self, outbox: &mut Outbox, allowance: Allowance) {
        let (frame, freed_bytes) = outbox.take(allowance);
        self.freed_bytes += freed_bytes;
        self.messages.extend(match frame {
            Outgoing::Batch(messages) => messages,
            Outgoing::Part(Part { entry_bytes, data, last }) => {
                assert!(data.len() <= allowance.frame_bytes);
                let batch = last.map(|last| wire::Batch { messages: vec![last], ..Default::default() });
                let part = wire::EntryPart { entry_bytes, data, batch, acknowledge: false };
                self.assembly.add(part).unwrap().unwrap_or_default().messages
            }
        });
    }

    fn take_all(mut self, outbox: &mut Outbox, allowance: Allowance) -> Receiver {
        while outbox.can_send(allowance) {
            self.take(outbox, allowance);
        }
        self
    }
}

#[test]
fn signs_of_life_pass_a_full_window_but_responses_stay_behind_the_appends_of_their_group() {
    let heartbeat = message(MessageType::MsgHeartbeat, 1, 0, &[]);
    let [own, other] = [1, 2].map(|group| message(MessageType::MsgAppendResponse, group, 7, &[]));
    let mut outbox = Outbox::default();
    outbox.push(vec![append(1, 1, &[900]), own.clone(), heartbeat.clone(), other.clone()], FULL);
    assert_eq!(Receiver::default().take_all(&mut outbox, FULL).messages, [heartbeat, other]);
    assert_eq!(Receiver::default().take_all(&mut outbox, OPEN).messages, [append(1, 1, &[900]), own]);
}

#[test]
fn small_appends_and_coordination_pass_a_bulk_load_whose_groups_take_turns() {
    let mut outbox = Outbox { coordination: vec![GroupId(4)], ..Outbox::default() };
    let bulk = [(1, 1), (1, 2), (2, 1), (2, 2), (4, 1)].map(|(group, index)| append(group, index, &[50_000]));
    outbox.push([&bulk[..], &[append(3, 1, &[10])]].concat(), FULL);
    let arrived = Receiver::default().take_all(&mut outbox, OPEN).messages;
    assert_eq!(Vec::from_iter(arrived.iter().map(|it| it.group)), [3, 4, 1, 2, 1, 2]);
}

#[test]
fn a_repeated_probe_is_sent_once() {
    let (mut outbox, probe) = (Outbox::default(), append(1, 1, &[9_000]));
    assert_eq!(outbox.push(vec![probe.clone(), probe.clone()], OPEN), weight(&probe));
    assert_eq!(Receiver::default().take_all(&mut outbox, OPEN).messages, [probe]);
}

#[test]
fn every_entry_arrives_whole_and_in_order_however_the_window_changes() {
    for seed in 0..50 {
        let (mut random, mut outbox, mut receiver) = (Random::new(seed), Outbox::default(), Receiver::default());
        let (mut logs, mut queued_bytes) = (BTreeMap::<u64, VecDeque<Entry>>::new(), 0);
        let mut below = |bound: u64| (random.draw() % bound) as usize;
        for _ in 0..200 {
            let allowance = Allowance { frame_bytes: 1_500 * below(4), append_bytes: 500 + below(5_000) };
            match below(20) {
                0 => {
                    outbox.restart_parts();
                    receiver.assembly = Assembly::default();
                }
                1..=5 => {
                    let (group, sizes) = (below(4) as u64, Vec::from_iter((0..below(4)).map(|_| below(5_000))));
                    let log = logs.entry(group).or_default();
                    let message = append(group, log.len() as u64, &sizes);
                    log.extend(append_of(&message).unwrap().entries.clone());
                    queued_bytes += weight(&message);
                    outbox.push(vec![message], allowance);
                }
                _ => receiver.take(&mut outbox, allowance),
            }
        }
        let receiver = receiver.take_all(&mut outbox, OPEN);
        for message in &receiver.messages {
            let (append, log) = (append_of(message).unwrap(), logs.get_mut(&message.group).unwrap());
            assert!(log.front().is_none_or(|next| next.index == append.index + 1), "seed {seed}");
            assert!(log.drain(..append.entries.len()).eq(append.entries.clone()), "seed {seed}");
        }
        assert!(logs.values().all(VecDeque::is_empty) && receiver.freed_bytes == queued_bytes, "seed {seed}");
    }
}

#[test]
fn no_message_is_longer_on_the_wire_than_it_counts_for() {
    let data = || vec![7; 300].into();
    let (term, index) = (u64::MAX, u64::MAX);
    let entry = Entry { entry_type: 2, term, index, data: data(), context: data(), sync_log: true };
    let message = eraftpb::Message {
        msg_type: i32::MAX,
        to: u64::MAX,
        from: u64::MAX,
        term,
        log_term: term,
        index,
        entries: vec![entry; 3],
        commit: index,
        commit_term: term,
        snapshot: Some(Box::new(eraftpb::Snapshot { data: data(), ..Default::default() })),
        request_snapshot: index,
        reject: true,
        reject_hint: index,
        context: data(),
        deprecated_priority: u64::MAX,
        priority: i64::MIN,
    };
    let largest = GroupMessage { group: u64::MAX, message: Some(Box::new(message)), digest: None };
    for message in [largest, GroupMessage::default()] {
        let counts = weight(&message);
        let length = wire::Batch { messages: vec![message], ..Default::default() }.encoded_len();
        assert!(length <= counts, "{length} bytes count for {counts}");
    }
}

#[test]
fn each_part_of_a_message_counts_with_its_bytes() {
    let data = || bytes::Bytes::from(vec![7; 10_000]);
    let entries = |entry| eraftpb::Message { entries: vec![Entry::default(), entry], ..Default::default() };
    let snapshot = Some(Box::new(eraftpb::Snapshot { data: data(), ..Default::default() }));
    for message in [
        entries(Entry { data: data(), ..Entry::default() }),
        entries(Entry { context: data(), ..Entry::default() }),
        eraftpb::Message { snapshot, ..Default::default() },
        eraftpb::Message { context: data(), ..Default::default() },
    ] {
        let counts = weight(&GroupMessage { group: 1, message: Some(Box::new(message)), digest: None });
        assert!((10_000..11_000).contains(&counts), "{counts}");
    }
}

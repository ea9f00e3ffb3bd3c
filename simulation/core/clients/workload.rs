//! Draws each client's next operation, and builds its commands.

use super::{Ask, Client, Clients, Operation, Purpose};
use crate::core::chance::Chance;
use crate::core::ledger::Ledger;
use crate::core::shared::{Event, Shared};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::{ClusterId, GroupId, Incarnation, NodeId, Offset, ProducerId, Term, TimestampMs, TopicId};
use balsa_group::entry::CommandsBuilder;
use balsa_state::catalog::command::{Bootstrap, CatalogCommand, NodeRegistration};
use balsa_state::catalog::TopicSettings;
use balsa_state::partition::command::{AppendCommand, Fence, PartitionCommand};
use balsa_state::partition::{IdempotencyKey, IdempotentCommand};
use balsa_state::Machine;
use bytes::{BufMut, Bytes};
use std::sync::Arc;

impl Clients {
    pub(super) fn draw(&mut self, number: usize, shared: &mut Shared) -> Operation {
        let (chance, client) = (&mut self.chance, &mut self.clients[number]);
        client.made += 1;
        // This world has no feature levels, so a client stands in for the leader that changes the form of snapshots.
        if !shared.options.has_guests && client.purpose != Purpose::Reader && chance.ratio(1, 200) {
            shared.coverage.hit("operation.use-sections");
            return command(Machine::use_sections());
        }
        if client.purpose == Purpose::Catalog {
            shared.coverage.hit("operation.catalog");
            return command(catalog_command(client.made, shared.options.nodes, chance));
        }
        let ledger = shared.ledgers.entry(client.group).or_default();
        let drawn = if client.purpose == Purpose::Reader { 0 } else { chance.below(20) };
        match drawn {
            0 | 1 => {
                shared.coverage.hit("operation.tail");
                return Operation { ask: Ask::Tail, ..command(Bytes::new()) };
            }
            2..5 => {
                shared.coverage.hit("operation.read");
                let start = self.log_start.get(&client.group).copied().unwrap_or(0);
                let end = (ledger.log.len() as u64).max(start + 1);
                let ask = Ask::Read { from: chance.within(start..end), bytes_max: chance.within(1..20_000) as usize };
                return Operation { ask, ..command(Bytes::new()) };
            }
            5 if chance.ratio(1, 3) && ledger.acknowledged > 20 => {
                shared.coverage.hit("operation.trim");
                // Often near the end: a replica that was away meanwhile can catch up by a snapshot alone then.
                let near = if chance.ratio(1, 2) { ledger.acknowledged.saturating_sub(10) } else { 0 };
                let offset = chance.within(near..ledger.acknowledged);
                let start = self.log_start.entry(client.group).or_default();
                *start = (*start).max(offset);
                return command(PartitionCommand::TrimTo { offset: Offset(offset) }.encode());
            }
            6 => {
                shared.coverage.hit("operation.fence");
                let token = chance.below(1 + client.made);
                return command(PartitionCommand::RaiseFence(Fence { name: "fence".into(), token }).encode());
            }
            7 if client.session.is_some() => {
                shared.coverage.hit("operation.query-session");
                let producer = client.session.map_or(ProducerId(0), |session| session.0);
                return command(PartitionCommand::QuerySession { producer }.encode());
            }
            _ => {}
        }
        if client.purpose == Purpose::Producer && client.session.is_none() {
            shared.coverage.hit("operation.open-session");
            let open = PartitionCommand::OpenSession { name: client.name.clone() };
            return Operation { opens: true, ..command(open.encode()) };
        }
        shared.coverage.hit("operation.append");
        if client.purpose != Purpose::Numbered {
            return append(number as u64, client, ledger, shared.options.record_bytes_max, chance);
        }
        let is_new = client.session.is_none() || chance.ratio(1, 20);
        if is_new {
            self.ids += 1;
            (client.session, client.sequence) = (Some((ProducerId((3 << 61) + self.ids), 0)), 0);
        }
        let first = append(number as u64, client, ledger, shared.options.record_bytes_max, chance);
        if !is_new || chance.ratio(1, 2) {
            return first;
        }
        // Its first batch is slow, and the second one is sent without waiting for it.
        shared.coverage.hit("operation.append-ahead");
        client.made += 1;
        client.sequence += first.payloads.len() as u32;
        let second = append(number as u64, client, ledger, shared.options.record_bytes_max, chance);
        client.sequence = 0;
        self.token += 1;
        self.late.insert(self.token, (client.group, first.ask));
        let delay_us = chance.within(1_000..1_500_000);
        shared.after(delay_us, Event::Request { node: client.node, client: number, token: self.token });
        Operation { before: first.payloads, ..second }
    }

    /// A trim of all that was acknowledged.
    pub fn trim_to_end(&mut self, group: GroupId, shared: &mut Shared) -> Bytes {
        shared.coverage.hit("operation.trim");
        let offset = shared.ledgers.entry(group).or_default().acknowledged;
        let start = self.log_start.entry(group).or_default();
        *start = (*start).max(offset);
        PartitionCommand::TrimTo { offset: Offset(offset) }.encode()
    }
}

fn command(command: Bytes) -> Operation {
    Operation {
        ask: Ask::Command(command.into()),
        payloads: Vec::new(),
        first: 0,
        in_session: false,
        has_key: false,
        opens: false,
        before: Vec::new(),
        token: 0,
        floor: 0,
        is_unknown: false,
        is_acknowledged: false,
        began_us: 0,
        attempts: 0,
    }
}

fn append(number: u64, client: &Client, ledger: &Ledger, record_bytes_max: u64, chance: &mut Chance) -> Operation {
    let session = client.session.filter(|_| client.purpose != Purpose::Plain);
    let is_numbered = client.purpose == Purpose::Numbered;
    let count = 1 + chance.below(4) * u64::from(chance.ratio(1, 2));
    let mut payloads = Vec::new();
    let mut batches = Vec::new();
    for record in 0..count {
        // Some appends are two batches, proposed together.
        if batches.is_empty() || (record == 1 && client.made.is_multiple_of(2)) {
            let mut batch = BatchBuilder::new();
            if let Some((id, epoch)) = session {
                batch.producer(id, epoch, client.sequence + record as u32);
            }
            batches.push(batch);
        }
        let batch = batches.last_mut().expect("one was begun");
        let payload = (number + 1) << 40 | client.made << 8 | record;
        let mut value = payload.to_le_bytes().to_vec();
        value.resize(8 + chance.below(record_bytes_max) as usize, number as u8);
        let record = RecordRef { value: Some(&value), timestamp: TimestampMs(client.made), ..RecordRef::default() };
        batch.push(record).expect("a small record fits");
        payloads.push(payload);
    }
    if is_numbered {
        return numbered(payloads, batches);
    }
    let fence = chance.ratio(1, 12).then(|| Fence { name: "fence".into(), token: chance.below(2 + client.made) });
    let expected_offset = chance.ratio(1, 12).then_some(Offset(ledger.log.len() as u64));
    let first = batches[0].len();
    if client.purpose == Purpose::Plain && client.made % 4 == 3 {
        let key = IdempotencyKey::of([&payloads[0].to_le_bytes()[..]]);
        let once = PartitionCommand::Idempotent(IdempotentCommand::Append(key, batches.remove(0).build()));
        return Operation { payloads, first, has_key: true, ..command(once.encode()) };
    }
    let (mut together, several) = (CommandsBuilder::default(), batches.len() > 1);
    for batch in batches {
        // What is expected of the offset is true of one batch alone.
        let expected_offset = expected_offset.filter(|_| !several);
        let append = AppendCommand { expected_offset, fence: fence.clone(), batch: batch.build() };
        together.push(|into| into.put_slice(&PartitionCommand::Append(append).encode()));
    }
    let ask = Ask::Command(together.take().expect("one at least"));
    Operation { ask, payloads, first, in_session: session.is_some(), ..command(Bytes::new()) }
}

/// Appends of a producer that opened no session.
fn numbered(payloads: Vec<u64>, batches: Vec<BatchBuilder>) -> Operation {
    let (first, mut together) = (batches[0].len(), CommandsBuilder::default());
    for batch in batches {
        let produce = PartitionCommand::Produce { batch: batch.build() };
        together.push(|into| into.put_slice(&produce.encode()));
    }
    let ask = Ask::Command(together.take().expect("one at least"));
    Operation { ask, payloads, first, in_session: true, ..command(Bytes::new()) }
}

/// A numbered producer's epoch is over: it begins the next one with all that has no answer.
pub(super) fn begin_epoch(client: &mut Client) {
    let Some(operation) = &mut client.operation else { return };
    let Some((id, epoch)) = &mut client.session else { return };
    *epoch += 1;
    client.sequence = 0;
    let mut payloads = std::mem::take(&mut operation.before);
    payloads.append(&mut operation.payloads);
    let mut batch = BatchBuilder::new();
    batch.producer(*id, *epoch, 0);
    for payload in &payloads {
        let value = payload.to_le_bytes();
        batch.push(RecordRef { value: Some(&value), ..RecordRef::default() }).expect("a small record fits");
    }
    let again = numbered(payloads, vec![batch]);
    (operation.ask, operation.payloads, operation.first) = (again.ask, again.payloads, again.first);
}

fn registration(node: u32, made: u64) -> NodeRegistration {
    let address: Arc<str> = format!("10.0.0.{node}:{}", 7_400 + made % 3).into();
    NodeRegistration {
        id: NodeId(node),
        incarnation: Incarnation([node as u8; 16]),
        client_address: address.clone(),
        peer_address: address,
        version: "1".into(),
    }
}

fn catalog_command(made: u64, nodes: u32, chance: &mut Chance) -> Bytes {
    let number = chance.below(6);
    let name: Arc<str> = format!("topic-{number}").into();
    let founders = (1..=nodes).map(|node| registration(node, 0)).collect();
    let command = match chance.below(8) {
        _ if made == 1 => CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([7; 16]), founders }),
        0 | 1 => CatalogCommand::RegisterNode(registration(1 + chance.below(nodes.into()) as u32, made)),
        2 | 3 => CatalogCommand::CreateTopic {
            topic: TopicId([number as u8; 16]),
            name,
            partitions: 1 + chance.below(3) as u32,
            replication: 0,
            batch_bytes_max: 0,
            settings: TopicSettings::default(),
        },
        4 => CatalogCommand::AlterTopic { name, partitions: Some(2 + chance.below(4) as u32), batch_bytes_max: None },
        5 => CatalogCommand::DeleteTopic { name },
        _ => CatalogCommand::ReportLeader {
            group: GroupId(chance.below(4)),
            node: NodeId(1 + chance.below(nodes.into()) as u32),
            term: Term(made),
        },
    };
    command.encode()
}

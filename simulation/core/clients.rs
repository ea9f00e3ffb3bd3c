//! Clients of the Raft groups: producers (with a session, without one, or with their own sequence numbers), readers and
//! catalog clients. They time out, retry when allowed, and use any node. An abandoned request may still arrive.
//!
//! Each response is checked against the ledger immediately: an acknowledged record is at the reported offset, a
//! rejected record is absent, and an end offset covers everything acknowledged before it was requested.

mod workload;

use super::chance::Chance;
use super::ledger::{check_tail, Ledger};
use super::shared::{Event, Reply, Shared};
use crate::rule::{self, Rule};
use crate::timeline::{Append, Outcome};
use balsa_common::ids::{GroupId, ProducerId, TimestampMs};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::effects::{Answer, Token};
use balsa_group::entry::Commands;
use balsa_state::partition::command::opened;
use std::sync::Arc;
use workload::begin_epoch;

/// What a client is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    /// Appends in a session; retries until it knows.
    Producer,
    /// Appends without a session; retries what may have happened only if it has an idempotency key.
    Plain,
    /// Numbers its records by itself, as Kafka's producers do, and retries until it knows. Goes without a word.
    Numbered,
    /// Asks for tails, one right after the other, so that a replica has several reads under way.
    Reader,
    Catalog,
}

/// What is asked of a node.
#[derive(Clone, Debug)]
pub enum Ask {
    Command(Commands),
    Tail,
    Read { from: u64, bytes_max: usize },
}

/// An operation under way.
struct Operation {
    ask: Ask,
    payloads: Vec<u64>,
    /// How many of them are in the first batch.
    first: usize,
    in_session: bool,
    has_key: bool,
    opens: bool,
    /// Records of an earlier batch that is under way, and that this one can't precede.
    before: Vec<u64>,
    token: Token,
    /// What was acknowledged when it began.
    floor: u64,
    /// An attempt may have happened, or may still.
    is_unknown: bool,
    is_acknowledged: bool,
    began_us: u64,
    attempts: u32,
}

struct Client {
    group: GroupId,
    purpose: Purpose,
    node: u32,
    session: Option<(ProducerId, u16)>,
    sequence: u32,
    /// The log's time at which its session was last known to be used.
    used: TimestampMs,
    name: Option<Arc<str>>,
    operation: Option<Operation>,
    made: u64,
}

/// All clients.
pub struct Clients {
    clients: Vec<Client>,
    chance: Chance,
    token: Token,
    /// Which client waits for which token.
    waiting: std::collections::BTreeMap<Token, usize>,
    /// What was asked with tokens that nobody waits for any more.
    late: std::collections::BTreeMap<Token, (GroupId, Ask)>,
    /// Ids that numbered producers were given.
    ids: u64,
    /// No new operations begin.
    pub closing: bool,
    log_start: std::collections::BTreeMap<GroupId, u64>,
    /// Until when nobody begins anything in a group.
    quiet_until: std::collections::BTreeMap<GroupId, u64>,
}

impl Clients {
    pub fn new(shared: &mut Shared) -> Clients {
        let mut chance = shared.chance.fork(7);
        let mut clients = Vec::new();
        for group in 0..=shared.options.groups {
            let appenders = shared.options.clients_per_group;
            let count = if group == 0 { 2 } else { appenders + shared.options.readers_per_group };
            for number in 0..count {
                let purpose = match (group, number) {
                    (0, _) => Purpose::Catalog,
                    (_, 0) => Purpose::Plain,
                    (_, 2) if number < appenders => Purpose::Numbered,
                    (_, number) if number < appenders => Purpose::Producer,
                    _ => Purpose::Reader,
                };
                clients.push(Client {
                    group: GroupId(group),
                    purpose,
                    node: 1 + chance.below(shared.options.nodes.into()) as u32,
                    session: None,
                    sequence: 0,
                    used: TimestampMs::ZERO,
                    name: (number == 1).then(|| format!("producer {number}").into()),
                    operation: None,
                    made: 0,
                });
            }
        }
        for client in 0..clients.len() {
            let delay_us = chance.within(200_000..2_000_000);
            shared.after(delay_us, Event::Client { client });
        }
        Clients {
            clients,
            chance,
            token: 0,
            waiting: Default::default(),
            late: Default::default(),
            ids: 0,
            closing: false,
            log_start: Default::default(),
            quiet_until: Default::default(),
        }
    }

    /// Whether nobody waits for anything.
    pub fn are_done(&self) -> bool {
        self.clients.iter().all(|client| client.operation.is_none())
    }

    /// What token `token` asks for, and of which group; nothing if nobody waits for it any more.
    pub fn asked(&mut self, client: usize, token: Token) -> Option<(GroupId, Ask)> {
        if let Some(late) = self.late.remove(&token) {
            return Some(late);
        }
        let client = &self.clients[client];
        let operation = client.operation.as_ref().filter(|operation| operation.token == token)?;
        Some((client.group, operation.ask.clone()))
    }

    /// Nobody begins anything in a group for so long: it may quiesce.
    pub fn keep_quiet(&mut self, group: GroupId, until: u64) {
        self.quiet_until.insert(group, until);
    }

    /// Until when, or since when not any more, nobody begins anything in a group.
    pub fn quiet_until(&self, group: GroupId) -> u64 {
        self.quiet_until.get(&group).copied().unwrap_or(0)
    }

    /// The client's next operation begins.
    pub fn begin(&mut self, number: usize, shared: &mut Shared) {
        if self.closing || self.clients[number].operation.is_some() {
            return;
        }
        let floor = shared.ledgers.entry(self.clients[number].group).or_default().acknowledged;
        let mut operation = self.draw(number, shared);
        (operation.floor, operation.began_us) = (floor, shared.now);
        shared.operations += 1;
        self.clients[number].operation = Some(operation);
        self.attempt(number, shared);
    }

    fn attempt(&mut self, number: usize, shared: &mut Shared) {
        self.token += 1;
        let (token, node) = (self.token, self.clients[number].node);
        let group = self.clients[number].group;
        let Some(operation) = &mut self.clients[number].operation else { return };
        operation.token = token;
        operation.attempts += 1;
        let attempts = operation.attempts;
        self.waiting.insert(token, number);
        shared.event(0, "asks", &[number as u64, token, u64::from(node)], || {
            format!("client {number} asks n{node}, token {token}, attempt {attempts}")
        });
        let mut delay_us = shared.client_latency();
        if self.clients[number].purpose == Purpose::Numbered && self.chance.ratio(1, 8) {
            if let Some(operation) = &self.clients[number].operation {
                self.late.insert(token, (group, operation.ask.clone()));
            }
            delay_us += self.chance.within(0..2_500_000);
        }
        shared.after(delay_us, Event::Request { node, client: number, token });
        let wait_max_us = self.chance.within(500_000..2_000_000);
        shared.after(wait_max_us, Event::GivesUp { client: number, token });
    }

    /// An attempt has had its time.
    pub fn gives_up(&mut self, number: usize, token: Token, shared: &mut Shared) {
        if self.waiting.remove(&token).is_none() {
            return;
        }
        let Some(operation) = self.clients[number].operation.as_mut().filter(|operation| operation.token == token)
        else {
            return;
        };
        operation.is_unknown = true;
        self.again_or_give_up(number, None, shared);
    }

    /// Goes on to another node, if the operation may be repeated.
    fn again_or_give_up(&mut self, number: usize, hint: Option<u32>, shared: &mut Shared) {
        let nodes = u64::from(shared.options.nodes);
        let client = &mut self.clients[number];
        let Some(operation) = &client.operation else { return };
        client.node = hint.unwrap_or(1 + self.chance.below(nodes) as u32);
        let is_append = !operation.payloads.is_empty();
        let may_repeat = !operation.is_unknown || operation.in_session || operation.has_key || !is_append;
        if may_repeat && (operation.in_session || operation.attempts < 20) {
            let wait_us = self.chance.within(5_000..200_000);
            shared.after(wait_us, Event::Client { client: number });
            return self.wait_for_again(number);
        }
        self.finish(number, shared);
    }

    /// The operation's next attempt follows with the client's next event.
    fn wait_for_again(&mut self, number: usize) {
        if let Some(operation) = &mut self.clients[number].operation {
            operation.token = 0;
        }
    }

    /// The client's moment: an operation that waits for its next attempt, or the next one.
    pub fn go_on(&mut self, number: usize, shared: &mut Shared) {
        match &self.clients[number].operation {
            Some(operation) if operation.token == 0 => self.attempt(number, shared),
            Some(_) => {}
            None if self.quiet_until(self.clients[number].group) > shared.now => {
                let wait_us = self.quiet_until(self.clients[number].group) - shared.now;
                let wait_us = wait_us + self.chance.within(0..shared.options.think_us);
                shared.after(wait_us, Event::Client { client: number });
            }
            None => self.begin(number, shared),
        }
    }

    fn finish(&mut self, number: usize, shared: &mut Shared) {
        let client = &mut self.clients[number];
        let Some(operation) = client.operation.take() else { return };
        if !operation.payloads.is_empty() {
            let (group, began_us, ended_us, node) = (client.group.0, operation.began_us, shared.now, client.node);
            let outcome = match (operation.is_acknowledged, operation.is_unknown) {
                (true, _) => Outcome::Acknowledged,
                (false, true) => Outcome::Unknown,
                (false, false) => Outcome::Refused,
            };
            let (name, number) = (|| format!("client {number}"), client.made);
            shared.trace.append(|| Append {
                group,
                client: name(),
                number,
                began_us,
                ended_us,
                outcome,
                node,
                is_stored: None,
                token: None,
                rejection: None,
            });
        }
        if operation.in_session {
            client.sequence += (operation.before.len() + operation.payloads.len()) as u32;
        }
        let longest = shared.options.think_us / if client.purpose == Purpose::Reader { 4 } else { 1 };
        let think_us = self.chance.within(10_000..longest);
        shared.after(think_us, Event::Client { client: number });
    }

    /// An answer arrived.
    pub fn answered(&mut self, token: Token, reply: &Reply, shared: &mut Shared) {
        let Some(number) = self.waiting.remove(&token) else { return };
        let client = &mut self.clients[number];
        let Some(operation) = client.operation.as_mut().filter(|operation| operation.token == token) else { return };
        shared
            .trace
            .event(shared.now, 0, "answer", &[number as u64, token], || format!("client {number} is told {reply:?}"));
        let group = client.group;
        let ledger = shared.ledgers.entry(group).or_default();
        let breach = match reply {
            Reply::Told(Answer::Applied { result: CommandResult::Rejected(rejection), .. })
                if client.purpose == Purpose::Numbered && operation.in_session =>
            {
                match rejection {
                    // It has room for nobody new, or the one before is still under way: a moment later.
                    Rejection::LimitReached { .. } | Rejection::SequenceGap { .. } => {}
                    // It is in the log, nobody knows where.
                    Rejection::SequenceOld { .. } => {
                        self.finish(number, shared);
                        return;
                    }
                    // All that has no answer is sent again, in the next epoch.
                    _ => begin_epoch(client),
                }
                self.again_or_give_up(number, None, shared);
                Ok(())
            }
            Reply::Told(Answer::Applied { result, timestamp, .. }) => {
                let breach = session_kept(client, *result, *timestamp, ledger).and(on_verdict(client, *result, ledger));
                self.finish(number, shared);
                breach
            }
            Reply::Told(Answer::ReadAt { tail, .. }) => {
                let floor = operation.floor;
                self.finish(number, shared);
                check_tail(tail.0, floor)
            }
            Reply::Told(Answer::Failed(error)) => {
                use balsa_group::effects::ProposeError;
                operation.is_unknown |= error.may_have_happened();
                let hint = match error {
                    ProposeError::NotLeader { leader, .. } | ProposeError::LostLeadership { leader, .. } => {
                        leader.map(|leader| leader.node().0)
                    }
                    _ => None,
                };
                self.denied_or_again(number, hint, shared)
            }
            Reply::Refused => self.denied_or_again(number, None, shared),
        };
        if let Err((rule, what)) = breach {
            shared.broke(rule, &[], format!("client {number} of group {group}: {what}"));
        }
    }

    /// What certainly did not happen may be tried again, or be given up for good.
    fn denied_or_again(&mut self, number: usize, hint: Option<u32>, shared: &mut Shared) -> Result<(), (Rule, String)> {
        let client = &self.clients[number];
        let Some(operation) = &client.operation else { return Ok(()) };
        if operation.is_unknown || operation.in_session || !self.chance.ratio(1, 4) {
            self.again_or_give_up(number, hint, shared);
            return Ok(());
        }
        let ledger = shared.ledgers.entry(client.group).or_default();
        let result = ledger.denied(&operation.payloads);
        self.finish(number, shared);
        result
    }
}

/// A session is not forgotten before its time has passed since its last use, by the log's time.
fn session_kept(
    client: &mut Client,
    result: CommandResult,
    now: TimestampMs,
    ledger: &Ledger,
) -> Result<(), (Rule, String)> {
    let opens = client.operation.as_ref().is_some_and(|operation| operation.opens);
    match (result, &ledger.settings) {
        (CommandResult::Appended { .. }, _) => client.used = now,
        (CommandResult::Done { .. }, _) if opens => client.used = now,
        (CommandResult::Rejected(Rejection::SessionUnknown { .. }), Some(settings))
            if client.purpose == Purpose::Producer =>
        {
            let kept_ms =
                if client.name.is_some() { settings.named_session_expiry_ms } else { settings.session_expiry_ms };
            if now < client.used.plus(kept_ms) {
                let what = format!(
                    "its session is unknown at {now}; it was used at {}, and is kept for {kept_ms} ms",
                    client.used
                );
                return Err((rule::SESSION_KEPT, what));
            }
        }
        _ => {}
    }
    Ok(())
}

/// What an applied command came to.
fn on_verdict(client: &mut Client, result: CommandResult, ledger: &mut Ledger) -> Result<(), (Rule, String)> {
    let Some(operation) = &mut client.operation else { return Ok(()) };
    match result {
        CommandResult::Appended { offset, count } | CommandResult::Repeated { offset, count } => {
            // Two batches are in one entry, appended both or none. A repetition tells of each by itself, of the first
            // one first.
            let repeated = matches!(result, CommandResult::Repeated { .. });
            let due = if repeated { operation.first } else { operation.payloads.len() };
            if count as usize != due {
                return Err((rule::ACKNOWLEDGED_STAYS, format!("{count} records are acknowledged of {due}")));
            }
            if let Some(missing) = operation.before.iter().find(|payload| !ledger.holds(**payload)) {
                let what = format!("record {missing:#x} is not there, and one behind it was taken");
                return Err((rule::ACKNOWLEDGED_STAYS, what));
            }
            operation.is_acknowledged = true;
            ledger.acknowledged(offset.0, &operation.payloads[..due])
        }
        CommandResult::Done { value, extra } => {
            if operation.opens {
                let (epoch, sequence) = opened(extra);
                client.session = Some((ProducerId(value), epoch));
                client.sequence = sequence;
            }
            Ok(())
        }
        CommandResult::Stepped { .. } => Ok(()), // of the keys, which have no replicas in this world
        CommandResult::Rejected(rejection) => {
            let tells = matches!(rejection, Rejection::SessionUnknown { .. } | Rejection::SequenceOld { .. });
            let result = match operation.is_unknown || tells {
                true => Ok(()),
                false => ledger.denied(&operation.payloads),
            };
            if operation.in_session {
                // Its sequence was not used up, whatever becomes of it.
                operation.in_session = false;
                client.session = None;
            }
            result
        }
    }
}

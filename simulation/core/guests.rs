//! Runs the core world with guests instead of its own clients. Guests are external programs that append to and read two
//! partitions.
//!
//! Nodes, disks, faults and per-step rules are the same as in any other run. Only the guests trim.

use super::chance::Chance;
use super::ending::at_once;
use super::options::Options;
use super::shared::{Event, Reply};
use super::world::World;
use crate::faults::{FaultClass, FaultSet};
use crate::run::Request;
use crate::trace::{Detail, Trace};
use balsa_common::ids::{GroupId, Offset};
use balsa_group::effects::{Answer, Token};
use balsa_storage::segments::{Located, ReadBatch};
use bytes::Bytes;
use futures::channel::oneshot::Sender;
use std::collections::BTreeMap;

/// Bytes of one read.
const READ_BYTES: usize = 16 << 10;

pub enum Wish {
    Sleep {
        time_us: u64,
        over: Sender<()>,
    },
    /// `heard` is dropped if the request is lost.
    Ask {
        node: u32,
        group: GroupId,
        what: What,
        heard: Sender<Heard>,
    },
}

pub enum What {
    Command(Bytes),
    Tail,
    Read(Offset),
}

pub enum Heard {
    /// With the start of the node's log.
    Told(Answer, Offset),
    /// Nothing happened.
    Refused,
    Read(Vec<ReadBatch>),
    Trimmed,
}

/// See the module's text.
pub struct Guests {
    world: World,
    /// Those that wait for their time, or are on their way to a node.
    wishes: BTreeMap<Token, Wish>,
    /// Those that a node has taken.
    taken: BTreeMap<Token, (u32, GroupId, Sender<Heard>)>,
    token: Token,
}

impl Guests {
    /// A world with the groups 1 and 2.
    pub fn new(seed: u64, allowed: FaultSet) -> Guests {
        let request = Request {
            seed,
            allowed,
            over_budget: false,
            restless: false,
            disasters: false,
            focus: None,
            detail: Detail::Hash,
        };
        let mut chance = Chance::new(seed);
        let options = Options {
            groups: 2,
            has_lone: false,
            has_quiet: false,
            has_guests: true,
            clients_per_group: 0,
            readers_per_group: 0,
            ..Options::draw(&request, None, &mut chance)
        };
        let mut world = World::new(options, chance, Trace::new(Detail::Hash));
        world.clients.closing = true;
        Guests { world, wishes: BTreeMap::new(), taken: BTreeMap::new(), token: 0 }
    }

    pub fn nodes(&self) -> u32 {
        self.world.shared.options.nodes
    }

    pub fn now_us(&self) -> u64 {
        self.world.shared.now
    }

    /// The faults that have begun since this was last asked, each with its node.
    pub fn take_faults(&mut self) -> Vec<(FaultClass, u32)> {
        self.world.mischief.drawn.drain(..).map(|fault| (fault.class, fault.node)).collect()
    }

    pub fn heal(&mut self) {
        self.world.heal();
    }

    pub fn submit(&mut self, wish: Wish) {
        let delay_us = match &wish {
            Wish::Sleep { time_us, .. } => *time_us,
            Wish::Ask { .. } => self.world.shared.client_latency(),
        };
        self.token += 1;
        self.wishes.insert(self.token, wish);
        self.world.shared.after(delay_us, Event::Alarm { token: self.token });
    }

    /// Lets the next event happen.
    ///
    /// # Errors
    /// A rule of Balsa's own that is broken.
    pub fn step(&mut self) -> Result<(), String> {
        self.world.step();
        match self.world.for_guests.take() {
            Some((token, Some(reply))) => self.answer(token, reply),
            Some((token, None)) => self.grant(token),
            None => {}
        }
        self.world.shared.violation().map_or(Ok(()), |broken| Err(format!("{}: {}", broken.rule, broken.what)))
    }

    fn answer(&mut self, token: Token, reply: Reply) {
        let Some((node, group, heard)) = self.taken.remove(&token) else { return };
        let hosted = self.world.nodes[node as usize].process.as_ref().and_then(|process| process.host.get(group));
        let _ = heard.send(match reply {
            Reply::Told(answer) => Heard::Told(answer, hosted.map_or(Offset::ZERO, |hosted| hosted.start())),
            Reply::Refused => Heard::Refused,
        }); // the guest may have given up
    }

    fn grant(&mut self, token: Token) {
        let (node, group, what, heard) = match self.wishes.remove(&token) {
            Some(Wish::Ask { node, group, what, heard }) => (node, group, what, heard),
            Some(Wish::Sleep { over, .. }) => return over.send(()).unwrap_or_default(),
            None => return,
        };
        let paused_us = self.world.nodes[node as usize].paused_until.saturating_sub(self.now_us());
        if paused_us > 0 {
            self.wishes.insert(token, Wish::Ask { node, group, what, heard });
            return self.world.shared.after(paused_us, Event::Alarm { token });
        }
        if self.world.shared.network.clients_cut[node as usize] > 0 {
            return;
        }
        let command = match what {
            _ if !self.world.is_up(node) => return drop(heard.send(Heard::Refused)),
            What::Read(from) => return drop(heard.send(self.read(node, group, from).unwrap_or(Heard::Refused))),
            What::Command(command) => Some(command),
            What::Tail => None,
        };
        self.taken.insert(token, (node, group, heard));
        self.world.with(node, None, |process, shared| {
            let is_taken = match command {
                Some(command) => process.on_append(group, command.into(), token, shared),
                None => process.act(group, shared, |replica| replica.read_index(token)),
            };
            if !is_taken {
                process.refuse(token, shared);
            }
        });
    }

    fn read(&self, node: u32, group: GroupId, from: Offset) -> Option<Heard> {
        let process = self.world.nodes[node as usize].process.as_ref()?;
        let hosted = process.host.get(group)?;
        match hosted.segments.locate(from, READ_BYTES) {
            _ if from < hosted.start() => Some(Heard::Trimmed),
            Located::Trimmed { .. } => Some(Heard::Trimmed),
            Located::Cached(batches) => Some(Heard::Read(batches)),
            Located::Cold(read) => at_once(Some(process), read.run()).ok().map(Heard::Read),
            Located::AtTail => None,
        }
    }
}

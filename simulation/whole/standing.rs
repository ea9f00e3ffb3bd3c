//! Tracks each Raft group's actual state, independently of what nodes report: its leader, and whether its intended
//! voters exist and have the log.
//!
//! The state is sampled periodically, on replica activity, for two rules. A group whose nodes are all healthy soon has
//! a leader, regardless of faults elsewhere. The status never says "all is well" during a long-standing problem.

use super::options::Options;
use crate::rules::{Rules, Stands};
use balsa::ids::{GroupId, ReplicaId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Between two looks.
const EVERY_US: u64 = 200_000;
/// Nodes that were apart need so long to find each other again.
const LINKS_MADE_US: u64 = 5_000_000;
/// In so many election timeouts a leader is elected, though votes may be split.
const ELECTIONS: u64 = 12;
/// What has been wrong for so long every node has noticed.
const NOTICED_US: u64 = 6_000_000;

/// Nodes that something is wrong with, and links that are cut.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ill {
    /// With all of them: messages are lost or late.
    pub all: bool,
    pub nodes: BTreeSet<u32>,
    /// Those of them that don't run.
    pub down: BTreeSet<u32>,
    /// The lower one first.
    pub links: BTreeSet<(u32, u32)>,
}

impl Ill {
    fn is_well(&self, nodes: &BTreeSet<u32>) -> bool {
        let cut = |(one, other): &(u32, u32)| nodes.contains(one) && nodes.contains(other);
        !self.all && nodes.is_disjoint(&self.nodes) && !self.links.iter().any(cut)
    }
}

/// What has been wrong with a group, and since when.
struct Wrong {
    what: String,
    changes: (usize, usize),
    since_us: u64,
}

#[derive(Default)]
struct Group {
    /// Since when these nodes hold it, are all well, and none of them leads.
    headless: Option<(BTreeSet<u32>, u64)>,
    wrong: Option<Wrong>,
    /// What was committed at the last looks.
    committed: VecDeque<(u64, u64)>,
}

/// See the module's text.
pub struct Standing {
    /// Where operators never rest; over the budget a group may have lost its majority for good.
    is_judged: bool,
    ill: Ill,
    looked_us: u64,
    leader_within_us: u64,
    groups: BTreeMap<GroupId, Group>,
}

impl Standing {
    pub fn new(options: &Options) -> Standing {
        let election_us = options.tick_ms * 1_000 * options.election_ticks as u64;
        Standing {
            is_judged: options.restless && !options.over_budget,
            ill: Ill::default(),
            looked_us: 0,
            leader_within_us: LINKS_MADE_US + ELECTIONS * election_us,
            groups: BTreeMap::new(),
        }
    }

    /// What is wrong from now on.
    pub fn ill(&mut self, ill: Ill) {
        self.ill = ill;
    }

    /// Looks at all groups, if it is time to. Answers which has no leader, though it should.
    pub fn look(&mut self, now_us: u64, rules: &Rules) -> Option<String> {
        if !self.is_judged || now_us < self.looked_us + EVERY_US {
            return None;
        }
        self.looked_us = now_us;
        let mut headless = None;
        let present: BTreeMap<GroupId, Stands> = rules.standing().collect();
        self.groups.retain(|group, _| present.contains_key(group));
        for (id, stands) in present {
            let group = self.groups.entry(id).or_default();
            group.note_wrong(now_us, &stands, &self.ill, id == GroupId::CATALOG);
            let nodes = stands.nodes();
            let is_whole = !stands.voters.iter().any(|voter| voter.is_gone);
            if stands.leader.is_some() || !is_whole || !self.ill.is_well(&nodes) {
                group.headless = None;
                continue;
            }
            let since = group.headless.take().filter(|(before, _)| *before == nodes).map_or(now_us, |(_, since)| since);
            if now_us > since + self.leader_within_us {
                let seconds = (now_us - since) / 1_000_000;
                headless.get_or_insert_with(|| {
                    format!("group {id} has no leader for {seconds} s, though its nodes {nodes:?} are well: {stands:?}")
                });
            }
            group.headless = Some((nodes, since));
        }
        headless
    }

    /// A leader lets replicas vote that have the log through these indexes. Answers which of them lacks what was committed
    /// long ago. While nothing is known of those days, nobody does.
    pub fn promotes(&self, group: GroupId, promoted: &[(ReplicaId, u64)]) -> Option<String> {
        let (at_us, long_ago) = *self.groups.get(&group)?.committed.front()?;
        let is_long_ago = self.is_judged && at_us + NOTICED_US < self.looked_us;
        let (unfed, last) = promoted.iter().find(|(_, last)| is_long_ago && *last < long_ago)?;
        Some(format!("replica {unfed} is to vote and has the log through {last}; {long_ago} was committed long ago"))
    }

    /// What is wrong now, and was long before somebody asked.
    pub fn wrong_before(&self, asked_us: u64) -> Option<String> {
        self.groups.iter().find_map(|(group, stands)| {
            let Wrong { what, since_us, .. } = stands.wrong.as_ref()?;
            let seconds = (self.looked_us - since_us) / 1_000_000;
            (since_us + NOTICED_US < asked_us).then(|| format!("group {group}: {what}, for {seconds} s"))
        })
    }
}

impl Group {
    fn note_wrong(&mut self, now_us: u64, stands: &Stands, ill: &Ill, is_catalog: bool) {
        self.committed.push_back((now_us, stands.committed));
        while self.committed.get(1).is_some_and(|(at, _)| at + NOTICED_US < now_us) {
            self.committed.pop_front();
        }
        let long_ago = self.committed[0].1;
        let away = stands.voters.iter().find(|voter| voter.is_gone || ill.down.contains(&voter.node));
        let behind = stands.voters.iter().find(|voter| voter.last < long_ago);
        let what = match (away, behind) {
            (Some(voter), _) => format!("the voter on node {} is not there", voter.node),
            (_, Some(voter)) => format!("the voter on node {} lacks what was committed long ago", voter.node),
            _ if stands.leader.is_none() => "it has no leader".to_owned(),
            // Nodes that don't vote on the catalog learn it for good.
            _ if stands.is_changing && !is_catalog => "its members are changing".to_owned(),
            _ => {
                self.wrong = None;
                return;
            }
        };
        // Between two looks it may have been well, if something happened.
        let is_same = |wrong: &Wrong| (&wrong.what, wrong.changes) == (&what, stands.changes);
        let since_us = self.wrong.take().filter(is_same).map_or(now_us, |wrong| wrong.since_us);
        self.wrong = Some(Wrong { what, changes: stands.changes, since_us });
    }
}

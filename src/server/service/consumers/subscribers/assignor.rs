//! The server-side assignors. They are pure: members and topics go in, and each member's target partitions come out.

use balsa_common::ids::TopicId;
use balsa_state::consumers::TopicPartition;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

pub(crate) const UNIFORM: &str = "uniform";
pub(crate) const RANGE: &str = "range";

/// A member, as an assignor sees it.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The existing topics that it subscribes to, with their partition counts.
    pub topics: BTreeMap<TopicId, u32>,
    pub owned: Vec<TopicPartition>,
}

/// Gives each topic's subscribers consecutive ranges, in the order of `members`. Topics with the same subscribers and
/// partition count are divided alike, which joins rely on.
pub fn range(members: &[Candidate]) -> Vec<Vec<TopicPartition>> {
    let mut subscribers: BTreeMap<(TopicId, u32), Vec<usize>> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|(topic, count)| subscribers.entry((*topic, *count)).or_default().push(at));
    }
    let mut targets = vec![Vec::new(); members.len()];
    for ((topic, count), subscribers) in subscribers {
        let mut rest = 0..count;
        for (served, member) in subscribers.iter().enumerate() {
            let share = rest.len().div_ceil(subscribers.len() - served);
            targets[*member].extend(rest.by_ref().take(share).map(|partition| (topic, partition)));
        }
    }
    targets
}

/// Evens out partition counts, and otherwise leaves partitions with their owners. In the result, no partition can move to
/// a subscriber that has at least two fewer than its owner. Among equally loaded members, earlier ones change first.
pub fn uniform(members: &[Candidate]) -> Vec<Vec<TopicPartition>> {
    let mut loads = Loads::new(members);
    let kept: BTreeSet<TopicPartition> = loads.targets.iter().flatten().copied().collect();
    let mut topics =
        Vec::from_iter(loads.topics.iter().map(|(topic, (count, classes))| (classes.len(), *topic, *count)));
    topics.sort_unstable(); // those with the least choice first
    for (_, topic, count) in topics {
        for partition in (0..count).map(|number| (topic, number)).filter(|partition| !kept.contains(partition)) {
            loads.change(loads.least_loaded(topic).1, |target| target.push(partition));
        }
    }
    while loads.even_out() {}
    loads.targets
}

/// Members with the same topics form a *class*. Most groups have one, so finding the least loaded subscriber is cheap.
#[derive(Default)]
struct Loads {
    targets: Vec<Vec<TopicPartition>>,
    class_of: Vec<usize>,
    /// The load and position of each class's members.
    classes: Vec<BTreeSet<(usize, usize)>>,
    /// Each topic's partition count, and the classes that subscribe to it.
    topics: BTreeMap<TopicId, (u32, Vec<usize>)>,
}

impl Loads {
    fn new(members: &[Candidate]) -> Loads {
        let (mut loads, mut known) = (Loads::default(), BTreeMap::new());
        for (at, Candidate { topics, owned }) in members.iter().enumerate() {
            let class = *known.entry(topics).or_insert(loads.classes.len());
            if class == loads.classes.len() {
                loads.classes.push(BTreeSet::new());
                for (topic, count) in topics {
                    loads.topics.entry(*topic).or_insert((*count, Vec::new())).1.push(class);
                }
            }
            let mut kept = owned.clone();
            kept.retain(|(topic, number)| topics.get(topic).is_some_and(|count| number < count));
            // Partitions move from the end, so this order spreads each topic over the members.
            kept.sort_unstable_by_key(|(topic, number)| (*number, *topic));
            loads.classes[class].insert((kept.len(), at));
            loads.class_of.push(class);
            loads.targets.push(kept);
        }
        loads
    }

    /// The load and position of a subscriber with the fewest partitions.
    fn least_loaded(&self, topic: TopicId) -> (usize, usize) {
        let firsts = self.topics[&topic].1.iter().filter_map(|class| self.classes[*class].first());
        *firsts.min().expect("each listed topic has a subscriber")
    }

    fn change<T>(&mut self, member: usize, change: impl FnOnce(&mut Vec<TopicPartition>) -> T) -> T {
        let (class, target) = (&mut self.classes[self.class_of[member]], &mut self.targets[member]);
        class.remove(&(target.len(), member));
        let result = change(target);
        class.insert((target.len(), member));
        result
    }

    /// Moves partitions away from the most loaded members. Returns whether any moved.
    fn even_out(&mut self) -> bool {
        let mut has_moved = false;
        let mut unchecked = Vec::from_iter(self.targets.iter().map(Vec::len));
        let mut donors = BinaryHeap::from_iter(unchecked.iter().enumerate().map(|(at, load)| (*load, Reverse(at))));
        while let Some((load, Reverse(donor))) = donors.pop() {
            let can_move = |(topic, _): &TopicPartition| self.least_loaded(*topic).0 + 1 < load;
            let Some(position) = self.targets[donor][..unchecked[donor]].iter().rposition(can_move) else { continue };
            let partition = self.change(donor, |target| target.swap_remove(position));
            self.change(self.least_loaded(partition.0).1, |target| target.push(partition));
            donors.push((self.targets[donor].len(), Reverse(donor)));
            (unchecked[donor], has_moved) = (position, true);
        }
        has_moved
    }
}

#[cfg(test)]
mod tests;

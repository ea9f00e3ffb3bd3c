//! Network faults: lost or delayed packets, and cut links.

use super::super::network::{between, set_weather, Cut};
use super::{Action, FaultClass, Strikes, Struck};
use madsim::task::NodeId;
use rand::seq::SliceRandom;
use rand::Rng;

impl Strikes {
    pub(super) fn loses_packets(&mut self) -> Option<Struck> {
        let loss = self.rng.gen_range(0.01..0.25);
        set_weather(loss, &self.options.latency);
        self.weather_passes();
        Some((0, format!("{:.0} percent", loss * 100.0)))
    }

    pub(super) fn delays_packets(&mut self) -> Option<Struck> {
        let (factor, latency) = (self.rng.gen_range(2..12), self.options.latency.clone());
        set_weather(0.0, &(*latency.start()..=*latency.end() * factor));
        self.weather_passes();
        Some((0, format!("up to {factor} times as long")))
    }

    fn weather_passes(&mut self) {
        let ms = self.rng.gen_range(500..5_000);
        self.later(ms, Action::UsualWeather);
    }

    pub(super) fn cuts_one_way(&mut self) -> Option<Struck> {
        let from = self.any_node();
        let to = *self.others(from).choose(&mut self.rng)?;
        self.cut_for(vec![(self.machine(from).sim, self.machine(to).sim)], 500..8_000);
        Some((from, format!("to node {to}")))
    }

    pub(super) fn toggles_link(&mut self, class: FaultClass) -> Option<Struck> {
        let one = self.any_node();
        let other = *self.others(one).choose(&mut self.rng)?;
        let cut = between(&self.sims(&[one]), &self.sims(&[other]));
        let (open_ms, cut_ms, left) = match class {
            FaultClass::Flap => (self.rng.gen_range(30..600), self.rng.gen_range(30..600), self.rng.gen_range(6..24)),
            _ => (4, self.rng.gen_range(10..60), self.rng.gen_range(40..120)),
        };
        self.later(0, Action::Toggle { cut, is_cut: false, left, open_ms, cut_ms });
        Some((one, format!("node {other}: {left} times, {open_ms} ms open, {cut_ms} ms cut")))
    }

    pub(super) fn cuts_leader_off(&mut self) -> Option<Struck> {
        let leader = self.any_leader()?;
        let (leader_sim, followers) = (self.sims(&[leader]), self.sims(&self.others(leader)));
        let mut cut = between(&leader_sim, &followers);
        let one_way = self.rng.gen_bool(0.4);
        if one_way {
            cut.retain(|(from, _)| *from == leader_sim[0]);
        }
        self.cut_for(cut, 1_000..8_000);
        Some((leader, if one_way { "one way".to_owned() } else { "both ways".to_owned() }))
    }

    pub(super) fn cuts_clients_off(&mut self) -> Option<Struck> {
        let node = self.running()?;
        let cut = between(&self.sims(&[node]), &self.clients);
        self.cut_for(cut, 500..6_000);
        Some((node, String::new()))
    }

    pub(super) fn disconnect(&mut self, [one, other]: [u32; 2], ms: u64) {
        if !self.healing {
            self.event(one, "arranged", || format!("is disconnected from node {other} for {ms} ms"));
            self.cut_for(between(&self.sims(&[one]), &self.sims(&[other])), ms..ms + 1);
        }
    }

    /// Cuts pairs so that nobody is alone.
    pub(super) fn partial_partition(&mut self, ms: std::ops::Range<u64>) -> (u32, String) {
        let nodes: Vec<u32> = self.taking_part().collect();
        let middle = *nodes.choose(&mut self.rng).expect("there are nodes");
        // All can reach the one in the middle; of the other pairs some can't reach each other.
        let mut cut = Cut::new();
        let mut pairs = Vec::new();
        for (at, one) in nodes.iter().enumerate() {
            for other in &nodes[at + 1..] {
                if *one != middle && *other != middle && (nodes.len() == 3 || self.rng.gen_bool(0.6)) {
                    cut.extend(between(&self.sims(&[*one]), &self.sims(&[*other])));
                    pairs.push((*one, *other));
                }
            }
        }
        self.cut_for(cut, ms);
        (0, format!("{pairs:?}"))
    }

    pub(super) fn split_brain(&mut self) -> (u32, String) {
        let mut nodes: Vec<u32> = self.taking_part().collect();
        nodes.shuffle(&mut self.rng);
        let sizes: &[usize] = match (nodes.len(), self.rng.gen_range(0..3)) {
            (3, _) => &[2, 1],
            (4, 0) => &[2, 2],
            (4, _) => &[3, 1],
            (_, 0) => &[2, 2, 1],
            _ => &[3, 2],
        };
        let mut sides: Vec<Vec<u32>> = Vec::new();
        for size in sizes {
            sides.push(nodes.drain(..*size).collect());
        }
        let mut cut = Cut::new();
        for (at, side) in sides.iter().enumerate() {
            for other in &sides[at + 1..] {
                cut.extend(between(&self.sims(side), &self.sims(other)));
            }
        }
        self.cut_for(cut, 1_000..9_000);
        (0, format!("{sides:?}"))
    }

    pub(super) fn sims(&self, nodes: &[u32]) -> Vec<NodeId> {
        nodes.iter().map(|node| self.machine(*node).sim).collect()
    }

    /// Both directions between a node and all others.
    pub(super) fn around(&self, node: u32) -> Cut {
        between(&self.sims(&[node]), &self.sims(&self.others(node)))
    }

    pub(super) fn cut_for(&mut self, cut: Cut, ms: std::ops::Range<u64>) {
        self.network.cut(&cut);
        let ms = self.rng.gen_range(ms);
        self.later(ms, Action::Mend(cut));
    }
}

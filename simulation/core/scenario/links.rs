//! The faults of single links, between nodes or between a client and a node.

use super::faults::{clients_of, nodes_of, Active, Fault, Kind, Target};
use super::{Action, Run};
use crate::core::mischief::{nodes_text, Undo};
use crate::core::shared::Impairment;
use crate::timeline::milliseconds;
use balsa_common::telemetry::listed;
use std::collections::BTreeMap;

/// One direction: a sender and a receiver, each a node or a client.
pub(super) type Link = (Target, Target);

impl Run<'_> {
    /// `None`, without any effect, if the sides have no link between them. The caller cuts the links.
    pub(super) fn affect_links(&mut self, fault: &Fault, mut sides: Vec<Vec<Target>>) -> Option<Active> {
        if sides.len() == 1 {
            let all = (1..=self.scenario.nodes).map(Target::Node).chain((0..self.clients.len()).map(Target::Client));
            let others = Vec::from_iter(all.filter(|it| !sides[0].contains(it)));
            sides.push(others);
        }
        sides.retain(|side| !side.is_empty());
        if sides.len() < 2 {
            return None;
        }
        let mut active = Active { is_of_network: true, ..Active::default() };
        for (at, ones) in sides.iter().enumerate() {
            for other in sides[at + 1..].concat() {
                active.links.extend(ones.iter().map(|one| (*one, other)));
                active.links.extend(ones.iter().map(|one| (other, *one)).filter(|_| fault.kind != Kind::OneWayCut));
            }
        }
        if fault.kind == Kind::SlowLink {
            let links = between_nodes(&active.links);
            links.iter().for_each(|(from, to)| self.world.shared.network.slow(*from, *to));
            active.undo.push(Undo::Quicken(links));
        }
        let text = describe(fault, &Vec::from_iter(sides.iter().map(|side| self.text_of(side))));
        self.world.tell(0, "fault", || text);
        Some(active)
    }

    fn text_of(&self, targets: &[Target]) -> String {
        let nodes = Some(nodes_of(targets)).filter(|nodes| !nodes.is_empty()).map(|nodes| nodes_text(&nodes));
        let mut clients = clients_of(targets);
        clients.sort_unstable();
        let names = listed(clients.into_iter().map(|client| &self.scenario.clients[client].name));
        Vec::from_iter(nodes.into_iter().chain(Some(names).filter(|names| !names.is_empty()))).join(" and ")
    }

    /// Cuts or repairs the links of a fault, if that is active.
    pub(super) fn set_cut(&mut self, index: usize, is_cut: bool) {
        let Some(active) = self.active.get_mut(&index).filter(|it| it.is_cut != is_cut) else { return };
        active.is_cut = is_cut;
        for (from, to) in between_nodes(&active.links) {
            match is_cut {
                true => self.world.shared.network.cut(from, to),
                false => self.world.shared.network.repair(from, to),
            }
        }
    }

    pub(super) fn flap(&mut self, index: usize) {
        let Some(was_cut) = self.active.get(&index).map(|it| it.is_cut) else { return };
        self.set_cut(index, !was_cut);
        self.after(self.scenario.faults[index].every_us / 2, Action::Flap(index));
    }

    pub(super) fn is_cut_off(&self, client: usize, node: u32) -> bool {
        self.active.values().any(|it| it.is_cut && it.links.contains(&(Target::Client(client), Target::Node(node))))
    }

    /// Delays add up, and the highest loss applies.
    pub(super) fn impairment(&self, link: Link) -> Impairment {
        let mut total = Impairment::default();
        for (index, _) in self.active.iter().filter(|(_, it)| it.links.contains(&link)) {
            let fault = &self.scenario.faults[*index];
            match fault.kind {
                Kind::Delay => total.delay_us += fault.by_us,
                Kind::Loss => total.loss = total.loss.max(10 * fault.percent),
                _ => {}
            }
        }
        total
    }

    /// Those of the links between nodes.
    pub(super) fn impairments(&self) -> BTreeMap<(u32, u32), Impairment> {
        let links = self.active.values().flat_map(|it| between_nodes(&it.links));
        links.map(|(from, to)| ((from, to), self.impairment((Target::Node(from), Target::Node(to))))).collect()
    }
}

fn between_nodes(links: &[Link]) -> Vec<(u32, u32)> {
    let nodes = |link: &Link| if let (Target::Node(from), Target::Node(to)) = *link { Some((from, to)) } else { None };
    links.iter().filter_map(nodes).collect()
}

fn describe(fault: &Fault, sides: &[String]) -> String {
    let between = match sides {
        [ones, others] if !ones.contains(" and ") && !others.contains(" and ") => format!("{ones} and {others}"),
        _ => listed(sides.iter().map(|side| format!("({side})"))),
    };
    match (fault.kind, sides) {
        (Kind::SlowLink, _) => format!("messages between {between} take 50 to 400 ms"),
        (Kind::Delay, _) => format!("messages between {between} take {} longer", milliseconds(fault.by_us)),
        (Kind::Loss, _) => format!("{} % of the messages between {between} are lost", fault.percent),
        (Kind::Flap, _) => format!("the links between {between} flap every {}", milliseconds(fault.every_us)),
        (Kind::OneWayCut, [ones, others]) => format!("messages from {ones} to {others} are lost"),
        (_, [ones, others]) => format!("the network separates {ones} from {others}"),
        _ => format!("the network separates {between}"),
    }
}

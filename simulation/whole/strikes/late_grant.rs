//! Grants a node's request to rejoin after the node no longer needs it.
//!
//! The node sends the request while disconnected, and then its files become intact again. A courier imitates a network
//! that delayed the request. It delivers the request while the node is absent, because peers reject it as long as they
//! can see the node.

use super::super::clients::stubs;
use super::super::machine::{client_address, peer_address};
use super::super::upgrades::incarnation;
use super::{now_us, Action, End, Options, Strikes, Struck};
use crate::faults::Meeting;
use balsa::common::wire::JoinRequest;
use balsa::ids::NodeId;
use balsa::server::arrival::{simulated::certify, Proof};
use balsa::server::tls::TlsMode;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::{sleep, timeout};
use rand::seq::SliceRandom;
use rand::Rng;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

const COURIER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 200));
/// Within so long of the first step the courier has given up.
const OVER_US: u64 = 22_000_000;
/// After so long the others miss a node that is cut off.
const MISSED_MS: u64 = 3_000;
const TRIES_MAX: usize = 5;
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);

/// What is next.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// The files are whole again. The node starts anew, and finds its place unchanged; or it stays cut off, and can't tell.
    FilesBack {
        restarts: bool,
    },
    /// The node ends, or is cut off.
    Away(JoinRequest),
    Arrives(JoinRequest),
}

/// A machine that counts as a node.
pub(super) fn courier(options: &Options) -> NodeHandle {
    if options.rights {
        certify(COURIER_ADDRESS, Proof::Node);
    }
    Handle::current().create_node().name("courier").ip(COURIER_ADDRESS).build()
}

impl Strikes {
    /// A node starts with a journal that it can't open, and reaches nobody.
    pub(super) fn asks_unheard(&mut self) -> Option<Struck> {
        let node = self.may_be_damaged().filter(|_| self.damaged.is_empty())?;
        let machine = self.machine(node);
        machine.end(End::Kill).then_some(())?;
        let (ms, restarts) = (self.rng.gen_range(500..2_000), self.rng.gen_bool(0.7));
        self.bars_journal(&machine, ms);
        self.granted_by_us = now_us() + OVER_US;
        self.later(0, Action::Start(node));
        self.later(ms, Action::LateGrant { node, step: Step::FilesBack { restarts } });
        self.cut_for(self.around(node), ms..ms + 1);
        Some((node, format!("can't open its journal for {ms} ms, and is cut off")))
    }

    pub(super) fn grants_late(&mut self, node: u32, step: Step) {
        let (ms, step) = match step {
            Step::FilesBack { restarts } => {
                let Some(request) = self.request_of(node) else { return };
                if restarts {
                    self.machine(node).end(End::Kill);
                    self.later(10, Action::Start(node));
                    (self.rng.gen_range(1_000..6_000), Step::Away(request))
                } else {
                    let ms = self.rng.gen_range(MISSED_MS..9_000);
                    self.cut_for(self.around(node), ms + 200..ms + 2_000);
                    (ms, Step::Arrives(request))
                }
            }
            Step::Away(request) if self.rng.gen() => {
                self.machine(node).end(End::Kill);
                (20, Step::Arrives(request))
            }
            Step::Away(request) => {
                self.cut_for(self.around(node), MISSED_MS + 200..MISSED_MS + 2_000);
                (MISSED_MS, Step::Arrives(request))
            }
            Step::Arrives(request) => return self.delivers(request),
        };
        self.later(ms, Action::LateGrant { node, step });
    }

    /// What a node has asked for, if it has.
    fn request_of(&self, node: u32) -> Option<JoinRequest> {
        let (disk, catalog) = (self.machine(node).disk(), self.stage.lock().rules.catalog()?);
        Some(JoinRequest {
            node,
            incarnation: incarnation(&disk, "next")?.to_vec().into(),
            former: incarnation(&disk, "incarnation")?.to_vec().into(),
            client_address: client_address(node).to_string(),
            peer_address: peer_address(node).to_string(),
            version: catalog.node(NodeId(node))?.version.to_string(),
            tls_nodes: if self.options.rights { TlsMode::Only } else { TlsMode::Off } as u32,
        })
    }

    fn delivers(&mut self, request: JoinRequest) {
        let (stage, mut others) = (self.stage.clone(), self.others(request.node));
        others.shuffle(&mut self.rng);
        self.courier.spawn(async move {
            for other in others.into_iter().cycle().take(TRIES_MAX) {
                if let Ok(Ok(_)) = timeout(PATIENCE, stubs::nodes(other).join(request.clone())).await {
                    return stage.met(Meeting::LateGrant, request.node);
                }
                sleep(PAUSE).await;
            }
        });
    }
}

//! A stub node behind real ports, for the parts of a node that ask a cluster as its clients do.

use balsa_client::{Client, ClientOptions};
use balsa_common::level::Level;
use balsa_listener::{Listener, ListenerOptions};
use balsa_peers::PeerServer;
use balsa_server::stub::serving::ServingNode;
use balsa_server::stub::{genesis, StubNode};
use balsa_state::catalog::CatalogCommand;
use std::sync::Arc;
use std::time::Duration;

pub const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);

pub struct Served {
    pub node: ServingNode,
    /// Where it serves clients.
    pub address: String,
    pub peer_server: PeerServer,
    _clients: Listener,
}

impl Served {
    /// The first of so many founders. Its ports are the addresses of all, so that nobody is sent elsewhere.
    pub async fn among(nodes: u32) -> Served {
        let (node, address) = (StubNode::unfounded().await, ([127, 0, 0, 1], 0).into());
        let (tls, others, origins, names, kafka) = Default::default();
        let options =
            ListenerOptions { address, tls, others, origins, read_only_page: false, manual: None, names, kafka };
        let clients = Listener::start(options, Arc::default(), &node.log).await.unwrap();
        let peer_server = clients.for_nodes(address).await.unwrap();
        let (address, mut genesis) = (clients.address().to_string(), genesis(nodes, Level::NEWEST));
        for founder in &mut genesis.founders {
            founder.client_address = address.as_str().into();
            founder.peer_address = peer_server.local_address().to_string().into();
        }
        node.change(CatalogCommand::Bootstrap(genesis));
        let node = ServingNode::of(node);
        clients.open(node.service.of_nobody()).await;
        Served { node, address, peer_server, _clients: clients }
    }

    pub fn client(&self) -> Client {
        Client::connect(vec![self.address.clone()], ClientOptions { timeout: DEADLINE, ..ClientOptions::default() })
            .unwrap()
    }
}

/// Waits until `look` finds something.
pub async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let looking = async {
        loop {
            match look() {
                Some(found) => return found,
                None => tokio::time::sleep(POLL).await,
            }
        }
    };
    tokio::time::timeout(DEADLINE, looking).await.expect("it comes about")
}

//! What a study may change in a cluster: its size, its addresses and its servers' options.

use super::NODES;

/// The two address ranges of the private network. Packets to a far address are delayed.
pub const NEAR: &str = "10.79.0.";
pub const FAR: &str = "10.79.1.";

#[derive(Clone, Debug)]
pub struct Setup {
    /// Kafka always has three.
    pub nodes: usize,
    pub hosts: Hosts,
    /// More arguments for each server; for Kafka, those of the JVM.
    pub arguments: Vec<String>,
    /// More lines for Kafka's configuration.
    pub properties: &'static str,
    /// For Balsa's nodes and commands.
    pub environment: Vec<(&'static str, String)>,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup { nodes: NODES, hosts: Hosts::Shared, arguments: Vec::new(), properties: "", environment: Vec::new() }
    }
}

impl Setup {
    /// The default with these arguments, split at spaces.
    pub fn with_arguments(line: &str) -> Setup {
        Setup { arguments: line.split_whitespace().map(String::from).collect(), ..Setup::default() }
    }
}

/// Which addresses the nodes have. Each method takes a node's index, and the ports of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hosts {
    /// All are on 127.0.0.1, as under `balsa up`. One node of Balsa then leads all partitions.
    Shared,
    /// Each has its own loopback address, so Balsa spreads its leaders.
    Separate,
    /// Each has its own address in the private network.
    Near,
    /// The same, with a delay between the nodes.
    FarPeers,
    /// The same, with a delay between clients and nodes.
    FarClients,
}

impl Hosts {
    pub fn is_private(self) -> bool {
        !matches!(self, Hosts::Shared | Hosts::Separate)
    }

    /// Where the node listens.
    pub fn listener(self, at: usize, ports: &[u16]) -> String {
        match self {
            Hosts::Shared => format!("127.0.0.1:{}", ports[at]),
            Hosts::Separate => format!("127.0.0.{}:{}", at + 1, ports[at]),
            Hosts::Near | Hosts::FarPeers | Hosts::FarClients => format!("{NEAR}{}:{}", at + 1, ports[at]),
        }
    }

    /// Where clients reach it.
    pub fn client(self, at: usize, ports: &[u16]) -> String {
        self.far_if(Hosts::FarClients, at, ports)
    }

    /// Where the other nodes reach it.
    pub fn peer(self, at: usize, ports: &[u16]) -> String {
        self.far_if(Hosts::FarPeers, at, ports)
    }

    fn far_if(self, far: Hosts, at: usize, ports: &[u16]) -> String {
        if self == far {
            format!("{FAR}{}:{}", at + 1, ports[at])
        } else {
            self.listener(at, ports)
        }
    }
}

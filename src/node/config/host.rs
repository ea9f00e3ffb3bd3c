//! One configuration file for all nodes of a cluster: the `--host` option selects the node.
//!
//! This node is the initial member whose peer address has that host. Any other host joins the initial members, and
//! advertises its name with the ports on which it listens.

use super::{Checker, ConfigError, Raw, RawAdvertise, RawNode};
use toml::Spanned;

impl Checker<'_> {
    /// Makes of the file of all nodes that of the node at `host`.
    pub(super) fn at_host(&self, mut raw: Raw, host: &str) -> Result<Raw, ConfigError> {
        let (problem, way_out) = (
            "applies to a single node, but --host needs a file that all nodes share",
            "remove either the setting or --host",
        );
        if let Some(id) = &raw.node_id {
            return Err(self.refuse("node_id", id, problem, way_out));
        }
        if let Some(join) = &raw.join {
            return Err(self.refuse("join", join, problem, way_out));
        }
        if let Some(advertise) = &raw.advertise {
            return Err(self.refuse("advertise.client", &advertise.client, problem, way_out));
        }
        // Nodes that forward everything may share one address, such as that of a load balancer.
        for (name, listener) in raw.listeners.iter().filter(|_| !raw.one_address) {
            if let Some(advertise) = &listener.advertise {
                return Err(self.refuse(&format!("listeners.{name}.advertise"), advertise, problem, way_out));
            }
        }
        let Some(first) = raw.nodes.first() else {
            let way_out = "list the initial members of the cluster: --host selects this node from them";
            return Err(self.refuse("data_dir", &raw.data_dir, "is set, but [[nodes]] is missing", way_out));
        };
        let is_here = |node: &&RawNode| split(&node.peer).0.eq_ignore_ascii_case(host);
        match raw.nodes.iter().filter(is_here).collect::<Vec<_>>()[..] {
            [me] => raw.node_id = Some(me.id.clone()),
            [_, second, ..] => {
                let way_out = "--host cannot distinguish them: give each node a file with its node_id";
                return Err(self.refuse("nodes.peer", &second.peer, "has the same host as another node", way_out));
            }
            [] => {
                let at = |listen: &Spanned<String>| Spanned::new(listen.span(), format!("{host}:{}", split(listen).1));
                raw.advertise = Some(RawAdvertise { client: at(&raw.listen.client), peer: at(&raw.listen.peer) });
                let span = first.client.span();
                raw.join = Some(Spanned::new(span, raw.nodes.drain(..).map(|node| node.client.into_inner()).collect()));
            }
        }
        Ok(raw)
    }
}

/// Host and port. What lacks one of them is refused later.
fn split(address: &Spanned<String>) -> (&str, &str) {
    address.get_ref().rsplit_once(':').unwrap_or((address.get_ref(), ""))
}

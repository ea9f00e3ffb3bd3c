//! Joins an existing cluster, as a new node or as the replacement of a node whose directory is lost.
//!
//! The node first generates and syncs its incarnation, then repeats the join request until it gets a response. The
//! request is idempotent, so copies of a directory (from a machine image, for example) get the same response too. If
//! copies may exist, the node claims its id under another incarnation, which only one copy can do. After the response
//! it is a member. Nodes that have not learned of it yet admit it based on the catalog revision in that response
//! (`peers::handshake`).

use super::bootstrap::genesis_of;
use super::identity::{DataDir, Genesis, IdentityError, Joined};
use balsa_client::{Client, ClientError, ClientOptions, JoinAnswer, JoinRequest};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{Incarnation, NodeId, ReplicaId};
use balsa_common::level::{Level, Program};
use balsa_common::telemetry::chain;
use balsa_peers::{introduce, Introduction};
use balsa_server::tls::Tls;
use slog::{info, Logger};
use std::path::PathBuf;
use std::time::Duration;

/// How long one request may take before it is logged that the cluster does not answer.
const ASKED_FOR: Duration = Duration::from_secs(5);
const INTRODUCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings that a node needs to join.
pub(super) struct JoinOptions {
    /// Nodes of the cluster, where they serve clients.
    pub servers: Vec<String>,
    pub tls: Tls,
    pub client_address: String,
    pub peer_address: String,
    /// The program's version, and the newest level that it knows.
    pub version: &'static str,
    pub level: Level,
    /// The lowest level at which it serves.
    pub floor: Level,
    pub seed: u64,
    /// An incarnation that no directory has.
    pub fresh: Incarnation,
}

/// Why a cluster does not take this node in. Each needs a human.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("the cluster rejected this node's request to join: {0}")]
    Refused(ClientError),
    #[error(
        "node id {0} now belongs to another data directory, probably a copy of this one; start with an empty \
     directory"
    )]
    Claimed(NodeId, #[source] ClientError),
    #[error(
        "the cluster is at feature level {cluster}, but this balsa supports only level {known}; run the version that \
     the cluster runs, or a later one"
    )]
    TooOld { cluster: Level, known: Level },
    #[error(
        "the cluster is at feature level {cluster}, and this balsa joins only from level {floor} on; upgrade the \
     cluster first, or run the version that it runs; see `balsa manual upgrade`"
    )]
    BelowFloor { cluster: Level, floor: Level },
    #[error(
        "{} is the directory of node {node}, an initial member of its cluster, so it cannot be used to join; \
         start it with its [[nodes]] list (with --host, use the host listed there), or join with an empty \
         directory",
        path.display()
    )]
    Founder { path: PathBuf, node: NodeId },
    #[error("cannot use the list of servers to join")]
    Servers(#[source] ClientError),
    #[error("cannot save this node's cluster membership")]
    Identity(#[from] IdentityError),
}

/// Asks for this directory's place until the cluster answers, and keeps it.
///
/// # Errors
/// [`JoinError`]
pub(super) async fn join(dir: &mut DataDir, options: &JoinOptions, log: &Logger) -> Result<Genesis, JoinError> {
    // It would claim its own place under another incarnation, and the cluster would give up all that it holds.
    if dir.journal_created() {
        return Err(JoinError::Founder { path: dir.path().to_owned(), node: dir.node() });
    }
    let client = options.client(options.servers.clone(), ASKED_FOR).map_err(JoinError::Servers)?;
    let mut told = None;
    let mut backoff = Backoff::REQUEST;
    loop {
        let asked = match ask(dir, options, &client).await {
            Err(JoinError::Refused(error)) if dir.claims() => return Err(JoinError::Claimed(dir.node(), error)),
            asked => asked?,
        };
        let waits_for = match asked {
            Ok((answer, _)) if dir.may_have_copies() => {
                dir.claim(answer.replica.node(), options.fresh).await?;
                continue;
            }
            Ok((answer, genesis)) => {
                let joined = Joined { revision: answer.revision, replica: answer.replica };
                let node = answer.replica.node();
                dir.record_joined(node, joined, options.servers.clone(), genesis.clone()).await?;
                info!(log, "joined the cluster"; "node" => %node, "cluster" => %genesis.cluster_id);
                return Ok(genesis);
            }
            Err(waits_for) => waits_for,
        };
        if told.as_ref() != Some(&waits_for) {
            info!(log, "waiting to join the cluster"; "servers" => options.servers.join(", "), "waits" => &waits_for);
            told = Some(waits_for);
        }
        backoff.wait().await;
    }
}

/// Asks once whether a directory may have the place of `former` under the incarnation `next`, or the one that an operator
/// gave up. If so, the cluster knows the node under that from here on; the error is why not.
pub(super) async fn ask_once(
    dir: &mut DataDir,
    options: &JoinOptions,
    next: Incarnation,
    former: Option<Incarnation>,
) -> Result<(), String> {
    let client = options.client(options.servers.clone(), ASKED_FOR).map_err(|error| error.to_string())?;
    let answer = client.join(&options.request(dir, next, former)).await.map_err(|error| error.to_string())?;
    // A node that was damaged during an upgrade cannot start, and so has no other way to reach the cluster's level.
    if dir.level() < answer.level && answer.level <= options.level {
        dir.raise_level(answer.level).await.map_err(|error| chain(&error))?;
    }
    match answer.replica == ReplicaId::default() {
        true => Err(format!("the data directory is not at the cluster's feature level {}", answer.level)),
        false => Ok(()),
    }
}

impl JoinOptions {
    /// A client with which this node asks others.
    pub fn client(&self, servers: Vec<String>, timeout: Duration) -> Result<Client, ClientError> {
        let options = ClientOptions { timeout, seed: self.seed, ..ClientOptions::default() };
        Client::through(servers, options, self.tls.to_clients_port())
    }
    fn request(&self, dir: &DataDir, incarnation: Incarnation, former: Option<Incarnation>) -> JoinRequest {
        let program = Program { version: self.version, written: dir.level(), known: self.level };
        JoinRequest {
            node: dir.node(),
            incarnation,
            former,
            client_address: self.client_address.clone(),
            peer_address: self.peer_address.clone(),
            version: program.to_string(),
            tls_nodes: self.tls.nodes(),
        }
    }
}

/// One request. The inner error is what has to change first, by itself.
async fn ask(
    dir: &mut DataDir,
    options: &JoinOptions,
    client: &Client,
) -> Result<Result<(JoinAnswer, Genesis), String>, JoinError> {
    let answer = match client.join(&options.request(dir, dir.incarnation(), dir.former())).await {
        Ok(answer) => answer,
        Err(error) if error.is_passing() => return Ok(Err(error.to_string())),
        Err(error) => return Err(JoinError::Refused(error)),
    };
    if answer.level > options.level {
        return Err(JoinError::TooOld { cluster: answer.level, known: options.level });
    }
    if answer.level < options.floor {
        return Err(JoinError::BelowFloor { cluster: answer.level, floor: options.floor });
    }
    if answer.level > dir.level() {
        dir.raise_level(answer.level).await?;
        return Ok(Err("upgrading the data directory to the cluster's feature level first".to_owned()));
    }
    // Fetch the genesis with the same handshake that initial members use.
    let me = Introduction { node: dir.node(), cluster_id: None, founders: Default::default(), level: dir.level() };
    let tls = options.tls.to_nodes_port();
    let said = introduce(&answer.peer_address, tls.as_ref(), NodeId::default(), &me, INTRODUCE_TIMEOUT).await;
    let genesis = said.map_err(|error| chain(&error)).and_then(|said| {
        let cluster = said.cluster_id.ok_or_else(|| format!("node {} belongs to no cluster yet", said.node))?;
        genesis_of(&said, cluster).map_err(|error| error.to_string())
    });
    Ok(genesis.map(|genesis| (answer, genesis)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::served::Served;
    use balsa_common::ids::GroupId;
    use balsa_storage::disk::sim::SimDisk;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_cluster_without_a_majority_is_waited_for() {
        let (cluster, disk) = (Served::among(3).await, Arc::new(SimDisk::new()));
        cluster.node.set_majority(GroupId::CATALOG, false);
        let options = cluster.join_options();
        let mut dir = DataDir::open(disk, "/4".as_ref(), NodeId(0), options.fresh, Level::NEWEST).await.unwrap();
        let client = options.client(options.servers.clone(), Duration::from_millis(50)).unwrap();
        let asked = ask(&mut dir, &options, &client).await;
        assert!(matches!(asked, Ok(Err(_))), "{asked:?}");
    }
}

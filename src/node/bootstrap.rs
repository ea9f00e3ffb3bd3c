//! Cluster bootstrap. The initial members learn each other's incarnations and derive the cluster id from them. Each
//! syncs the result, the *genesis*, before its first vote.
//!
//! An initial member whose directory was wiped therefore cannot help to start a second history: its new incarnation
//! belongs to no cluster, and the others, which know the old one, report that (promise 7). Bootstrap succeeds only if
//! *all* initial members respond in the same round. Earlier responses do not count, because a member may have been
//! wiped since.
//!
//! A member may receive a genesis that contains its own incarnation. It then had sent that incarnation to another
//! member and crashed before syncing its own genesis, so it adopts the received one unchanged.
//!
//! That is not enough if all initial members are wiped, or if there is only one. So a node with a [`Marker`] of another
//! directory takes no part in a bootstrap, and a sole initial member must be able to write its marker. It also listens
//! for a moment, because its whole machine may be new, and nodes that joined it keep calling.
//!
//! The cluster starts at the highest feature level that all initial members allow.
//!
//! Members that disagree on the member list exit with an error that shows both lists.

use super::identity::{DataDir, Genesis, IdentityError, InitialMember};
use super::marker::Marker;
use balsa_common::backoff::Backoff;
use balsa_common::ids::{ClusterId, Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::ADDRESS_BYTES_MAX;
use balsa_common::random::Random;
use balsa_common::telemetry::{chain, listed};
use balsa_net::tls::Connector;
use balsa_peers::{introduce, is_address, Founder, Introduction, PeerServer};
use futures::future::join_all;
use slog::{info, warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// How long one introduction may take.
const INTRODUCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Twice the longest pause between a peer's attempts to connect.
pub(crate) const CALLS_AWAITED_FOR: Duration = Duration::from_secs(2);
/// How often to log who is missing.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// The bootstrap settings from the configuration.
#[derive(Clone, Debug)]
pub struct BootstrapOptions {
    /// All initial members with their peer addresses, including this node.
    pub founders: BTreeMap<NodeId, String>,
    pub client_address: String,
    pub peer_address: String,
    /// The highest feature level that this node allows.
    pub level: Level,
    pub marker: Option<Marker>,
}

/// Why this node can't found its cluster. Nothing was promised to anybody.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The configuration does not name this node.
    #[error(
        "node {node} is not among the initial members in its configuration ({}); correct the list",
        list(founders)
    )]
    NotNamed { node: NodeId, founders: BTreeSet<NodeId> },
    /// An address of this node that no one could use.
    #[error(
        "{address:?} is not a valid address for this node: 1 to {ADDRESS_BYTES_MAX} visible characters are expected"
    )]
    BadAddress { address: String },
    #[error(
        "node {node} lists the initial members {}, but this node's configuration lists {}; give all initial \
         members the same list",
        list(theirs),
        list(ours)
    )]
    FoundersDiffer { node: NodeId, theirs: BTreeSet<NodeId>, ours: BTreeSet<NodeId> },
    /// The data directory and the configuration list different initial members.
    #[error(
        "{} belongs to cluster {cluster}, bootstrapped by nodes {}; this node's configuration lists {}; correct \
         [[nodes]], or specify the right data directory. After a restore, use the configuration file that it wrote",
        path.display(),
        list(theirs),
        list(ours)
    )]
    OtherFounders {
        path: PathBuf,
        cluster: ClusterId,
        theirs: BTreeSet<NodeId>,
        /// Those that the configuration names.
        ours: BTreeSet<NodeId>,
    },
    #[error("{address} is the address of node {wanted}, but node {found} answers there; correct the address. After a restore, use the configuration file that it wrote")]
    WrongNode { address: String, wanted: NodeId, found: NodeId },
    /// This node was wiped after the cluster was bootstrapped.
    #[error(
        "node {node}'s directory is empty, but cluster {cluster} (according to node {witness}) has node {node} \
         registered with directory id {known}; restore that directory, or rebuild the node: balsa node replace \
         {node}"
    )]
    Wiped {
        node: NodeId,
        /// The cluster that knew it.
        cluster: ClusterId,
        /// Who says so.
        witness: NodeId,
        /// What it was known under.
        known: Incarnation,
    },
    #[error(
        "node {node} runs an older release of balsa; start all initial members of a new cluster with the same one"
    )]
    OlderRelease { node: NodeId },
    /// A sole initial member was wiped after other nodes had joined it.
    #[error(
        "node {node}'s directory is empty, but nodes of an existing cluster are calling {address}; to rejoin them, run \
         `balsa node replace {node}`, and replace [[nodes]] in this node's configuration with join = [\"HOST:PORT\"]; to \
         start a new cluster, stop them first"
    )]
    Called { node: NodeId, address: String },
    /// This node was wiped, and no other initial member has the cluster's data.
    #[error(
        "node {node}'s directory is empty, but {} shows that the node has been in a cluster; mount or restore its \
         directory. If that is lost and other nodes have the data, run `balsa node replace {node}`, and replace [[nodes]] \
         in this node's configuration with join = [\"HOST:PORT\"]. To create a new, empty cluster, delete that file on \
         each initial member, or start them once with --bootstrap",
        marker.display()
    )]
    Repeated { node: NodeId, marker: PathBuf },
    /// A sole initial member could not tell a later loss of its directory from a first start.
    #[error(
        "the data directory is empty, and this node may have been in a cluster before. If it is new, name a writable, \
         persistent directory outside the data volume with --marker-dir, or start it once with --bootstrap: it \
         cannot write the marker {}",
        marker.display()
    )]
    Unmarked { marker: PathBuf, source: std::io::Error },
    /// A genesis whose cluster id does not match its initial members.
    #[error(
        "node {witness} reports cluster id {cluster}, which does not match its initial members; its identity \
         file is wrong"
    )]
    Forged {
        /// Who says so.
        witness: NodeId,
        cluster: ClusterId,
    },
    #[error("cannot save the cluster id and the initial members")]
    Identity(#[from] IdentityError),
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    format!("[{}]", listed(nodes))
}

/// Returns the genesis of this node's cluster, bootstrapping the cluster with the other nodes if necessary. The peer
/// server then serves that genesis. Waits while initial members are missing, and logs them every few seconds.
///
/// # Errors
/// [`BootstrapError`]; each needs an operator.
pub async fn found(
    peer_server: &PeerServer,
    dir: &mut DataDir,
    options: &BootstrapOptions,
    log: &Logger,
) -> Result<Genesis, BootstrapError> {
    let genesis = match dir.genesis() {
        Some(genesis) => {
            check_initial_members(dir, genesis, options)?;
            genesis.clone()
        }
        None => {
            let mut founding = Bootstrapper::new(dir, options)?;
            if let Some(marker) = &options.marker {
                if marker.forbids_bootstrap(dir).await {
                    founding.abstain(marker, log);
                }
            }
            peer_server.introduce_as(founding.me.clone());
            // A local cluster must start at once.
            let listens = founding.others.is_empty() && !is_loopback(&options.peer_address);
            if listens && timeout(CALLS_AWAITED_FOR, peer_server.called()).await.is_ok() {
                return Err(BootstrapError::Called { node: dir.node(), address: options.peer_address.clone() });
            }
            let (genesis, level) = founding.agree(peer_server.tls(), log, PROGRESS_EVERY).await?;
            if let Some(marker) = &options.marker {
                let written = marker.write(dir).await;
                // Several initial members are each other's witnesses, and often have only read-only files besides their data.
                if founding.others.is_empty() && !marker.is_overridden {
                    written.map_err(|source| BootstrapError::Unmarked { marker: marker.path.clone(), source })?;
                }
            }
            dir.record_genesis(genesis.clone(), level).await?;
            info!(log, "cluster bootstrapped"; "cluster" => %genesis.cluster_id, "founders" => genesis.founders.len());
            genesis
        }
    };
    peer_server.introduce_as(introduction(dir.node(), &genesis, dir.level()));
    Ok(genesis)
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// Initial members may change address but not id: a configuration that lists other ids belongs to another cluster.
fn check_initial_members(dir: &DataDir, genesis: &Genesis, options: &BootstrapOptions) -> Result<(), BootstrapError> {
    let theirs: BTreeSet<_> = genesis.founders.keys().copied().collect();
    let ours: BTreeSet<_> = options.founders.keys().copied().collect();
    if theirs == ours {
        return Ok(());
    }
    let (path, cluster) = (dir.path().to_owned(), genesis.cluster_id);
    Err(BootstrapError::OtherFounders { path, cluster, theirs, ours })
}

/// What a node says of itself once it has a genesis.
pub(super) fn introduction(node: NodeId, genesis: &Genesis, level: Level) -> Introduction {
    let founders = genesis.founders.iter().map(|(node, founder)| (*node, Founder::from(founder)));
    Introduction { node, cluster_id: Some(genesis.cluster_id), founders: founders.collect(), level }
}

impl From<&InitialMember> for Founder {
    fn from(founder: &InitialMember) -> Founder {
        let InitialMember { incarnation, client_address, peer_address } = founder.clone();
        Founder { incarnation: Some(incarnation), client_address, peer_address }
    }
}

struct Bootstrapper {
    me: Introduction,
    incarnation: Incarnation,
    others: BTreeMap<NodeId, String>,
    /// The marker because of which this node only asks what became of its cluster.
    forbidden_by: Option<PathBuf>,
}

/// What one answer amounts to.
enum Heard {
    /// The initial member's description of itself.
    Founder(InitialMember),
    /// The cluster is already bootstrapped, and this node belongs to it.
    Founded(Genesis),
    /// It knows nothing of itself yet, or abstains.
    Nothing,
}

impl Bootstrapper {
    fn new(dir: &DataDir, options: &BootstrapOptions) -> Result<Bootstrapper, BootstrapError> {
        let (node, incarnation) = (dir.node(), dir.incarnation());
        let mut others = options.founders.clone();
        if others.remove(&node).is_none() {
            return Err(BootstrapError::NotNamed { node, founders: options.founders.keys().copied().collect() });
        }
        for address in [&options.client_address, &options.peer_address] {
            if !is_address(address) {
                return Err(BootstrapError::BadAddress { address: address.clone() });
            }
        }
        let mut founders: BTreeMap<_, _> = others.keys().map(|other| (*other, Founder::default())).collect();
        let (client_address, peer_address) = (options.client_address.clone(), options.peer_address.clone());
        founders.insert(node, Founder { incarnation: Some(incarnation), client_address, peer_address });
        Ok(Bootstrapper {
            me: Introduction { node, cluster_id: None, founders, level: options.level },
            incarnation,
            others,
            forbidden_by: None,
        })
    }

    /// Withholds this node's incarnation, without which no other member can bootstrap either.
    fn abstain(&mut self, marker: &Marker, log: &Logger) {
        self.me.founders.insert(self.me.node, Founder::default());
        self.forbidden_by = Some(marker.path.clone());
        if !self.others.is_empty() {
            warn!(log, "the data directory is empty, but this node has been in a cluster; it will not bootstrap another";
                "marker" => %marker.path.display(),
                "advice" => "mount its volume, or replace the node; for a new cluster, delete the marker and restart");
        }
    }

    /// Polls the other initial members until all respond in one round, or one knows the genesis of this node's cluster.
    /// Returns the genesis and the cluster's feature level. Logs the missing members at the interval `every`.
    async fn agree(
        &self,
        tls: Option<&Connector>,
        log: &Logger,
        every: Duration,
    ) -> Result<(Genesis, Level), BootstrapError> {
        let mut random = Random::new(self.me.node.0.into());
        let mut backoff = Backoff::REQUEST;
        let mut next_progress = Instant::now() + every;
        loop {
            let asking = self.others.iter().map(|(node, address)| async move {
                (*node, address, introduce(address, tls, *node, &self.me, INTRODUCE_TIMEOUT).await)
            });
            let (mut founders, mut missing) = (BTreeMap::new(), BTreeMap::new());
            let mut level = self.me.level;
            for (node, address, answer) in join_all(asking).await {
                let said = match answer {
                    Ok(said) => said,
                    Err(error) => {
                        missing.insert(node, chain(&error));
                        continue;
                    }
                };
                let theirs = said.level;
                level = level.min(theirs);
                match self.weigh(node, address, said)? {
                    Heard::Nothing if self.forbidden_by.is_some() => {}
                    Heard::Nothing => {
                        missing.insert(node, format!("{address} is still starting"));
                    }
                    _ if theirs < Level::FIRST => return Err(BootstrapError::OlderRelease { node }),
                    Heard::Founded(genesis) => return Ok((genesis, level)),
                    Heard::Founder(founder) => {
                        founders.insert(node, founder);
                    }
                }
            }
            if missing.is_empty() {
                if let Some(marker) = self.forbidden_by.clone() {
                    return Err(BootstrapError::Repeated { node: self.me.node, marker });
                }
                founders.extend(
                    self.me.founders.get(&self.me.node).and_then(to_initial_member).map(|me| (self.me.node, me)),
                );
                return Ok((Genesis::new(founders), level));
            }
            if Instant::now() >= next_progress {
                next_progress = Instant::now() + every;
                let reasons: Vec<_> = missing.into_iter().map(|(node, why)| format!("node {node} ({why})")).collect();
                info!(log, "waiting for the other initial members"; "missing" => reasons.join(", "));
            }
            tokio::time::sleep(backoff.next(random.draw())).await;
        }
    }

    /// What an answer from the address of `node` means for this node.
    fn weigh(&self, node: NodeId, address: &str, said: Introduction) -> Result<Heard, BootstrapError> {
        if said.node != node {
            return Err(BootstrapError::WrongNode { address: address.to_owned(), wanted: node, found: said.node });
        }
        let theirs: BTreeSet<_> = said.founders.keys().copied().collect();
        let ours: BTreeSet<_> = self.me.founders.keys().copied().collect();
        if theirs != ours {
            return Err(BootstrapError::FoundersDiffer { node, theirs, ours });
        }
        let Some(cluster) = said.cluster_id else {
            return Ok(said.founders.get(&node).and_then(to_initial_member).map_or(Heard::Nothing, Heard::Founder));
        };
        let genesis = genesis_of(&said, cluster)?;
        match genesis.founders.get(&self.me.node) {
            Some(me) if me.incarnation == self.incarnation => Ok(Heard::Founded(genesis)),
            Some(me) => {
                let (node, witness, known) = (self.me.node, node, me.incarnation);
                Err(BootstrapError::Wiped { node, cluster, witness, known })
            }
            None => Err(BootstrapError::Forged { witness: node, cluster }),
        }
    }
}

/// The genesis that a node tells of, if its cluster follows from that.
pub(super) fn genesis_of(said: &Introduction, cluster: ClusterId) -> Result<Genesis, BootstrapError> {
    let founders = said.founders.iter().filter_map(|(node, founder)| Some((*node, to_initial_member(founder)?)));
    let genesis = Genesis::new(founders.collect());
    (genesis.cluster_id == cluster).then_some(genesis).ok_or(BootstrapError::Forged { witness: said.node, cluster })
}

/// An initial member whose details are all known.
fn to_initial_member(founder: &Founder) -> Option<InitialMember> {
    let Founder { incarnation, client_address, peer_address } = founder.clone();
    Some(InitialMember { incarnation: incarnation?, client_address, peer_address })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::served::{until, Served, DEADLINE};
    use crate::stub::stored::genesis;
    use balsa_storage::disk::sim::SimDisk;
    use std::sync::Arc;

    /// The directory of node 1, as [`genesis`] knows it.
    async fn first() -> DataDir {
        DataDir::open(Arc::new(SimDisk::new()), "/1".as_ref(), NodeId(1), Incarnation([1; 16]), Level::NEWEST)
            .await
            .unwrap()
    }

    fn options(founders: &[u32]) -> BootstrapOptions {
        let founders = founders.iter().map(|node| (NodeId(*node), format!("moved{node}:2"))).collect();
        BootstrapOptions {
            founders,
            client_address: "moved1:1".into(),
            peer_address: "moved1:2".into(),
            level: Level::NEWEST,
            marker: None,
        }
    }

    #[tokio::test]
    async fn founders_may_move_and_a_configuration_that_names_others_is_refused() {
        let dir = first().await;
        let check = |founders: &[u32]| check_initial_members(&dir, &genesis(3), &options(founders));
        assert!(check(&[1, 2, 3]).is_ok());
        for (founders, named) in [(&[1, 2][..], "[1, 2]"), (&[1, 2, 4], "[1, 2, 4]"), (&[1, 2, 3, 4], "[1, 2, 3, 4]")] {
            let error = check(founders).unwrap_err().to_string();
            assert!(error.contains(&format!("nodes [1, 2, 3]; this node's configuration lists {named};")), "{error}");
        }
    }

    #[tokio::test]
    async fn nobody_founds_with_an_address_that_its_identity_could_not_hold() {
        let (dir, bad) = (first().await, "a b:1".to_owned());
        for options in [
            BootstrapOptions { client_address: bad.clone(), ..options(&[1]) },
            BootstrapOptions { peer_address: bad.clone(), ..options(&[1]) },
        ] {
            assert!(
                matches!(Bootstrapper::new(&dir, &options), Err(BootstrapError::BadAddress { address }) if address == bad)
            );
        }
    }

    #[tokio::test]
    async fn a_genesis_is_adopted_only_if_its_id_follows_from_its_founders() {
        let founding = Bootstrapper::new(&first().await, &options(&[1, 2])).unwrap();
        let weigh = |said| founding.weigh(NodeId(2), "moved2:2", said);
        let mut said = introduction(NodeId(2), &genesis(2), Level::NEWEST);
        assert!(matches!(weigh(said.clone()), Ok(Heard::Founded(adopted)) if adopted == genesis(2)));
        said.founders.get_mut(&NodeId(2)).unwrap().client_address.push('0');
        assert!(matches!(weigh(said), Err(BootstrapError::Forged { witness: NodeId(2), .. })));
    }

    /// What a founder says before there is a cluster.
    fn unfounded(node: u32, founders: u8) -> Introduction {
        let mut said =
            Introduction { cluster_id: None, ..introduction(NodeId(node), &genesis(founders), Level::NEWEST) };
        said.founders.iter_mut().filter(|(id, _)| id.0 != node).for_each(|(_, other)| *other = Founder::default());
        said
    }

    #[tokio::test]
    async fn each_answer_that_needs_a_human_says_who_disagrees_on_what() {
        let dir = first().await;
        let unnamed = Bootstrapper::new(&dir, &options(&[2, 3])).err().unwrap().to_string();
        assert_eq!(unnamed, "node 1 is not among the initial members in its configuration ([2, 3]); correct the list");
        let founding =
            Bootstrapper { incarnation: Incarnation([9; 16]), ..Bootstrapper::new(&dir, &options(&[1, 2])).unwrap() };
        let (cluster, known) = (genesis(2).cluster_id, "01".repeat(16));
        let wiped = format!("node 1's directory is empty, but cluster {cluster} (according to node 2) has node 1 registered with directory id {known};");
        for (said, expected) in [
            (unfounded(3, 3), "there is the address of node 2, but node 3 answers there;"),
            (
                unfounded(2, 3),
                "node 2 lists the initial members [1, 2, 3], but this node's configuration lists [1, 2];",
            ),
            (introduction(NodeId(2), &genesis(2), Level::NEWEST), &wiped),
        ] {
            let error = founding.weigh(NodeId(2), "there", said).err().unwrap().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn a_cluster_is_founded_once_every_founder_has_told_of_itself_and_is_kept_and_told_of() {
        let (mut dir, one, two) = (first().await, Served::among(1).await, Served::among(1).await);
        let [at_one, at_two] = [&one, &two].map(|node| node.peer_server.local_address().to_string());
        let founders = [(NodeId(1), at_one.clone()), (NodeId(2), at_two)].into();
        let options = BootstrapOptions {
            founders,
            client_address: "host1:1".into(),
            peer_address: "host1:2".into(),
            level: Level::NEWEST,
            marker: None,
        };
        let ask = async || introduce(&at_one, None, NodeId(1), &unfounded(2, 2), DEADLINE).await.unwrap();
        // The second founder refuses to answer, then knows nothing of itself, and then tells.
        for said in [Introduction { node: NodeId(2), ..unfounded(1, 2) }, unfounded(2, 2)] {
            let early =
                timeout(Duration::from_millis(100), found(&one.peer_server, &mut dir, &options, &one.node.log)).await;
            assert!(early.is_err() && ask().await == unfounded(1, 2), "{early:?}");
            two.peer_server.introduce_as(said);
        }
        let founded = timeout(DEADLINE, found(&one.peer_server, &mut dir, &options, &one.node.log)).await;
        assert_eq!(founded.unwrap().unwrap(), genesis(2));
        assert_eq!(
            (dir.genesis(), ask().await),
            (Some(&genesis(2)), introduction(NodeId(1), &genesis(2), Level::NEWEST))
        );
        assert_eq!(
            one.node.logged("cluster bootstrapped"),
            [format!("cluster bootstrapped founders=2 cluster={}", genesis(2).cluster_id)]
        );
    }

    #[tokio::test]
    async fn a_cluster_starts_at_the_highest_level_that_all_founders_allow_and_not_with_an_older_release() {
        let two = Served::among(1).await;
        let (newest, floor) = (Level::NEWEST, Level::FLOOR);
        for (ours, theirs, expected) in [
            (newest, newest, Some(newest)),
            (newest, floor, Some(floor)),
            (floor, newest, Some(floor)),
            (newest, Level(0), None),
        ] {
            two.peer_server.introduce_as(Introduction { level: theirs, ..unfounded(2, 2) });
            let founders =
                [(NodeId(1), "host1:2".into()), (NodeId(2), two.peer_server.local_address().to_string())].into();
            let options = BootstrapOptions { founders, level: ours, ..options(&[]) };
            let founding = Bootstrapper::new(&first().await, &options).unwrap();
            match founding.agree(None, &two.node.log, DEADLINE).await {
                Ok((_, level)) => assert_eq!(Some(level), expected),
                Err(BootstrapError::OlderRelease { node }) => assert_eq!((node, None), (NodeId(2), expected)),
                Err(error) => panic!("{error}"),
            }
        }
    }

    #[tokio::test]
    async fn the_log_names_the_founders_that_are_missing_now_and_then() {
        let (two, mut options, began) = (Served::among(1).await, options(&[1]), Instant::now());
        two.peer_server.introduce_as(Introduction { node: NodeId(2), ..unfounded(1, 3) });
        let there = two.peer_server.local_address().to_string();
        options.founders.extend([(NodeId(2), there.clone()), (NodeId(3), "no url".to_owned())]);
        let (founding, mut lines) = (Bootstrapper::new(&first().await, &options).unwrap(), Vec::new());
        let expected =
            format!("initial members missing=node 2 ({there} is still starting), node 3 (no url is unreachable: ");
        let logged = until(|| {
            lines.extend(two.node.logged("waiting for the other initial members"));
            (lines.len() >= 2 && lines.iter().any(|line| line.contains(&expected))).then_some(lines.len() as u128)
        });
        tokio::select! {
            biased;
            founded = founding.agree(None, &two.node.log, Duration::from_millis(250)) => panic!("{founded:?}"),
            count = logged => assert!(began.elapsed().as_millis() >= 250 * count),
        }
    }

    #[tokio::test]
    async fn an_attempt_that_finds_nobody_is_followed_by_a_pause() {
        let mut options = options(&[1]);
        options.founders.insert(NodeId(2), "no url".to_owned());
        let (founding, log) =
            (Bootstrapper::new(&first().await, &options).unwrap(), balsa_common::telemetry::silent_logger());
        assert!(futures::FutureExt::now_or_never(founding.agree(None, &log, PROGRESS_EVERY)).is_none());
    }
}

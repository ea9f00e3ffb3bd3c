//! The link between `balsa up` and a node that it has started: a socket pair, which is the node's standard input.
//!
//! The node stops when the link closes. Each line on the link sets the node's faults, and the node responds with a byte
//! once they apply. A node that was started in another way has no link, so nothing can inject a fault.

use super::control::NodeFaults;
use super::{ClusterDir, LostResponses};
use balsa_common::injected;
use balsa_net::isolation;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// Set for the children of `balsa up`, to the kind of cluster.
const ENV: &str = "BALSA_UP_CHILD";
const TEMPORARY: &str = "temporary";

/// Names the directory of [`LostResponses`].
const LOST_RESPONSES_ENV: &str = "BALSA_UP_LOST_RESPONSES";

#[derive(Default, Serialize, Deserialize)]
struct Line {
    faults: NodeFaults,
    cut_addresses: Vec<SocketAddr>,
}

impl Line {
    fn apply(self, lost: &LostResponses) {
        isolation::set_cuts(self.faults.is_isolated, self.cut_addresses);
        injected::set_sync_delay_ms(self.faults.sync_delay_ms);
        if lost.left() > 0 {
            let lost = lost.clone();
            injected::lose_responses(Box::new(move || lost.claim()));
        }
    }
}

/// The end of `balsa up`.
pub(super) struct ChildLink {
    stream: tokio::net::UnixStream,
    /// Lines whose response has not been read.
    unanswered: usize,
    pub faults: NodeFaults,
}

impl ChildLink {
    pub(super) fn attach(node: &mut Command, cluster: &ClusterDir, is_temporary: bool) -> io::Result<ChildLink> {
        let (ours, theirs) = UnixStream::pair()?;
        node.stdin(OwnedFd::from(theirs)).env(ENV, if is_temporary { TEMPORARY } else { "persistent" });
        node.env(LOST_RESPONSES_ENV, LostResponses::of(cluster.dir()).0);
        ours.set_nonblocking(true)?;
        Ok(ChildLink { stream: tokio::net::UnixStream::from_std(ours)?, unanswered: 0, faults: NodeFaults::default() })
    }

    pub(super) async fn send(&mut self, faults: NodeFaults, cluster: &ClusterDir) -> io::Result<()> {
        let others = cluster.configs.iter().filter(|config| faults.cut_from.contains(&config.node_id.0));
        let cut_addresses = others.flat_map(|config| [config.listen.client, config.listen.peer]).collect();
        let line = serde_json::to_string(&Line { faults: faults.clone(), cut_addresses })? + "\n";
        self.stream.write_all(line.as_bytes()).await?;
        self.faults = faults;
        self.unanswered += 1;
        Ok(())
    }

    /// Returns once the node has applied all that was sent.
    pub(super) async fn applied(&mut self) -> io::Result<()> {
        while self.unanswered > 0 {
            self.stream.read_u8().await?;
            self.unanswered -= 1;
        }
        Ok(())
    }
}

/// The node's end.
pub(crate) struct Parent {
    pub is_temporary: bool,
    gone: oneshot::Receiver<()>,
}

impl Parent {
    /// Starts to serve the link. `None` unless `balsa up` started this process.
    pub(crate) fn attach() -> Option<Parent> {
        let is_temporary = std::env::var_os(ENV)? == TEMPORARY;
        let link = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        link.local_addr().ok()?;
        // A frozen node would never see the link close. Other systems resume an orphaned process group; Linux does not
        // if a process of the same session adopts the node.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT));
        let (closed, gone) = oneshot::channel();
        let lost = LostResponses(std::env::var_os(LOST_RESPONSES_ENV).unwrap_or_default().into());
        Line::default().apply(&lost);
        std::thread::spawn(move || {
            for line in BufReader::new(&link).lines().map_while(Result::ok) {
                serde_json::from_str::<Line>(&line).unwrap_or_default().apply(&lost);
                let _ = (&link).write_all(&[0]);
            }
            if is_temporary {
                std::process::exit(0); // the data is about to be removed
            }
            Line::default().apply(&lost);
            let _ = closed.send(());
        });
        Some(Parent { is_temporary, gone })
    }

    /// Completes when `balsa up` has exited: nothing else would stop the node then.
    pub(crate) async fn gone(parent: Option<Parent>) {
        match parent {
            Some(parent) => parent.gone.await.unwrap_or_default(),
            None => std::future::pending().await,
        }
    }
}

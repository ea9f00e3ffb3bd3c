//! The link between `balsa up` and a node that it has started: a socket pair, which is the node's standard input.
//!
//! The node stops when the link closes. Each byte on the link isolates or reconnects the node, which echoes it once
//! that is done. A node that was started in another way has no link, so nothing can isolate it.

use balsa_common::isolation::set_isolated;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// Set for the children of `balsa up`, to the kind of cluster.
const ENV: &str = "BALSA_UP_CHILD";
const TEMPORARY: &str = "temporary";

/// The end of `balsa up`.
pub(super) struct ChildLink {
    stream: tokio::net::UnixStream,
    /// Bytes whose echo has not been read, because a wait for it was cancelled.
    unanswered: usize,
    pub is_isolated: bool,
}

impl ChildLink {
    pub(super) fn attach(node: &mut Command, is_temporary: bool) -> io::Result<ChildLink> {
        let (ours, theirs) = UnixStream::pair()?;
        node.stdin(OwnedFd::from(theirs)).env(ENV, if is_temporary { TEMPORARY } else { "persistent" });
        ours.set_nonblocking(true)?;
        Ok(ChildLink { stream: tokio::net::UnixStream::from_std(ours)?, unanswered: 0, is_isolated: false })
    }

    /// Returns once the node has done it.
    pub(super) async fn set_isolated(&mut self, is_isolated: bool) -> io::Result<()> {
        self.stream.write_u8(is_isolated.into()).await?;
        self.is_isolated = is_isolated;
        self.unanswered += 1;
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
        let mut link = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        link.local_addr().ok()?;
        // A frozen node would never see the link close. Other systems resume an orphaned process group; Linux does not
        // if a process of the same session adopts the node.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT));
        let (closed, gone) = oneshot::channel();
        std::thread::spawn(move || {
            let mut byte = [0];
            while link.read_exact(&mut byte).is_ok() {
                set_isolated(byte != [0]);
                let _ = link.write_all(&byte);
            }
            if is_temporary {
                std::process::exit(0); // the data is about to be removed
            }
            set_isolated(false);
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

//! Limits on unauthenticated connections.
//!
//! When all permissions are enforced, such a connection can only log in. It has a deadline for that, and is the
//! first to be closed for lack of descriptors. When some permissions are disabled, anonymous clients are legitimate and
//! stay connected.

use balsa_common::limits::STRANGER_MS_MAX;
use balsa_common::watch;
use balsa_server::rpc::Entrance;
use futures::future::{BoxFuture, FutureExt};
use std::sync::Arc;
use std::time::Duration;

/// Those of one port. Cheap to clone.
#[derive(Clone)]
pub(super) struct Unauthenticated {
    are_bounded: Arc<watch::Sender<bool>>,
}

impl Default for Unauthenticated {
    fn default() -> Unauthenticated {
        Unauthenticated { are_bounded: Arc::new(watch::Sender::new(false)) }
    }
}

impl Unauthenticated {
    pub fn must_log_in(&self) -> bool {
        *self.are_bounded.borrow()
    }

    /// Switches the bounds on and off with the rights. It never completes.
    pub(crate) async fn follow_rights(&self, entrance: &Entrance) {
        let service = entrance.serving().await;
        let mut changes = service.access().access_changes();
        loop {
            let are_on = service.access().all_rights_are_on();
            self.are_bounded.send_if_modified(|known| std::mem::replace(known, are_on) != are_on);
            let _ = changes.changed().await; // the sender lives as long as the service
        }
    }

    /// Completes when a connection has to close. The connection drops it once it has a name.
    pub(crate) fn time_is_up(&self) -> BoxFuture<'static, ()> {
        let all = self.clone();
        async move {
            // A connection may outlive its server. It holds the sender, or neither wait below would wait any more.
            let mut are_bounded = all.are_bounded.subscribe();
            loop {
                let _ = are_bounded.wait_for(|bounded| *bounded).await.is_ok();
                let ends = tokio::time::sleep(Duration::from_millis(STRANGER_MS_MAX));
                tokio::select! {
                    biased;
                    _ = are_bounded.wait_for(|bounded| !*bounded).map(drop) => {}
                    () = ends => return,
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_up(stranger: &mut BoxFuture<'static, ()>) -> bool {
        stranger.now_or_never().is_some()
    }

    #[tokio::test]
    async fn a_connection_that_outlives_its_server_goes_on_waiting() {
        let all = Unauthenticated::default();
        let (mut stranger, sender) = (all.time_is_up(), Arc::downgrade(&all.are_bounded));
        drop(all);
        assert!(sender.upgrade().is_some(), "without a sender its loop would never yield");
        assert!(!is_up(&mut stranger));
    }

    #[tokio::test]
    async fn strangers_are_bounded_only_while_all_rights_are_on() {
        use balsa_access::AccessChange::{SwitchKeys, SwitchRest};
        let (node, entrance) = (balsa_server::stub::serving::ServingNode::among(1).await, Entrance::default());
        node.allow_ann(&[]);
        entrance.open(node.service.of_nobody());
        let all = Unauthenticated::default();
        let (mut following, mut heard) = (Box::pin(all.follow_rights(&entrance)), all.are_bounded.subscribe());
        for (keys, rest) in [(false, true), (true, true), (true, false), (true, true)] {
            node.change_rights([SwitchKeys(keys), SwitchRest(rest)]).await;
            assert!(futures::poll!(&mut following).is_pending());
            assert_eq!(*all.are_bounded.borrow(), keys && rest);
            assert_eq!(heard.changed().now_or_never().is_some(), keys, "connections hear of each change");
        }
    }
}

//! Leases. A lease expires unless it is renewed, and its keys are then deleted.
//!
//! Timers do not advance while a machine is suspended. The client therefore measures a lease's time by polling clocks
//! that do.

use super::Keys;
use crate::{Client, ClientError, Repeat};
use balsa_common::clock::Moment;
use balsa_common::watch;
use balsa_common::wire::etcd::etcdserverpb::{
    lease_client::LeaseClient, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use futures::stream;
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::{Code, Response, Status};

/// A lease that is renewed for as long as this lives.
#[derive(Debug)]
pub struct Lease {
    client: Client,
    id: i64,
    /// `None` once it is lost.
    standing: watch::Receiver<Option<Standing>>,
    renewing: JoinHandle<()>,
}

/// How long a lease lasts.
#[derive(Clone, Copy, Debug)]
struct Standing {
    /// When its last renewal was asked for: nobody knows when it was done.
    asked: Moment,
    time: Duration,
}

impl Standing {
    fn left(&self, now: Moment) -> Duration {
        self.time.saturating_sub(now.up.saturating_sub(self.asked.up))
    }

    /// By the wall clock: it may have been set wrong, or the machine was suspended.
    fn is_doubtful(&self, now: Moment) -> bool {
        u128::from(now.wall.0.saturating_sub(self.asked.wall.0)) >= self.time.as_millis()
    }

    /// How often the clocks are looked at.
    fn pause(&self) -> Duration {
        (self.time / 20).min(PAUSE_MAX)
    }
}

/// So late is it noticed at most that the machine was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Keys {
    /// A lease that ends so long after its last renewal, and is renewed three times in that.
    ///
    /// # Errors
    /// Whatever the server refuses. One that may have been granted ends by itself.
    pub async fn lease(&self, time: Duration) -> Result<Lease, ClientError> {
        let request = LeaseGrantRequest { ttl: time.as_secs().max(1) as i64, id: 0 };
        let asked = Moment::now();
        let call = |channel, request| async move { LeaseClient::new(channel).lease_grant(request).await };
        let granted = self.client.call(None, Repeat::Harmless, request, call).await?;
        let (client, id) = (self.client.clone(), granted.id);
        let time = Duration::from_secs(granted.ttl.max(1) as u64);
        let granted = Standing { asked, time };
        let (told, standing) = watch::channel(Some(granted));
        let renewing = tokio::spawn(renew(client.clone(), id, granted, told));
        Ok(Lease { client, id, standing, renewing })
    }
}

impl Lease {
    /// Its number, for [`Keys::put`].
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Completes once it may have ended: it was not renewed in its time, or somebody revoked it. If the machine was
    /// suspended meanwhile, that is known a second after it woke, or once the cluster was asked.
    pub async fn lost(&self) {
        let mut standing = self.standing.clone();
        loop {
            let Some(known) = *standing.borrow_and_update() else { return };
            let left = known.left(Moment::now());
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                _ = standing.changed() => {}
                () = tokio::time::sleep(left.min(known.pause())) => {}
            }
        }
    }

    /// Whether it may have ended by now. Where the wall clock has jumped ahead it may, until the cluster was asked.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let now = Moment::now();
        self.standing.borrow().is_none_or(|known| known.left(now).is_zero() || known.is_doubtful(now))
    }

    /// The time until which it lasts at least, as [`Moment::up`]; zero once it is lost.
    #[doc(hidden)]
    #[must_use]
    pub fn expiry(&self) -> Duration {
        self.standing.borrow().map_or(Duration::ZERO, |known| known.asked.up + known.time)
    }

    /// The time that was granted; zero once it is lost.
    #[doc(hidden)]
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.standing.borrow().map_or(Duration::ZERO, |known| known.time)
    }

    /// Ends it now, and with it its keys.
    ///
    /// # Errors
    /// Whatever the server refuses. It ends by itself then.
    pub async fn revoke(self) -> Result<(), ClientError> {
        self.renewing.abort();
        self.client.keys().revoke_lease(self.id).await
    }
}

impl Keys {
    /// Ends the lease with this id now, and with it its keys. A lease that has ended is no error.
    ///
    /// # Errors
    /// Whatever the server refuses.
    pub async fn revoke_lease(&self, id: i64) -> Result<(), ClientError> {
        let request = LeaseRevokeRequest { id };
        let call = |channel, request| async move {
            match LeaseClient::new(channel).lease_revoke(request).await {
                // It has ended, maybe by an earlier try of the same call.
                Err(status) if status.code() == Code::NotFound => Ok(Response::new(Default::default())),
                response => response,
            }
        };
        self.client.call(None, Repeat::Harmless, request, call).await.map(drop)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

/// Renews a lease until it is lost.
async fn renew(client: Client, id: i64, mut standing: Standing, told: watch::Sender<Option<Standing>>) {
    let time = standing.time;
    let mut next = standing.asked.up + time / 3;
    loop {
        let asked = Moment::now();
        let (left, is_doubtful) = (standing.left(asked), standing.is_doubtful(asked));
        if asked.up < next && !left.is_zero() && !is_doubtful {
            tokio::time::sleep((next - asked.up).min(standing.pause())).await;
            continue;
        }
        let call = |channel, request| async move {
            let requests = stream::iter([request]);
            let mut answers = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
            let answer: Option<LeaseKeepAliveResponse> = answers.message().await?;
            answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
        };
        let patience = if is_doubtful { left.min(time / 3) } else { left };
        let renewed = client.call(None, Repeat::Harmless, LeaseKeepAliveRequest { id }, call);
        match tokio::time::timeout(patience, renewed).await {
            Ok(Ok(answer)) if answer.ttl > 0 => {
                (standing, next) = (Standing { asked, time }, asked.up + time / 3);
                told.send_replace(Some(standing));
            }
            Ok(Err(_)) if !is_doubtful && !standing.left(Moment::now()).is_zero() => {
                next = Moment::now().up + time / 20
            }
            _ => {
                told.send_replace(None);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::TimestampMs;

    #[test]
    fn a_lease_ends_while_the_machine_sleeps() {
        let at = |up, wall: u64| Moment { up: Duration::from_secs(up), wall: TimestampMs(wall * 1_000) };
        let standing = Standing { asked: at(100, 5_000), time: Duration::from_secs(10) };
        let seen = |now| (standing.left(now).as_secs(), standing.is_doubtful(now));
        assert_eq!(seen(at(104, 5_004)), (6, false));
        assert_eq!(seen(at(7_000, 5_005)), (0, false), "suspended, and the wall clock is not right yet");
        assert_eq!(seen(at(105, 9_000)), (5, true), "a virtual machine, or somebody set the clock");
        assert_eq!(seen(at(105, 4_000)), (5, false));
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_lease_in_doubt_is_lost_unless_the_cluster_confirms_it_soon() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![silent.local_addr().unwrap().to_string()];
        let options = crate::ClientOptions { timeout: Duration::from_millis(10), ..Default::default() };
        let client = Client::connect(servers, options).unwrap();
        let before_a_sleep = Moment { wall: TimestampMs(0), ..Moment::now() };
        let doubtful = Standing { asked: before_a_sleep, time: Duration::from_secs(3_600) };
        let (told, standing) = watch::channel(Some(doubtful));
        let renewing = tokio::spawn(renew(client.clone(), 1, doubtful, told));
        let lease = Lease { client, id: 1, standing, renewing };
        assert!(lease.is_lost());
        tokio::time::timeout(Duration::from_secs(60), lease.lost()).await.expect("it does not wait for its hour");
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_lease_whose_time_is_up_is_lost_before_anybody_says_so_and_a_dropped_one_is_not_renewed() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::connect(vec![silent.local_addr().unwrap().to_string()], Default::default()).unwrap();
        // The wall clock was set back, so it raises no doubt.
        let asked = Moment { up: Duration::ZERO, wall: TimestampMs(u64::MAX) };
        let (_told, standing) = watch::channel(Some(Standing { asked, time: Duration::from_millis(1) }));
        let (is_renewing, ended) = tokio::sync::oneshot::channel::<()>();
        let renewing = tokio::spawn(async move {
            let _held = is_renewing;
            std::future::pending().await
        });
        let lease = Lease { client, id: 1, standing, renewing };
        assert!(lease.is_lost() && futures::poll!(std::pin::pin!(lease.lost())).is_ready());
        drop(lease);
        assert!(tokio::time::timeout(Duration::from_secs(60), ended).await.is_ok());
    }

    #[test]
    fn the_clocks_are_looked_at_twenty_times_in_a_lease_and_at_least_each_second() {
        let pause = |seconds| Standing { asked: Moment::now(), time: Duration::from_secs(seconds) }.pause().as_millis();
        assert_eq!([2, 600].map(pause), [100, 1_000]);
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_lease_in_doubt_is_asked_about_at_once_and_counts_anew_from_that_question() {
        let server = crate::stand_in::StandIn::start("LeaseKeepAlive: ID=5 TTL=3600").await;
        let client = Client::connect(vec![server.address.clone()], Default::default()).unwrap();
        let (began, time) = (Moment::now(), Duration::from_secs(3_600));
        let doubtful = Standing { asked: Moment { wall: TimestampMs(0), ..began }, time };
        let (sender, mut standing) = watch::channel(Some(doubtful));
        tokio::spawn(renew(client, 5, doubtful, sender));
        tokio::time::timeout(Duration::from_secs(60), standing.changed()).await.unwrap().unwrap();
        let renewed = standing.borrow().expect("it is not lost");
        assert!(renewed.asked.up >= began.up && !renewed.is_doubtful(Moment::now()) && renewed.time == time);
        assert!(server.asked("").iter().all(|request| request == "LeaseKeepAlive ID=5"));
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_renewal_is_waited_for_to_the_end_of_the_lease_but_in_doubt_for_a_third_of_it() {
        let server = crate::stand_in::StandIn::start("LeaseKeepAlive: hang").await;
        let client = Client::connect(vec![server.address.clone()], Default::default()).unwrap();
        let time = Duration::from_millis(150);
        let asked_at = |wall| Standing { asked: Moment { wall: TimestampMs(wall), ..Moment::now() }, time };
        let renewal = |standing| renew(client.clone(), 5, standing, watch::channel(Some(standing)).0);
        let certain = asked_at(u64::MAX);
        renewal(certain).await;
        assert_eq!(certain.left(Moment::now()), Duration::ZERO);

        // The second timer is set after the first, so it is the later one however busy the machine is.
        tokio::select! {
            biased;
            () = renewal(asked_at(0)) => {}
            () = async { tokio::time::sleep(time / 2).await } => panic!("it waits for more than a third"),
        }
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_lease_is_not_renewed_while_its_revocation_waits_for_an_answer() {
        let server = crate::stand_in::StandIn::start("LeaseRevoke: hang").await;
        let client = Client::connect(vec![server.address.clone()], Default::default()).unwrap();
        let renewing = tokio::spawn(std::future::pending());
        let task = renewing.abort_handle();
        let mut revoking = std::pin::pin!(Lease { client, id: 5, standing: watch::channel(None).1, renewing }.revoke());
        assert!(futures::poll!(&mut revoking).is_pending());
        tokio::task::yield_now().await;
        assert!(task.is_finished());
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_lease_lasts_as_long_as_was_granted_and_a_second_at_least() {
        let server = crate::stand_in::StandIn::start("LeaseGrant: ID=5 TTL=600\nLeaseGrant TTL=8: ID=6").await;
        let keys = Client::connect(vec![server.address.clone()], Default::default()).unwrap().keys();
        for (wanted, id, granted) in [(7, 5, 600), (8, 6, 1)] {
            let lease = keys.lease(Duration::from_secs(wanted)).await.unwrap();
            let time = lease.standing.borrow().map(|standing| standing.time);
            assert_eq!((lease.id(), time), (id, Some(Duration::from_secs(granted))));
        }
    }
}

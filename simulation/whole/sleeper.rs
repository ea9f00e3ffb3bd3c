//! Suspends a lock holder's machine. When it resumes, another client holds the lock.
//!
//! Timers stop on a suspended machine, but all simulated machines share their timers. The suspension therefore takes
//! almost no simulated time, and the world creates the effects of a long one: the lease is gone, the machine's
//! connections are dead, and its clocks are ahead of its timers.

use super::clients::{stubs, Client, Shared};
use super::ending::{DESK, LIVENESS_BOUND};
use super::stage::Stage;
use crate::rule;
use balsa::client::{self, Lock, LockOptions};
use balsa::common::probe::sleep::{self as clocks, Slept};
use balsa::common::wire::etcd::etcdserverpb::LeaseRevokeRequest;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};
use rand::seq::SliceRandom;
use rand::Rng;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

pub const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 77));
const SALT: u64 = 0x51_ee9e;
const NAME: &str = "held in sleep";
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest time for which the network is not back after the machine has woken.
const OFFLINE_MS_MAX: u64 = 2_000;
/// The holder looks at its clocks within a second, and asks the cluster if it can't trust them.
const TOLD_WITHIN: Duration = Duration::from_secs(8);

/// Takes place in some runs, on a cluster that is well.
pub async fn run(shared: Arc<Shared>, seed: u64) -> Option<()> {
    let mut desk = Client::new(DESK, seed ^ SALT, &shared);
    desk.rng.gen_bool(0.6).then_some(())?;
    let lease_ms = *[3_000, 10_000, 60_000].choose(&mut desk.rng)?;
    let machine = Handle::current().create_node().name("sleeper").ip(ADDRESS).build();
    let lock = machine.spawn(take(desk.shipped(CLIENT_TIMEOUT), lease_ms)).await.ok()??;
    sleep(Duration::from_millis(desk.rng.gen_range(0..4_000))).await;

    Handle::current().pause(machine.id());
    NetSim::current().clog_node(machine.id());
    let successor = timeout(LIVENESS_BOUND, succeed(&mut desk, lease_ms)).await.ok().flatten();
    let ms = lease_ms + *[500, 60_000, 3_600_000].choose(&mut desk.rng)?;
    // The kernel of a virtual machine may not know that it slept. A wall clock may not be right yet.
    let (up_ms, wall_ms) = *[(ms, ms), (0, ms), (ms, 0)].choose(&mut desk.rng)?;
    let slept = Slept { up_ms, wall_ms };
    clocks::set(machine.id(), slept);
    Handle::current().resume(machine.id());

    if let Some(successor) = &successor {
        shared.stage.event(0, "clock", &[up_ms, wall_ms], || format!("a lock's holder wakes: {slept:?}"));
        let waking = machine.spawn(wake(shared.stage.clone(), lock, successor.token(), slept));
        sleep(Duration::from_millis(desk.rng.gen_range(0..OFFLINE_MS_MAX))).await;
        NetSim::current().unclog_node(machine.id());
        let _ = waking.await;
    }
    Handle::current().kill(machine.id());
    successor?.release().await.ok()
}

async fn take(client: client::Client, lease_ms: u64) -> Option<Lock> {
    let mut options = LockOptions::default();
    (options.lease, options.wait) = (Duration::from_millis(lease_ms), Some(LIVENESS_BOUND));
    client.keys().lock(NAME, &options).await.ok()
}

/// Ends the holder's lease, as the time would have, and takes the lock.
async fn succeed(desk: &mut Client, lease_ms: u64) -> Option<Lock> {
    let client = desk.shipped(CLIENT_TIMEOUT);
    while let Some(holder) = client.keys().leader(NAME).await.ok()? {
        let revoke = LeaseRevokeRequest { id: holder.lease };
        let _ = timeout(Duration::from_secs(1), stubs::leases(desk.node()).lease_revoke(revoke)).await;
    }
    take(client, lease_ms).await
}

/// The holder asks whether it has its lock, until it is told unasked that it has not.
async fn wake(stage: Stage, lock: Lock, successor: u64, slept: Slept) {
    let is_sure = async {
        while lock.is_lost() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let what = tokio::select! {
        biased;
        () = is_sure => "takes it for held".to_owned(),
        () = lock.lost() => return stage.hit("lock.lost-in-sleep"),
        () = sleep(TOLD_WITHIN) => format!("is not told within {TOLD_WITHIN:?}"),
    };
    let token = lock.token();
    let what = format!("a lock has token {successor}; its holder with token {token} wakes, and {what}: {slept:?}");
    stage.broke(rule::SLEEPER_KNOWS, what, &[]);
}

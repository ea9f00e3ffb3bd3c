//! Elections and locks that block on the server. One client acts as both candidates, each through a different node.

use super::super::fields::{called, sent};
use super::super::{stubs, Client};
use super::call;
use super::own_keys::FOR_EVER_SECONDS;
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{lease_client::LeaseClient, LeaseGrantRequest, LeaseKeepAliveRequest};
use balsa::common::wire::etcd::v3electionpb::{
    election_client::ElectionClient, CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use balsa::common::wire::etcd::v3lockpb::{lock_client::LockClient, LockRequest, UnlockRequest};
use bytes::Bytes;
use futures::stream;
use madsim::task::{spawn, JoinHandle};
use madsim::time::timeout;
use std::time::Duration;

/// The second candidate waits for so long.
const PATIENCE: Duration = Duration::from_secs(6);

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.rest().await;
        let name = Bytes::from(format!("own/queue-{}", client.shared.moment()));
        let (Some(first), Some(second)) = (grant(&mut client).await, grant(&mut client).await) else { continue };
        elect(&mut client, name.clone(), [first, second]).await;
        lock(&mut client, [&name[..], b"-lock"].concat().into(), [first, second]).await;
        super::look_at_cluster(&mut client).await;
    }
}

async fn grant(client: &mut Client) -> Option<i64> {
    let id =
        call!(change client, LeaseClient.lease_grant(LeaseGrantRequest { ttl: FOR_EVER_SECONDS, id: 0 }))?.ok()?.id;
    called("lease_keep_alive");
    let (mut stub, requests) = (stubs::leases(client.near), stream::iter([sent(LeaseKeepAliveRequest { id })]));
    let renewing = async { stub.lease_keep_alive(requests).await?.into_inner().message().await };
    let renewed = timeout(client.wait_max(), renewing).await.ok()?.ok()??;
    client.expect(rule::LEASE_KEPT, renewed.ttl == FOR_EVER_SECONDS, || format!("renews a new lease: {renewed:?}"));
    Some(id)
}

async fn elect(client: &mut Client, name: Bytes, leases: [i64; 2]) -> Option<()> {
    let campaign = |at: usize, value| CampaignRequest { name: name.clone(), lease: leases[at], value };
    let first = call!(change client, ElectionClient.campaign(campaign(0, "first".into())))?.ok()?.leader;
    let mut observed = call!(read client, ElectionClient.observe(LeaderRequest { name: name.clone() }))?.ok()?;
    let (mut stub, request) = (ElectionClient::new(stubs::channel(client.node())), campaign(1, "second".into()));
    let second = spawn(async move { matches!(timeout(PATIENCE, stub.campaign(request)).await, Ok(Ok(_))) });
    expect_proclaimed(client, &first, true).await?;
    expect_leader(client, &name, "again").await?;
    let second = still_waits(client, second, &name).await?;
    call!(change client, ElectionClient.resign(ResignRequest { leader: first.clone() }))?.ok()?;
    second.await.ok().filter(|is_elected| *is_elected)?;
    expect_proclaimed(client, &first, false).await?;
    expect_leader(client, &name, "second").await?;
    // An observer that is behind a compaction skips what is gone.
    let mut due = ["first", "again", "second"].into_iter();
    while let Ok(Ok(Some(told))) = timeout(client.wait_max(), observed.message()).await {
        let value = told.kv.map(|key| key.value).unwrap_or_default();
        let mut next = due.by_ref().take(if client.shared.compacted() > 0 { 3 } else { 1 });
        client.expect(rule::AS_MODELLED, next.any(|due| value == due), || format!("observes {value:?} in {name:?}"));
    }
    Some(())
}

async fn expect_proclaimed(client: &mut Client, leader: &Option<LeaderKey>, due: bool) -> Option<()> {
    let request = ProclaimRequest { leader: leader.clone(), value: "again".into() };
    let answer = call!(change client, ElectionClient.proclaim(request))?;
    client.expect(rule::AS_MODELLED, answer.is_ok() == due, || format!("proclaims as {leader:?}: {answer:?}"));
    Some(())
}

async fn expect_leader(client: &mut Client, name: &Bytes, due: &str) -> Option<()> {
    let answer = call!(read client, ElectionClient.leader(LeaderRequest { name: name.clone() }))?;
    let value = answer.map(|leader| leader.kv.map(|key| key.value).unwrap_or_default());
    let is_due = value.as_ref().is_ok_and(|value| value == due);
    client.expect(rule::AS_MODELLED, is_due, || format!("the leader of {name:?} says {value:?}, not {due:?}"));
    Some(())
}

async fn lock(client: &mut Client, name: Bytes, leases: [i64; 2]) -> Option<()> {
    let request = |at: usize| LockRequest { name: name.clone(), lease: leases[at] };
    let key = call!(change client, LockClient.lock(request(0)))?.ok()?.key;
    let (mut stub, request) = (LockClient::new(stubs::channel(client.node())), request(1));
    let second = spawn(async move { matches!(timeout(PATIENCE, stub.lock(request)).await, Ok(Ok(_))) });
    let second = still_waits(client, second, &name).await?;
    call!(change client, LockClient.unlock(UnlockRequest { key }))?.ok()?;
    second.await.ok().map(drop)
}

/// Gives the second candidate time to get what the first one has. `None` if it has failed.
async fn still_waits(client: &mut Client, second: JoinHandle<bool>, name: &Bytes) -> Option<JoinHandle<bool>> {
    client.think().await;
    if !second.is_finished() {
        return Some(second);
    }
    let is_given = second.await.ok()?;
    client.expect(rule::LOCK_EXCLUSIVE, !is_given, || format!("holds {name:?} under two leases"));
    None
}

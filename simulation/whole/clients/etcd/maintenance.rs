//! The etcd requests that administration tools send.

use super::super::Client;
use super::call;
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{
    cluster_client::ClusterClient, maintenance_client::MaintenanceClient, *,
};
use madsim::time::timeout;

pub async fn look_at_cluster(client: &mut Client) -> Option<()> {
    let members =
        call!(read client, ClusterClient.member_list(MemberListRequest { linearizable: true }))?.ok()?.members;
    let status = call!(read client, MaintenanceClient.status(StatusRequest {}))?.ok()?;
    let request = AlarmRequest { action: 2, member_id: members[0].id, alarm: AlarmType::Nospace.into() };
    let alarms = call!(read client, MaintenanceClient.alarm(request))?.ok()?.alarms;
    client.expect(rule::AS_MODELLED, alarms.is_empty(), || format!("is told of {alarms:?}"));
    call!(read client, MaintenanceClient.defragment(DefragmentRequest {}))?.ok()?;
    call!(read client, MaintenanceClient.hash(HashRequest {}))?.ok()?;
    change_members(client, members[0].id).await?;
    take_snapshot(client).await?;
    compare_hashes(client, status.header?.revision).await
}

/// Nodes are changed with `balsa node`.
async fn change_members(client: &mut Client, id: u64) -> Option<()> {
    let urls = vec!["http://new:2380".to_owned()];
    let add = MemberAddRequest { peer_ur_ls: urls.clone(), is_learner: true };
    let downgrade = DowngradeRequest { action: 1, version: "3.6".into() };
    let taken = [
        call!(read client, ClusterClient.member_add(add))?.is_ok(),
        call!(read client, ClusterClient.member_update(MemberUpdateRequest { id, peer_ur_ls: urls }))?.is_ok(),
        call!(read client, ClusterClient.member_promote(MemberPromoteRequest { id }))?.is_ok(),
        call!(read client, ClusterClient.member_remove(MemberRemoveRequest { id }))?.is_ok(),
        call!(read client, MaintenanceClient.downgrade(downgrade))?.is_ok(),
    ];
    client.expect(rule::AS_MODELLED, !taken.contains(&true), || format!("changes members: {taken:?}"));
    Some(())
}

async fn take_snapshot(client: &mut Client) -> Option<()> {
    let mut pieces = call!(read client, MaintenanceClient.snapshot(SnapshotRequest {}))?.ok()?;
    let mut bytes = 0;
    while let Some(piece) = timeout(client.wait_max(), pieces.message()).await.ok()?.ok()? {
        bytes += piece.blob.len();
    }
    // Whole pages and a checksum: etcd's tools tell by this length that there is one.
    client.expect(rule::AS_MODELLED, bytes % 512 == 32, || format!("is given a snapshot of {bytes} bytes"));
    Some(())
}

/// As etcd's own check for corruption does.
async fn compare_hashes(client: &mut Client, revision: i64) -> Option<()> {
    let one = call!(read client, MaintenanceClient.hash_kv(HashKvRequest { revision }))?.ok()?;
    client.near = client.node();
    let other = call!(read client, MaintenanceClient.hash_kv(HashKvRequest { revision }))?.ok()?;
    // Revision 0 asks for the newest, which may have moved on.
    let is_same = one.hash == other.hash
        || (one.compact_revision, one.hash_revision) != (other.compact_revision, other.hash_revision);
    client.expect(rule::STATE_DIFFERS, is_same, || format!("is told {one:?} and {other:?}"));
    Some(())
}

/// For a client that may administer the cluster.
pub async fn move_leader(client: &mut Client) -> Option<()> {
    let leader = call!(read client, MaintenanceClient.status(StatusRequest {}))?.ok()?.leader;
    client.near = u32::try_from(leader).ok().filter(|node| *node > 0)?;
    let target_id = client.node().into();
    call!(change client, MaintenanceClient.move_leader(MoveLeaderRequest { target_id }))?.ok().map(drop)
}

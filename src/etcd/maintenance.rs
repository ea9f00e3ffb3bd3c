//! etcd's Maintenance service, and its monitoring endpoints.

use super::errors::{to_status, BAD_TRANSFEREE, NOT_LEADER, NO_LEADER};
use super::{header, header_of, EtcdService, VERSION};
use balsa_access::Operation;
use balsa_common::ids::NodeId;
use balsa_common::wire::etcd::etcdserverpb::{
    maintenance_client::MaintenanceClient, maintenance_server::Maintenance, AlarmMember, AlarmRequest, AlarmResponse,
    AlarmType, DefragmentRequest, DefragmentResponse, DowngradeInfo, DowngradeRequest, DowngradeResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, ResponseHeader,
    SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use balsa_server::hop::{is_passed_on, Hop};
use balsa_server::rpc::Reply;
use balsa_server::service::{KeysAt, LocalKeys};
use balsa_state::keys::Keys;
use futures::stream::BoxStream;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// There is no room for the smallest key when so few bytes are left.
const FULL_BYTES_LEFT: u64 = 1 << 10;
/// Hashing so many bytes takes about as long as visiting a key.
const HASHED_BYTES_PER_VISIT: u64 = 256;
/// The size that is told where there are no keys: `etcdctl` divides by it.
const EMPTY_BYTES: i64 = 1;

impl Maintenance for EtcdService {
    /// An alarm is there as long as what it tells of; nobody has to disarm it.
    async fn alarm(&self, _: Request<AlarmRequest>) -> Reply<AlarmResponse> {
        let keys = self.keys().await?;
        let known = keys.recent_or_stored().await;
        let alarms = alarms(&keys, &known);
        Ok(Response::new(AlarmResponse { header: header(&keys, None, known.revision()), alarms }))
    }

    /// Each node speaks for itself. One without the keys is a learner, as far as they go that have them.
    async fn status(&self, request: Request<StatusRequest>) -> Reply<StatusResponse> {
        let status = match self.service.keys().locate_keys(is_passed_on(&request)).await.map_err(to_status)? {
            KeysAt::Here(keys) => status_of(&keys).await,
            KeysAt::There(hop) => self.status_as_learner(&hop).await,
        };
        Ok(Response::new(status))
    }

    /// There is nothing to be defragmented.
    async fn defragment(&self, _: Request<DefragmentRequest>) -> Reply<DefragmentResponse> {
        self.service.access().permit_all_keys(Operation::Write).map_err(to_status)?;
        self.keys().await?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, _: Request<HashRequest>) -> Reply<HashResponse> {
        self.service.access().permit_all_keys(Operation::Read).map_err(to_status)?;
        let keys = self.keys().await?;
        let newest = keys.newest().await.map_err(to_status)?;
        let hash = checksum(&keys, newest.clone(), 0).await?;
        Ok(Response::new(HashResponse { header: header(&keys, None, newest.revision()), hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Reply<HashKvResponse> {
        self.service.access().permit_all_keys(Operation::Read).map_err(to_status)?;
        let revision = request.into_inner().revision;
        let keys = self.keys().await?;
        let newest = keys.newest().await.map_err(to_status)?;
        let hash = checksum(&keys, newest.clone(), revision).await?;
        Ok(Response::new(HashKvResponse {
            header: header(&keys, None, newest.revision()),
            hash,
            compact_revision: newest.compacted(),
            hash_revision: if revision > 0 { revision } else { newest.revision() },
        }))
    }

    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    async fn snapshot(&self, _: Request<SnapshotRequest>) -> Reply<Self::SnapshotStream> {
        self.service.access().permit_all_keys(Operation::Read).map_err(to_status)?;
        let keys = self.keys().await?;
        let newest = keys.newest().await.map_err(to_status)?;
        Ok(Response::new(super::backup::stream(&keys, newest).await?))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Reply<MoveLeaderResponse> {
        self.service.access().permit_administration(Operation::Alter).map_err(to_status)?;
        let keys = self.keys().await?;
        if keys.leader() != Some(self.service.node()) {
            return Err(NOT_LEADER.into());
        }
        let to = u32::try_from(request.into_inner().target_id).map_err(|_| Status::from(BAD_TRANSFEREE))?;
        keys.hand_over(NodeId(to)).await.map_err(|_| Status::from(BAD_TRANSFEREE))?;
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    async fn downgrade(&self, _: Request<DowngradeRequest>) -> Reply<DowngradeResponse> {
        Err(Status::unimplemented(
            "Balsa does not support downgrades through the etcd API; restart the node with the earlier version, see \
             `balsa manual upgrade`",
        ))
    }
}

impl EtcdService {
    async fn status_as_learner(&self, hop: &Hop) -> StatusResponse {
        let call = |channel, asked| async move { MaintenanceClient::new(channel).status(asked).await };
        let theirs = hop.call(StatusRequest::default(), call).await.ok().and_then(Result::ok);
        let theirs = theirs.map(Response::into_inner).unwrap_or_else(|| StatusResponse {
            version: VERSION.to_owned(),
            db_size: EMPTY_BYTES,
            errors: vec![Status::from(NO_LEADER).message().to_owned()],
            ..StatusResponse::default()
        });
        let ResponseHeader { revision, raft_term, .. } = theirs.header.unwrap_or_default();
        StatusResponse { header: header_of(&self.service, revision, raft_term), is_learner: true, ..theirs }
    }
}

async fn checksum(keys: &LocalKeys, known: Arc<Keys>, revision: i64) -> Result<u32, Status> {
    let visits = (known.used_bytes() / HASHED_BYTES_PER_VISIT) as usize;
    Ok(keys.scan(visits, move || known.checksum(revision)).await.map_err(to_status)?.response)
}

async fn status_of(keys: &LocalKeys) -> StatusResponse {
    // A member of etcd serves only once it has caught up, so its clients never see the revision fall after a restart.
    keys.recent_or_stored().await;
    let has_leader = keys.has_leader().await;
    let (known, leader, applied) = (keys.local(), keys.leader(), keys.reported_index().0);
    let mut errors: Vec<String> = Vec::new();
    errors.extend((!has_leader).then(|| Status::from(NO_LEADER).message().to_owned()));
    let told = |alarm: &AlarmMember| format!("memberID:{} alarm:NOSPACE ", alarm.member_id);
    errors.extend(alarms(keys, &known).iter().map(told));
    let bytes = (known.used_bytes() as i64).max(EMPTY_BYTES);
    StatusResponse {
        header: header(keys, None, known.revision()),
        version: VERSION.to_owned(),
        db_size: bytes,
        leader: leader.map_or(0, |leader| leader.0.into()),
        raft_index: applied,
        raft_term: keys.reported_term().0,
        raft_applied_index: applied,
        errors,
        db_size_in_use: bytes,
        is_learner: false,
        storage_version: VERSION.to_owned(),
        db_size_quota: known.limit_bytes() as i64,
        downgrade_info: Some(DowngradeInfo::default()),
    }
}

fn alarms(keys: &LocalKeys, known: &Keys) -> Vec<AlarmMember> {
    let is_full = known.live_bytes() + FULL_BYTES_LEFT > known.limit_bytes();
    let member_id = keys.service().node().0.into();
    is_full.then_some(AlarmMember { member_id, alarm: AlarmType::Nospace as i32 }).into_iter().collect()
}

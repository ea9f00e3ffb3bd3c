//! etcd's Lease service.

use super::errors::{is_lease_not_found, to_status, LEASE_TOO_LONG, STOPPED};
use super::{header, respond, EtcdService};
use balsa_access::Operation;
use balsa_common::limits::KEYS_INLINE_VISITS_MAX;
use balsa_common::wire::etcd::etcdserverpb::{
    lease_server::Lease, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use balsa_server::rpc::Reply;
use balsa_server::service::ServiceError;
use balsa_state::keys::Lease as Held;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, Streaming};

/// A shorter lease is made so long: its holder must have time to renew it through a change of leader.
const SECONDS_MIN: i64 = 2;
const SECONDS_MAX: i64 = 9_000_000_000;

/// Of one client: many have all their leases on one stream.
const RENEWALS_AT_A_TIME: usize = 256;

impl Lease for EtcdService {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Reply<LeaseGrantResponse> {
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > SECONDS_MAX {
            return Err(LEASE_TOO_LONG.into());
        }
        let keys = self.keys().await?;
        let (ttl, id) = (ttl.max(SECONDS_MIN), if id == 0 { self.service.keys().new_lease_id() } else { id });
        let revision = keys.grant(id, ttl).await.map_err(to_status)?;
        let header = header(&keys, None, revision);
        Ok(Response::new(LeaseGrantResponse { header, id, ttl, error: String::new() }))
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> Reply<LeaseRevokeResponse> {
        let keys = self.keys().await?;
        let revision = keys.revoke(request.into_inner().id).await.map_err(to_status)?;
        Ok(Response::new(LeaseRevokeResponse { header: header(&keys, None, revision) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Reply<Self::LeaseKeepAliveStream> {
        let (service, requests) = (self.clone(), request.into_inner());
        let ids = stream::try_unfold((self.clone(), requests), |(service, mut requests)| async move {
            let request = tokio::select! {
                biased;
                request = requests.message() => request?,
                () = service.service.stopped() => return Err(Status::from(STOPPED)),
            };
            Ok(request.map(|LeaseKeepAliveRequest { id }| (id, (service, requests))))
        });
        let renewals = ids.map_ok(move |id| {
            let service = service.clone();
            async move { service.renew(id).await }
        });
        Ok(Response::new(renewals.try_buffered(RENEWALS_AT_A_TIME).boxed()))
    }

    async fn lease_time_to_live(&self, request: Request<LeaseTimeToLiveRequest>) -> Reply<LeaseTimeToLiveResponse> {
        let LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let keys = self.keys().await?;
        let left_ms = match keys.left_of(id).await {
            Ok(left_ms) => left_ms,
            Err(error) if is_lease_not_found(&error) => {
                let header = header(&keys, None, keys.recent_or_stored().await.revision());
                return Ok(Response::new(LeaseTimeToLiveResponse {
                    header,
                    id,
                    ttl: -1,
                    ..LeaseTimeToLiveResponse::default()
                }));
            }
            Err(error) => return Err(to_status(error)),
        };
        let known = keys.newest().await.map_err(to_status)?;
        let response = LeaseTimeToLiveResponse {
            header: header(&keys, None, known.revision()),
            id,
            // Whole seconds, and never all of them: some of its time is always over.
            ttl: (left_ms.saturating_sub(1) / 1_000) as i64,
            granted_ttl: known.lease(id).map_or(0, |lease| lease.seconds),
            keys: Vec::new(),
        };
        if !with_keys {
            return Ok(Response::new(response));
        }
        let (visits, _) = known.keys_of(id).size_hint();
        let service = self.service.clone();
        let list = move || {
            service.access().permit_lease(Operation::Read, &known, id)?;
            let leased = known.keys_of(id).collect();
            Ok::<_, ServiceError>(LeaseTimeToLiveResponse { keys: leased, ..response })
        };
        Ok(respond(keys.scan(visits, list).await.map_err(to_status)?))
    }

    async fn lease_leases(&self, _: Request<LeaseLeasesRequest>) -> Reply<LeaseLeasesResponse> {
        let keys = self.keys().await?;
        let known = keys.newest().await.map_err(to_status)?;
        let (service, header) = (self.service.clone(), header(&keys, None, known.revision()));
        let visits = known.leases().take(KEYS_INLINE_VISITS_MAX + 1).count();
        let list = move || {
            let mut leases: Vec<(i64, &Held)> = known.leases().collect();
            leases.iter().try_for_each(|(id, _)| service.access().permit_lease(Operation::Read, &known, *id))?;
            leases.sort_by_key(|(_, lease)| (lease.renewed.0 + lease.seconds as u64 * 1_000, lease.renewal));
            let leases = leases.into_iter().map(|(id, _)| LeaseStatus { id }).collect();
            Ok::<_, ServiceError>(LeaseLeasesResponse { header, leases })
        };
        Ok(respond(keys.scan(visits, list).await.map_err(to_status)?))
    }
}

impl EtcdService {
    async fn renew(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let keys = self.keys().await?;
        // Use the revision from before the renewal, so that the client knows that the lease existed at that revision.
        let header = header(&keys, None, keys.recent_or_stored().await.revision());
        match keys.renew(id).await {
            Ok(ttl) => Ok(LeaseKeepAliveResponse { header, id, ttl }),
            Err(error) if is_lease_not_found(&error) => Ok(LeaseKeepAliveResponse { header, id, ttl: 0 }),
            Err(error) => Err(to_status(error)),
        }
    }
}

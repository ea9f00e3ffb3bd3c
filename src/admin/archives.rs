//! The service behind `balsa archive` and `balsa verify --archive`.

use super::AdminService;
use balsa_access::Operation;
use balsa_common::ids::{LogIndex, NodeId};
use balsa_common::wire::internal::{self as wire, archives_client::ArchivesClient, change_archive_request::Change};
use balsa_server::hop::is_passed_on;
use balsa_server::rpc::Reply;
use balsa_server::service::archives::{Releasable, Tiers, VerifiedObject, VisibleArchive};
use balsa_server::service::{Cause, ServiceError};
use balsa_state::catalog::ChangeArchive;
use bytes::BytesMut;
use tonic::{Request, Response};

impl wire::archives_server::Archives for AdminService {
    async fn get_archive(&self, request: Request<wire::GetArchiveRequest>) -> Reply<wire::ArchiveState> {
        let visible = self.service.archives().visible(request.into_inner().stale).await?;
        Ok(Response::new(visible.map(archive_to_wire).unwrap_or_default()))
    }

    async fn change_archive(&self, request: Request<wire::ChangeArchiveRequest>) -> Reply<wire::ArchiveState> {
        let archives = self.service.archives();
        match request.into_inner().change {
            Some(Change::Enable(location)) => {
                let location = location.trim_end_matches('/');
                archives.enable(location, |node, probe| self.check_archive_at(node, location, probe)).await?;
            }
            Some(Change::Disable(true)) => {
                archives.change("disable the archive".into(), ChangeArchive::Disable).await?
            }
            Some(Change::Release(true)) => {
                archives
                    .change("release archived objects from before a recovery".into(), ChangeArchive::Release)
                    .await?;
            }
            Some(Change::ReleaseTopic(name)) => {
                let topic = self.service.target_in_cluster(Operation::Alter, &name, 0).await?.topic_id();
                archives
                    .change(format!("release the archived objects of {name}"), ChangeArchive::ReleaseTopic(topic))
                    .await?;
            }
            Some(Change::DeletionDelayMs(ms)) => {
                archives
                    .change(format!("delay the archive's deletions by {ms} ms"), ChangeArchive::SetDelay { ms })
                    .await?;
            }
            _ => return Err(ServiceError::from(Cause::Invalid("the request has no change".into())).into()),
        }
        Ok(Response::new(archives.visible(true).await?.map(archive_to_wire).unwrap_or_default()))
    }

    async fn check_archive(&self, request: Request<wire::CheckArchiveRequest>) -> Reply<wire::CheckArchiveResponse> {
        let wire::CheckArchiveRequest { location, probe } = request.into_inner();
        let problem = self.service.archives().check(&location, probe).await?.unwrap_or_default();
        Ok(Response::new(wire::CheckArchiveResponse { problem }))
    }

    async fn describe_tiers(&self, request: Request<wire::DescribeTiersRequest>) -> Reply<wire::Tiers> {
        let (is_forwarded, asked) = (is_passed_on(&request), request.into_inner());
        let target = self.service.target_for(Operation::Describe, &asked.topic, asked.partition).await?;
        if let Some(leader) = self.service.leads_elsewhere(&asked.topic, asked.partition).filter(|_| !is_forwarded) {
            let call = |channel, asked| async move { ArchivesClient::new(channel).describe_tiers(asked).await };
            return self.service.hop(leader).call(asked, call).await?;
        }
        Ok(Response::new(tiers_to_wire(self.service.archives().tiers(&target).await?)))
    }

    async fn release_objects(&self, request: Request<wire::ReleaseObjectsRequest>) -> Reply<wire::ReleasedObjects> {
        let (is_forwarded, asked) = (is_passed_on(&request), request.into_inner());
        let target = self.service.target_in_cluster(Operation::Alter, &asked.topic, asked.partition).await?;
        if let Some(leader) = self.service.leads_elsewhere(&asked.topic, asked.partition).filter(|_| !is_forwarded) {
            let call = |channel, asked| async move { ArchivesClient::new(channel).release_objects(asked).await };
            return self.service.hop(leader).call(asked, call).await?;
        }
        let Releasable { objects, bytes, trimmed_objects, is_forked } =
            self.service.archives().release(&target, asked.confirmed).await?;
        Ok(Response::new(wire::ReleasedObjects { objects, bytes, trimmed_objects, is_forked }))
    }

    async fn verify_object(&self, request: Request<wire::VerifyObjectRequest>) -> Reply<wire::VerifiedObject> {
        let (is_forwarded, asked) = (is_passed_on(&request), request.into_inner());
        let target = self.service.target_in_cluster(Operation::Describe, &asked.topic, asked.partition).await?;
        if let Some(leader) = self.service.leads_elsewhere(&asked.topic, asked.partition).filter(|_| !is_forwarded) {
            let call = |channel, asked| async move { ArchivesClient::new(channel).verify_object(asked).await };
            return self.service.hop(leader).call(asked, call).await?;
        }
        let verified = self.service.archives().verify_after(&target, LogIndex(asked.after)).await?;
        Ok(Response::new(verified.map(object_to_wire).unwrap_or_default()))
    }
}

impl AdminService {
    async fn check_archive_at(&self, node: NodeId, location: &str, probe: u64) -> Result<(), String> {
        let request = wire::CheckArchiveRequest { location: location.to_owned(), probe };
        let call = |channel, asked| async move { ArchivesClient::new(channel).check_archive(asked).await };
        match self.service.hop(node).call(request, call).await.map(|reply| reply.map(|it| it.into_inner().problem)) {
            Ok(Ok(problem)) if problem.is_empty() => Ok(()),
            Ok(Ok(problem)) => Err(problem),
            Ok(Err(status)) => Err(format!("did not check the bucket: {}", status.message())),
            Err(_) => Err("is unreachable, and every node must check the bucket".into()),
        }
    }
}

fn archive_to_wire(VisibleArchive { location, delay_ms, topics }: VisibleArchive) -> wire::ArchiveState {
    let topics = topics.into_iter().map(|(topic, tiering)| wire::archive_state::Topic {
        name: topic.name.to_string(),
        partitions: topic.groups.len() as u32,
        is_paused: !tiering.is_active,
        local_ms: tiering.local_ms,
        local_bytes: tiering.local_bytes,
    });
    wire::ArchiveState {
        is_enabled: true,
        deletion_delay_ms: Some(delay_ms),
        location: location.unwrap_or_default().to_string(),
        topics: topics.collect(),
    }
}

fn tiers_to_wire(Tiers { start, local_start, tail, local_bytes, list, report }: Tiers) -> wire::Tiers {
    wire::Tiers {
        start: start.0,
        local_start: local_start.0,
        archived_end: list.as_ref().map_or(start, |list| list.end().offset.max(start)).0,
        end: tail.0,
        local_bytes,
        archived_bytes: list.as_ref().map_or(0, |list| list.bytes()),
        objects: list.map_or(0, |list| list.objects()),
        pending_bytes: report.pending_bytes,
        problem: report.problem().unwrap_or_default(),
    }
}

fn object_to_wire(VerifiedObject { key, row, damage }: VerifiedObject) -> wire::VerifiedObject {
    let mut encoded = BytesMut::new();
    row.encode(&mut encoded);
    wire::VerifiedObject { key, row: encoded.freeze(), damage: damage.unwrap_or_default() }
}

//! The service that `balsa mirror` writes through.

use super::AdminService;
use balsa_common::ids::{Offset, TopicId};
use balsa_common::wire::internal::{self as wire, copy_request::Change, mirrors_client::MirrorsClient};
use balsa_grpc::coordinator;
use balsa_server::hop::{is_passed_on, LISTING_BYTES_MAX};
use balsa_server::rpc::Reply;
use balsa_server::service::mirrors::{CopiedBatch, CopiedPartition, WantedTopic};
use balsa_server::service::{Cause, ServiceError, Target};
use balsa_state::catalog::{MirrorNotes, NoteKey};
use balsa_state::catalog::{MirrorStage, Topic};
use balsa_state::consumers::OffsetCommit;
use balsa_state::partition::{LastBatch, MirrorReport, MirrorSource};
use tonic::{Request, Response};

impl wire::mirrors_server::Mirrors for AdminService {
    async fn list_targets(&self, _: Request<wire::ListTargetsRequest>) -> Reply<wire::ListTargetsResponse> {
        let topics = self.service.mirrors().topics().await?;
        let history = self.service.mirrors().history();
        let topics =
            topics.iter().map(|(topic, stage)| wire::TargetTopic { history, ..topic_to_wire(topic, *stage) }).collect();
        Ok(Response::new(wire::ListTargetsResponse { topics }))
    }

    async fn set_target(&self, request: Request<wire::SetTargetRequest>) -> Reply<wire::TargetTopic> {
        let wire::SetTargetRequest { topic, settings, is_renumbered } = request.into_inner();
        let wire::TargetTopic { name, id, partitions, stage, replication, .. } = topic.unwrap_or_default();
        let stage = MirrorStage::ALL.into_iter().find(|known| *known as i32 == stage).unwrap_or(MirrorStage::Copying);
        let wanted = WantedTopic {
            name,
            id: (!id.is_empty()).then(|| topic_id(&id)).transpose()?,
            partitions,
            replication: (replication > 0).then_some(replication),
            stage,
            is_renumbered,
            settings: settings.into_iter().map(|setting| (setting.name, setting.value)).collect(),
        };
        Ok(Response::new(topic_to_wire(&*self.service.mirrors().set_topic(wanted).await?, Some(stage))))
    }

    async fn copy(&self, request: Request<wire::CopyRequest>) -> Reply<wire::CopyState> {
        let (is_forwarded, asked) = (is_passed_on(&request), request.into_inner());
        if !matches!(asked.change, None | Some(Change::ReadGuards(_) | Change::ReadPage(_) | Change::SetMoved(_))) {
            self.service.mirrors().permit(&asked.topic)?;
        }
        let target = self.service.mirrors().target(&asked.topic, topic_id(&asked.topic_id)?, asked.partition).await?;
        if let Some(leader) = self.service.leads_elsewhere(&asked.topic, asked.partition).filter(|_| !is_forwarded) {
            let call = |channel, asked| async move { MirrorsClient::new(channel).copy(asked).await };
            return self.service.hop(leader).call(asked, call).await?;
        }
        Ok(Response::new(self.change_copy(&target, asked.change).await?))
    }

    async fn copy_offsets(&self, request: Request<wire::CopyOffsetsRequest>) -> Reply<wire::CopyOffsetsResponse> {
        let (asked, mut offsets) = (request.into_inner(), Vec::new());
        for one in asked.offsets {
            let (topic, offset, text) = (topic_id(&one.topic_id)?, Offset(one.offset), one.metadata.into());
            offsets.push(OffsetCommit { topic, partition: one.partition, offset, epoch: -1, text });
        }
        let own = match asked.is_share {
            true => self.service.mirrors().copy_queues(&asked.group, asked.is_final, offsets).await?,
            false => self.service.mirrors().copy_offsets(&asked.group, asked.is_final, offsets).await?,
        };
        Ok(Response::new(wire::CopyOffsetsResponse { own }))
    }

    async fn list_copied_offsets(
        &self,
        request: Request<wire::ListCopiedOffsetsRequest>,
    ) -> Reply<wire::CopiedOffsets> {
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move {
                MirrorsClient::new(channel)
                    .max_decoding_message_size(LISTING_BYTES_MAX)
                    .list_copied_offsets(asked)
                    .await
            };
            return hop.for_read().call(request.into_inner(), call).await?;
        }
        let offset = |OffsetCommit { topic, partition, offset, text, .. }| wire::copy_offsets_request::Offset {
            topic_id: topic.0.to_vec().into(),
            partition,
            offset: offset.0,
            metadata: text.to_string(),
        };
        let groups = self.service.consumer_groups().mirrored_offsets().await?.into_iter().map(|group| {
            let [copied, own] = [group.copied, group.own].map(|all| all.into_iter().map(offset).collect());
            wire::copied_offsets::Group { name: group.name, copied, own, is_unused: group.is_unused }
        });
        Ok(Response::new(wire::CopiedOffsets { groups: groups.collect() }))
    }

    async fn list_mirror_notes(&self, request: Request<wire::ListMirrorNotesRequest>) -> Reply<wire::MirrorNotes> {
        let notes = self.service.mirrors().notes(request.get_ref().kind()).await?;
        let notes = notes.0.into_iter().map(|(NoteKey { kind, name, id }, value)| wire::MirrorNote {
            kind: kind.into(),
            name: name.to_string(),
            id: id.to_string(),
            value,
        });
        Ok(Response::new(wire::MirrorNotes { are_supported: true, notes: notes.collect() }))
    }

    async fn set_mirror_notes(&self, request: Request<wire::MirrorNotes>) -> Reply<wire::SetMirrorNotesResponse> {
        let keyed =
            |it: wire::MirrorNote| (NoteKey { kind: it.kind(), name: it.name.into(), id: it.id.into() }, it.value);
        self.service
            .mirrors()
            .set_notes(MirrorNotes(request.into_inner().notes.into_iter().map(keyed).collect()))
            .await?;
        Ok(Response::new(wire::SetMirrorNotesResponse {}))
    }
}

impl AdminService {
    async fn change_copy(&self, target: &Target, change: Option<Change>) -> Result<wire::CopyState, ServiceError> {
        let mirrors = self.service.mirrors();
        let with_guards = |guards| wire::CopyState { guards: Some(guards), ..wire::CopyState::default() };
        let state = match change {
            Some(Change::ReadGuards(_)) => {
                let (guards, inherits_fences) = mirrors.read_guards(target).await?;
                return Ok(wire::CopyState { inherits_fences, ..with_guards(guards.encode()) });
            }
            Some(Change::ReadPage(from)) => {
                let page = mirrors.read_page(target, from).await?;
                let next_page = page.as_ref().map(|(number, _)| number + 1);
                return Ok(wire::CopyState { next_page, ..with_guards(page.unwrap_or_default().1.encode()) });
            }
            Some(Change::StoreGuards(guards)) => {
                return mirrors.store_guards(target, &guards).await.map(|()| with_guards(Default::default()));
            }
            Some(Change::SetMoved(has_moved)) => {
                return mirrors.set_moved(target, has_moved).await.map(|()| with_guards(Default::default()));
            }
            None => mirrors.describe(target).await,
            Some(Change::Promote(_)) => mirrors.promote(target).await,
            Some(Change::Begin(begin)) => {
                let source =
                    MirrorSource { cluster: begin.source_cluster.into(), topic: topic_id(&begin.source_topic)?.0 };
                mirrors.begin(target, source, Offset(begin.source_start)).await
            }
            Some(Change::Stop(stop)) => {
                let (end, problem) = (Offset(stop.expected_end), stop.problem.into());
                let report = MirrorReport { end, problem, has_diverged: stop.has_diverged, ..MirrorReport::default() };
                mirrors.append(target, Vec::new(), Offset::ZERO, report).await
            }
            Some(Change::Append(append)) => {
                let (end, source_end) = (Offset(append.expected_end), Offset(append.source_end));
                let report = MirrorReport { end, source_end, lag_ms: append.lag_ms, ..MirrorReport::default() };
                let batches = append.batches.into_iter().map(
                    |wire::CopiedBatch { batch, end, epoch, timestamp, skips, guards }| CopiedBatch {
                        batch,
                        end: Offset(end),
                        last: LastBatch { epoch, timestamp },
                        skips,
                        guards,
                    },
                );
                mirrors.append(target, batches.collect(), Offset(append.source_start), report).await
            }
        };
        state.map(state_to_wire)
    }
}

fn topic_id(bytes: &[u8]) -> Result<TopicId, ServiceError> {
    bytes.try_into().map(TopicId).map_err(|_| Cause::Invalid("a topic id has 16 bytes".into()).into())
}

fn topic_to_wire(topic: &Topic, stage: Option<MirrorStage>) -> wire::TargetTopic {
    wire::TargetTopic {
        name: topic.name.to_string(),
        id: topic.id.0.to_vec().into(),
        partitions: topic.groups.len() as u32,
        stage: stage.map_or(0, |stage| stage as i32),
        replication: topic.replication,
        history: 0,
    }
}

fn state_to_wire(CopiedPartition { start, tail, mirror, lag_ms }: CopiedPartition) -> wire::CopyState {
    let Some(mirror) = mirror else { return wire::CopyState { start: start.0, end: tail.0, ..Default::default() } };
    wire::CopyState {
        phase: mirror.phase as i32,
        start: start.0,
        end: mirror.end.0,
        source_cluster: mirror.source.cluster.to_string(),
        source_topic: mirror.source.topic.to_vec().into(),
        last_epoch: mirror.last.epoch,
        last_timestamp: mirror.last.timestamp,
        source_end: mirror.source_end.0,
        lag_ms,
        missed_from: mirror.missed.start.0,
        missed_to: mirror.missed.end.0,
        missed_offsets: mirror.missed_offsets,
        problem: mirror.problem.to_string(),
        ..wire::CopyState::default()
    }
}

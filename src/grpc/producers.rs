//! The service for producer sessions.

use super::GrpcService;
use balsa_access::Operation;
use balsa_common::ids::ProducerId;
use balsa_common::wire;
use balsa_server::rpc::Reply;
use balsa_server::service::OpenedSession;
use tonic::{Request, Response};

impl wire::producers_server::Producers for GrpcService {
    async fn open_session(&self, request: Request<wire::OpenSessionRequest>) -> Reply<wire::Session> {
        let wire::OpenSessionRequest { topic, partition, name } = request.into_inner();
        let target = self.service.target_for(Operation::Write, &topic, partition).await?;
        let OpenedSession { session, last_tail, log_time } = self.service.appends().open_session(&target, name).await?;
        Ok(Response::new(wire::Session {
            producer_id: session.producer_id,
            epoch: u32::from(session.epoch),
            next_sequence: session.next_sequence,
            window_batches: session.window_batches,
            expires_after_ms: session.expires_after_ms,
            last_tail: last_tail.0,
            records: session.records,
            log_time_ms: log_time.0,
            input_digest: session.input_digest,
        }))
    }

    async fn close_session(&self, request: Request<wire::CloseSessionRequest>) -> Reply<wire::CloseSessionResponse> {
        let wire::CloseSessionRequest { topic, partition, producer_id, epoch } = request.into_inner();
        let target = self.service.target_for(Operation::Write, &topic, partition).await?;
        self.service.appends().close_session(&target, ProducerId(producer_id), epoch).await?;
        Ok(Response::new(wire::CloseSessionResponse {}))
    }
}

//! The service that lists and changes client quotas.

use super::AdminService;
use balsa_common::quotas::QuotaEntity;
use balsa_common::quotas::QuotaKind::{Consume, Produce};
use balsa_common::wire;
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, ServiceError};
use tonic::{Request, Response};

impl wire::quotas_server::Quotas for AdminService {
    async fn list_quotas(&self, _: Request<wire::ListQuotasRequest>) -> Reply<wire::ListQuotasResponse> {
        let quotas = self.service.quotas().list_quotas().await?.into_iter();
        let quotas = quotas.map(|(entity, rates)| entity.to_wire([rates.get(Produce), rates.get(Consume)])).collect();
        Ok(Response::new(wire::ListQuotasResponse { quotas }))
    }

    async fn set_quota(&self, request: Request<wire::SetQuotaRequest>) -> Reply<wire::SetQuotaResponse> {
        let wire::SetQuotaRequest { quota, remove_produce, remove_consume } = request.into_inner();
        let quota = quota.unwrap_or_default();
        if quota.user.iter().chain(&quota.client_id).any(|part| part.is_default && !part.name.is_empty()) {
            return Err(ServiceError::from(Cause::Invalid("set either name or is_default, not both".into())).into());
        }
        let mut changes = Vec::new();
        for (kind, rate, remove) in [
            (Produce, quota.produce_bytes_per_second, remove_produce),
            (Consume, quota.consume_bytes_per_second, remove_consume),
        ] {
            changes.extend(rate.map(|rate| (kind, Some(rate))));
            changes.extend(remove.then_some((kind, None)));
        }
        self.service.quotas().set_quotas(QuotaEntity::from_wire(&quota), &changes, false).await?;
        Ok(Response::new(wire::SetQuotaResponse {}))
    }
}

//! Lists and changes the quotas of users and client ids.

use super::{Client, ClientError, Repeat};
use balsa_common::wire::{self, quotas_client::QuotasClient};

pub use balsa_common::quotas::{QuotaEntity, QuotaKind, QuotaName};

/// The quotas of one entity. Each node enforces them separately.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClientQuota {
    /// The clients that they apply to.
    pub entity: QuotaEntity,
    /// The limit on appends. With `None`, a less specific quota may apply.
    pub produce_bytes_per_second: Option<u64>,
    /// The same for reads.
    pub consume_bytes_per_second: Option<u64>,
}

impl Client {
    /// The quotas, sorted by user and client id. Seeing those of other users needs `describe-configs` on the cluster.
    ///
    /// # Errors
    /// If the cluster is unavailable.
    pub async fn list_quotas(&self) -> Result<Vec<ClientQuota>, ClientError> {
        let call = |channel, request| async move { QuotasClient::new(channel).list_quotas(request).await };
        let response = self.ask(None, wire::ListQuotasRequest {}, call).await?;
        let quotas = response.quotas.into_iter().map(|quota| ClientQuota {
            entity: QuotaEntity::from_wire(&quota),
            produce_bytes_per_second: quota.produce_bytes_per_second,
            consume_bytes_per_second: quota.consume_bytes_per_second,
        });
        Ok(quotas.collect())
    }

    /// Makes all the changes or none. Rates are in bytes per second, `None` removes a quota, and the last change of a kind
    /// wins.
    ///
    /// # Errors
    /// If a name or rate is invalid, or the user lacks `alter-configs` on the cluster. Otherwise as [`Client::list_quotas`].
    pub async fn set_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(QuotaKind, Option<u64>)],
    ) -> Result<(), ClientError> {
        let rates =
            [QuotaKind::Produce, QuotaKind::Consume].map(|kind| Some(changes.iter().rfind(|it| it.0 == kind)?.1));
        let [remove_produce, remove_consume] = rates.map(|rate| rate == Some(None));
        let quota = Some(entity.to_wire(rates.map(Option::flatten)));
        let request = wire::SetQuotaRequest { quota, remove_produce, remove_consume };
        let call = |channel, request| async move { QuotasClient::new(channel).set_quota(request).await };
        self.call(None, Repeat::Harmless, request, call).await.map(drop)
    }
}

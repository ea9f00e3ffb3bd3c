//! Lists and changes client quotas. They are in the catalog, so any node serves them. `throttle` enforces them.
//!
//! [`Quotas`] owns this node's token buckets, and proposes only to the catalog. It calls these capabilities: `access`.

mod throttle;

pub(super) use throttle::Meter;
pub use throttle::QuotaShare;

use super::{Cause, Service, ServiceError};
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_common::limits::QUOTA_NAME_BYTES_MAX;
use balsa_common::telemetry::listed;
use balsa_state::catalog::{QuotaEntity, QuotaKind, QuotaName, QuotaRates, SetQuotas};

/// Kafka's tools read rates as signed numbers.
const RATE_MAX: u64 = i64::MAX as u64;

/// Lists, changes and enforces client quotas.
#[derive(Clone, Copy)]
pub struct Quotas<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a QuotasState,
}

#[derive(Default)]
pub(super) struct QuotasState {
    /// For producing and for consuming.
    quota_buckets: [parking_lot::Mutex<throttle::Buckets>; 2],
}

impl Service {
    #[inline]
    #[must_use]
    pub fn quotas(&self) -> Quotas<'_> {
        Quotas { service: self, router: self.router(), state: &self.shared.quotas }
    }
}

impl Quotas<'_> {
    /// The quotas, including every acknowledged change.
    ///
    /// Those of other users are left out unless the caller has DescribeConfigs on the cluster. A refusal would stop
    /// `kafka-configs`, which asks for quotas before it describes passwords.
    ///
    /// # Errors
    /// `Unauthenticated`, or if the cluster metadata has no majority.
    pub async fn list_quotas(self) -> Result<Vec<(QuotaEntity, QuotaRates)>, ServiceError> {
        self.service.access().admit(Kind::Cluster)?;
        let mut quotas = self.service.newest_catalog().await?.quotas().to_vec();
        if !self.service.access().may_on_cluster(Operation::DescribeConfigs) {
            let caller = self.service.access().user();
            quotas.retain(|(entity, _)| match &entity.user {
                Some(QuotaName::Named(user)) => Some(user) == caller.as_ref(),
                _ => true,
            });
        }
        Ok(quotas)
    }

    /// Makes all the changes or none. Rates are in bytes per second, and `None` removes a quota. The user need not exist.
    ///
    /// # Errors
    /// `Denied` without AlterConfigs on the cluster; `Invalid` for a bad name or rate; `Rejected`
    /// at the size limit; `Unknown` if it may have happened.
    pub async fn set_quotas(
        self,
        entity: QuotaEntity,
        changes: &[(QuotaKind, Option<u64>)],
        validate_only: bool,
    ) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        let set = validated(entity, changes).map_err(Cause::Invalid)?;
        let catalog = self.service.newest_catalog().await?;
        let what = format!("the quotas of {}", set.entity);
        catalog.quotas_after(&set).map_err(|rejection| Cause::Rejected { what: what.clone(), rejection })?;
        if validate_only || changes.is_empty() {
            return Ok(());
        }
        self.service
            .access()
            .audited(format!("alter {what}: {}", rates_text(&set)), self.service.change_catalog(&what, set.change()))
            .await
    }
}

fn rates_text(set: &SetQuotas) -> String {
    listed(["produce", "consume"].into_iter().zip(set.rates).filter_map(|(kind, rate)| match rate? {
        0 => Some(format!("{kind} = none")),
        rate => Some(format!("{kind} = {rate} B/s")),
    }))
}

fn validated(entity: QuotaEntity, changes: &[(QuotaKind, Option<u64>)]) -> Result<SetQuotas, String> {
    if entity == QuotaEntity::default() {
        return Err("a quota needs a user, a client id or both".into());
    }
    for (what, part) in ["user name", "client id"].into_iter().zip(entity.parts()) {
        if let Some(len) = part.flatten().map(str::len).filter(|len| !(1..=QUOTA_NAME_BYTES_MAX).contains(len)) {
            return Err(format!("the {what} has {len} bytes; 1 to {QUOTA_NAME_BYTES_MAX} are allowed"));
        }
    }
    let mut rates = [None::<u64>; 2];
    for &(kind, rate) in changes {
        if let Some(rate) = rate.filter(|rate| !(1..=RATE_MAX).contains(rate)) {
            return Err(format!("the quota is {rate} bytes per second; 1 to {RATE_MAX} are allowed"));
        }
        if rates[kind as usize].replace(rate.unwrap_or(0)).is_some() {
            return Err("the request changes the same quota twice".into());
        }
    }
    Ok(SetQuotas { entity, rates })
}

//! DescribeClientQuotas and AlterClientQuotas (KIP-546), for the byte rates of users and client ids.

use super::connection::Header;
use super::errors::{self, to_fields, to_refusal, Refusal};
use super::messages::*;
use super::Handlers;
use balsa_server::service::Cause;
use balsa_state::catalog::{self, QuotaKind, QuotaName, QuotaRates};

/// In the order of an entity's parts. A filter may name `ip`, and finds nothing.
const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
const KINDS: [(&str, QuotaKind); 2] =
    [("producer_byte_rate", QuotaKind::Produce), ("consumer_byte_rate", QuotaKind::Consume)];
/// Removing these succeeds, for tools that remove every quota that they do not set.
const UNSUPPORTED_KINDS: [&str; 2] = ["request_percentage", "controller_mutation_rate"];

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

impl Handlers {
    pub(super) async fn describe_quotas(&self, _: &Header, request: DescribeQuotasRequest) -> DescribeQuotasResponse {
        match self.matching_quotas(&request).await {
            Ok(entries) => DescribeQuotasResponse { entries: Some(entries), ..Default::default() },
            Err((error_code, text)) => {
                DescribeQuotasResponse { error_code, error_message: Some(text), entries: None, throttle_time_ms: 0 }
            }
        }
    }

    async fn matching_quotas(&self, request: &DescribeQuotasRequest) -> Result<Vec<Quotas>, Refusal> {
        let filters: [_; 3] = by_type(&request.components, |filter| filter.entity_type.as_str())?;
        for filter in &request.components {
            if !matches!((filter.match_type, &filter.name), (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None))
            {
                return Err(invalid("a filter needs match type 0 with a name, or 1 or 2 without one"));
            }
        }
        let mut quotas = self.service.quotas().list_quotas().await.map_err(to_refusal)?;
        quotas.retain(|(entity, _)| {
            entity.parts().into_iter().chain([None]).zip(filters).all(|(part, filter)| match filter {
                Some(filter) => {
                    part.is_some_and(|name| filter.match_type == MATCH_ANY || name == filter.name.as_deref())
                }
                None => part.is_none() || !request.strict,
            })
        });
        Ok(quotas.iter().map(to_wire).collect())
    }

    pub(super) async fn alter_quotas(&self, _: &Header, request: AlterQuotasRequest) -> AlterQuotasResponse {
        let mut entries = Vec::new();
        for entry in request.entries {
            let (error_code, error_message) = to_fields(self.alter_entity(&entry, request.validate_only).await);
            entries.push(AlteredQuotas { error_code, error_message, entity: entry.entity });
        }
        AlterQuotasResponse { entries, throttle_time_ms: 0 }
    }

    async fn alter_entity(&self, entry: &QuotaAlteration, validate_only: bool) -> Result<(), Refusal> {
        let (entity, changes) = (to_entity(&entry.entity)?, to_changes(&entry.ops)?);
        self.service.quotas().set_quotas(entity, &changes, validate_only).await.map_err(|error| match error.cause {
            // The size limit. Retrying would not help.
            Cause::Rejected { .. } => (errors::POLICY_VIOLATION, error.to_string()),
            _ => to_refusal(error),
        })
    }
}

fn invalid(text: impl Into<String>) -> Refusal {
    (errors::INVALID_REQUEST, text.into())
}

/// The item for each of the first `N` entity types. Other types are refused.
fn by_type<T, const N: usize>(items: &[T], type_of: fn(&T) -> &str) -> Result<[Option<&T>; N], Refusal> {
    let mut found = [None::<&T>; N];
    for item in items {
        let name = type_of(item);
        let Some(at) = ENTITY_TYPES[..N].iter().position(|known| *known == name) else {
            return Err(invalid(format!("quotas by '{name:.64}' are not supported; use user or client-id")));
        };
        if found[at].replace(item).is_some() {
            return Err(invalid(format!("the entity type {name} appears twice")));
        }
    }
    Ok(found)
}

fn to_entity(parts: &[QuotaEntity]) -> Result<catalog::QuotaEntity, Refusal> {
    let [user, client_id]: [_; 2] = by_type(parts, |part| part.entity_type.as_str())?;
    let name =
        |part: &QuotaEntity| part.entity_name.as_deref().map_or(QuotaName::Default, |it| QuotaName::Named(it.into()));
    Ok(catalog::QuotaEntity::new(user.map(name), client_id.map(name)))
}

fn to_changes(ops: &[QuotaOp]) -> Result<Vec<(QuotaKind, Option<u64>)>, Refusal> {
    let mut changes = Vec::new();
    for QuotaOp { key, value, remove } in ops {
        let rate = f64::from_bits(*value as u64);
        let is_valid = (1.0..=i64::MAX as f64).contains(&rate) && rate.fract() == 0.0;
        match KINDS.into_iter().find(|known| known.0 == key.as_str()) {
            Some((_, kind)) if *remove => changes.push((kind, None)),
            // The largest `i64` rounds up as a float, and the first cast takes it back.
            Some((_, kind)) if is_valid => changes.push((kind, Some(rate as i64 as u64))),
            Some(_) => return Err(invalid(format!("{key} is {rate:?}; use a whole number from 1 to {}", i64::MAX))),
            None if *remove && UNSUPPORTED_KINDS.contains(&key.as_str()) => {}
            None => {
                let supported = KINDS.map(|known| known.0).join(" or ");
                return Err(invalid(format!("the quota '{key:.64}' is not supported; use {supported}")));
            }
        }
    }
    Ok(changes)
}

fn to_wire((entity, rates): &(catalog::QuotaEntity, QuotaRates)) -> Quotas {
    let entity = ENTITY_TYPES.into_iter().zip(entity.parts()).filter_map(|(entity_type, part)| {
        Some(QuotaEntity { entity_type: entity_type.into(), entity_name: part?.map(Into::into) })
    });
    let values = KINDS
        .into_iter()
        .filter_map(|(key, kind)| Some(Quota { key: key.into(), value: (rates.get(kind)? as f64).to_bits() as i64 }));
    Quotas { entity: entity.collect(), values: values.collect() }
}

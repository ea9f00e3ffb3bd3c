//! Describing and altering client quotas.

use super::client::*;
use balsa_common::limits::{CLIENT_QUOTAS_BYTES_MAX, QUOTA_NAME_BYTES_MAX};

const RATE: &str = "producer_byte_rate";

/// Words such as `user=ann`, or `user` for the default.
fn entity(text: &str) -> Vec<QuotaEntity> {
    let parts = text.split_whitespace().map(|word| word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1))));
    parts.map(|(kind, name)| QuotaEntity { entity_type: kind.into(), entity_name: name.map(Into::into) }).collect()
}

fn change(of: &str, ops: &[(&str, Option<f64>)]) -> AlterQuotasRequest {
    let ops = ops.iter().map(|&(key, rate)| QuotaOp {
        key: key.into(),
        value: rate.unwrap_or(0.0).to_bits() as i64,
        remove: rate.is_none(),
    });
    let entries = vec![QuotaAlteration { entity: entity(of), ops: ops.collect() }];
    AlterQuotasRequest { entries, validate_only: false }
}

async fn alter(client: &mut Client, request: AlterQuotasRequest) -> (i16, String) {
    let altered = client.ask(request.clone()).await.entries.remove(0);
    assert_eq!(altered.entity, request.entries[0].entity);
    (altered.error_code, altered.error_message.unwrap_or_default())
}

/// The rates that a filter finds, or "refused".
async fn found(client: &mut Client, filter: &str, match_type: i8, strict: bool) -> String {
    let component = |it: QuotaEntity| QuotaFilter { entity_type: it.entity_type, match_type, name: it.entity_name };
    let request = DescribeQuotasRequest { components: entity(filter).into_iter().map(component).collect(), strict };
    let response = client.ask(request).await;
    assert_eq!(response.error_code, if response.entries.is_some() { NONE } else { INVALID_REQUEST });
    let Some(entries) = response.entries else { return "refused".into() };
    entries.iter().flat_map(|it| &it.values).map(|it| f64::from_bits(it.value as u64).to_string()).collect()
}

#[tokio::test]
async fn filters_select_quotas_and_a_plain_user_sees_none_of_other_users() {
    let node = ServingNode::among(1).await;
    let client = &mut Client::of(&node);
    let all = ["client-id=c", "user", "user=ann", "user=ann client-id", "user=bob client-id=c"];
    for (rate, of) in (1_u8..).zip(all) {
        assert_eq!(alter(client, change(of, &[(RATE, Some(rate.into())), ("request_percentage", None)])).await.0, NONE);
    }
    assert_eq!(node.node.logged("user 'ann' with the default client id: produce = 4 B/s").len(), 1);
    let entries = client.ask(DescribeQuotasRequest::default()).await.entries.unwrap();
    assert_eq!(Vec::from_iter(entries.into_iter().map(|it| it.entity)), all.map(entity));
    for (filter, match_type, strict, expected) in [
        ("", 0, true, ""),
        ("user", 2, true, "23"),
        ("user", 2, false, "2345"),
        ("user", 1, false, "2"),
        ("user=ann", 0, true, "3"),
        ("client-id=c", 0, false, "15"),
        ("client-id user", 2, true, "45"),
        ("ip", 2, false, ""),
        ("user", 0, true, "refused"),
        ("user=ann", 1, true, "refused"),
        ("topic", 2, true, "refused"),
    ] {
        assert_eq!(found(client, filter, match_type, strict).await, expected, "{filter} {match_type} {strict}");
    }
    alter(client, change("user", &[(RATE, None), ("consumer_byte_rate", Some(9.0))])).await;
    assert_eq!(found(&mut Client::who_may(&node, &[]), "", 0, false).await, "1934");
}

#[tokio::test]
async fn a_refusal_names_its_cause_and_like_a_validation_changes_nothing() {
    let (node, long) = (ServingNode::among(1).await, format!("client-id={}", "c".repeat(QUOTA_NAME_BYTES_MAX + 1)));
    let client = &mut Client::of(&node);
    for (of, key, rate, cause) in [
        ("user", "request_percentage", 1.0, "'request_percentage' is not supported"),
        ("ip", "connection_creation_rate", 1.0, "'ip' are not supported"),
        ("user", "consumer_byte_rate", 1.0, "twice"),
        ("user user", RATE, 1.0, "twice"),
        ("", RATE, 1.0, "needs a user"),
        ("user=", RATE, 1.0, "user name has 0 bytes"),
        (long.as_str(), RATE, 1.0, "client id has 256 bytes"),
        ("user", RATE, 0.0, "whole number"),
        ("user", RATE, 1.5, "whole number"),
        ("user", RATE, 1e19, "whole number"),
        ("user", RATE, f64::NAN, "whole number"),
    ] {
        let (code, text) = alter(client, change(of, &[("consumer_byte_rate", Some(1.0)), (key, Some(rate))])).await;
        assert!(code == INVALID_REQUEST && text.contains(cause), "{of} {key}={rate}: {code} {text}");
    }
    assert_eq!(alter(client, change("user", &[("misspelled", None)])).await.0, INVALID_REQUEST);
    let largest = AlterQuotasRequest { validate_only: true, ..change("user", &[(RATE, Some(i64::MAX as f64))]) };
    assert_eq!(alter(client, largest.clone()).await.0, NONE);
    assert!(!node.catalog().has_quotas());
    for number in 0..CLIENT_QUOTAS_BYTES_MAX / 512 {
        alter(client, change(&format!("user={number:0255} client-id={number:0235}"), &[(RATE, Some(1.0))])).await;
    }
    assert_eq!(alter(client, largest).await.0, POLICY_VIOLATION);
}

//! What counts as an element, compared with what the decoders build.

use super::{check_json, count_json, CallError, RequestType, DEPTH_MAX, REQUEST_ELEMENTS_MAX, SCHEMA};
use balsa_common::wire;
use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, Compare, PutRequest, RequestOp, TxnRequest};
use prost::Message;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{json, Value};

const TXN: &str = "/etcdserverpb.KV/Txn";
const APPEND_RECORDS: &str = "/balsa.v1.Records/AppendRecords";

/// `None` if it is refused.
fn count(path: &str, message: &[u8]) -> Option<usize> {
    let RequestType(index) = RequestType::with_lists(path).expect("it has lists");
    let mut elements = 0;
    SCHEMA.count(index, message, 0, &mut elements).ok()?;
    Some(elements)
}

fn random_transaction(rng: &mut StdRng, depth: usize) -> TxnRequest {
    let mut request = TxnRequest { compare: vec![Compare::default(); rng.gen_range(0..3)], ..TxnRequest::default() };
    for _ in 0..rng.gen_range(0..4 - depth) {
        let inner = random_transaction(rng, depth + 1);
        let operation = match rng.gen_bool(0.5) {
            true => Request::RequestTxn(inner),
            // A value that looks like a message.
            false => Request::RequestPut(PutRequest { value: inner.encode_to_vec().into(), ..PutRequest::default() }),
        };
        let branch = if rng.gen_bool(0.5) { &mut request.success } else { &mut request.failure };
        branch.push(RequestOp { request: Some(operation) });
    }
    request
}

fn elements_of(request: &TxnRequest) -> usize {
    let operations = request.success.iter().chain(&request.failure).map(|operation| match &operation.request {
        Some(Request::RequestTxn(nested)) => 1 + elements_of(nested),
        _ => 1,
    });
    request.compare.len() + operations.sum::<usize>()
}

#[test]
fn no_message_decodes_to_more_elements_than_were_counted() {
    for seed in 0..2_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let request = random_transaction(&mut rng, 0);
        let mut encoded = request.encode_to_vec();
        assert_eq!(count(TXN, &encoded), Some(elements_of(&request)), "seed {seed}");
        for _ in 0..encoded.len().min(3) {
            let at = rng.gen_range(0..encoded.len());
            encoded[at] ^= 1_u8 << rng.gen_range(0..8_u32);
            if let (Some(counted), Ok(decoded)) = (count(TXN, &encoded), TxnRequest::decode(encoded.as_slice())) {
                assert!(counted >= elements_of(&decoded), "seed {seed}");
            }
        }
    }
}

#[test]
fn only_the_requests_with_lists_are_counted() {
    for path in ["/etcdserverpb.KV/Put", "/balsa.v1.Log/Append", "/balsa.v1.Log/AppendStream", "/unknown"] {
        assert!(RequestType::with_lists(path).is_none(), "{path}");
    }
    for path in ["/balsa.internal.Mirrors/Copy", "/balsa.v1.Records/AppendToKey", "/etcdserverpb.Watch/Watch"] {
        assert!(RequestType::with_lists(path).is_some(), "{path}");
    }
}

#[test]
fn records_and_headers_are_counted_together() {
    let check = |headers: usize| {
        let record = wire::Record { headers: vec![Default::default(); headers], ..Default::default() };
        let records = [vec![wire::Record::default(); REQUEST_ELEMENTS_MAX - 10], vec![record]].concat();
        let request = wire::AppendRecordsRequest { records, partition: Some(3), ..Default::default() };
        RequestType::with_lists(APPEND_RECORDS).unwrap().check(&request.encode_to_vec())
    };
    assert!(check(9).is_ok());
    assert!(matches!(check(10), Err(CallError::TooManyElements { actual: 100_001, limit: 100_000 })));
}

#[test]
fn packed_numbers_count_and_fields_of_later_versions_do_not() {
    let request = wire::AcknowledgeRequest { offsets: vec![0, 300, u64::MAX], ..Default::default() };
    assert_eq!(count("/balsa.v1.Queues/Acknowledge", &request.encode_to_vec()), Some(3));
    assert_eq!(count(APPEND_RECORDS, b"\x1a\x02\x78\x01\x7a\x02\x1a\x00"), Some(1));
    assert_eq!(count(APPEND_RECORDS, b"\x79\x1a\x1a\x1a\x1a\x1a\x1a\x1a\x1a\x7d\x1a\x1a\x1a\x1a"), Some(0));
}

#[test]
fn a_message_that_is_malformed_or_too_deep_is_refused() {
    for malformed in [&b"\x0b"[..], b"\x08", b"\x1a\x01\x0b", b"\x1a\x05\x0a", b"\x79\0"] {
        assert_eq!(count(APPEND_RECORDS, malformed), None, "{malformed:?}");
    }
    let mut request = TxnRequest::default();
    for depth in 1..=DEPTH_MAX / 2 + 1 {
        let success = vec![RequestOp { request: Some(Request::RequestTxn(request)) }];
        request = TxnRequest { success, ..TxnRequest::default() };
        assert_eq!(count(TXN, &request.encode_to_vec()), (depth <= DEPTH_MAX / 2).then_some(depth));
    }
}

/// With the number of its elements.
fn random_json(rng: &mut StdRng, depth: usize) -> (Value, usize) {
    let len: usize = rng.gen_range(0..4);
    if depth == 3 || rng.gen_bool(0.3) {
        let text: String = (0..len).map(|_| ['"', '\\', ',', '[', '{', 'a'][rng.gen_range(0..6_usize)]).collect();
        return (Value::String(text), 0);
    }
    let (values, counts): (Vec<Value>, Vec<usize>) = (0..len).map(|_| random_json(rng, depth + 1)).unzip();
    let value = match rng.gen_bool(0.5) {
        true => Value::Array(values),
        false => Value::Object(values.into_iter().enumerate().map(|(at, value)| (format!("{at},"), value)).collect()),
    };
    (value, len.max(1) + counts.iter().sum::<usize>())
}

#[test]
fn the_elements_of_json_are_counted_whatever_its_strings_contain() {
    for seed in 0..2_000 {
        let (value, elements) = random_json(&mut StdRng::seed_from_u64(seed), 0);
        assert_eq!(count_json(value.to_string().as_bytes()), elements, "seed {seed}");
    }
    let check = |len: usize| check_json(json!(vec![0; len]).to_string().as_bytes());
    assert!(check(REQUEST_ELEMENTS_MAX).is_ok() && check(REQUEST_ELEMENTS_MAX + 1).is_err());
}

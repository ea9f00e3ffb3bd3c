//! A snapshot, read as etcd's tools read a database of bbolt.

use super::*;
use balsa_common::wire::etcd::mvccpb::KeyValue;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

const PAGE: usize = 4_096;

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// The file of a snapshot, without the checksum behind it.
async fn save(stub: &ServingNode) -> Vec<u8> {
    let keys = stub.keys().await;
    let answers = crate::backup::stream(&keys, keys.local()).await.unwrap().map(Result::unwrap);
    let mut answers: Vec<_> = answers.collect().await;
    let (checksum, mut file) = (answers.pop().unwrap().blob, Vec::new());
    let size = answers[0].blob.len() + answers[0].remaining_bytes as usize;
    for answer in answers {
        file.extend(answer.blob);
        assert_eq!((file.len() + answer.remaining_bytes as usize, &*answer.version), (size, "3.7.0"));
    }
    assert_eq!((file.len(), &checksum[..]), (size, &Sha256::digest(&file)[..]));
    file
}

fn buckets(file: &[u8]) -> BTreeMap<String, Entries> {
    let [_, root] = [0, 1].map(|page| {
        let (mut head, signed) = (&file[page * PAGE..], &file[page * PAGE + 16..][..56]);
        assert_eq!([head.get_u64_le(), head.get_u64_le()], [page as u64, 4], "a page of the kind meta");
        assert_eq!([(); 4].map(|()| head.get_u32_le()), [0xED0C_DAED, 2, PAGE as u32, 0]);
        let [root, _, free, pages, _, checksum] = [(); 6].map(|()| head.get_u64_le());
        let fnv = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(1_099_511_628_211);
        assert_eq!(checksum, signed.iter().fold(14_695_981_039_346_656_037, fnv));
        assert_eq!((pages as usize * PAGE, file[free as usize * PAGE + 8]), (file.len(), 16));
        root
    });
    let bucket = |(name, value): (Vec<u8>, Vec<u8>)| {
        (String::from_utf8(name).unwrap(), entries(file, (&value[..]).get_u64_le(), 0))
    };
    entries(file, root, 1).into_iter().map(bucket).collect()
}

/// All below a page. bbolt searches them by halving, and a branch by the first key of each child.
fn entries(file: &[u8], number: u64, flags: u32) -> Entries {
    let mut head = &file[number as usize * PAGE..];
    let (own_number, kind, count, further) =
        (head.get_u64_le(), head.get_u16_le(), head.get_u16_le(), head.get_u32_le());
    assert_eq!(own_number, number);
    assert!(further == 0 || count <= 4, "only a few large entries exceed their page");
    assert!(kind == 2 || count > 1, "a branch has several children");
    let (body, mut all) = (&head[..(1 + further as usize) * PAGE - 16], Entries::new());
    for element in (0..count as usize).map(|place| &body[place * 16..]) {
        let mut fields = element;
        let [a, b, c, d] = [(); 4].map(|()| fields.get_u32_le() as usize);
        if kind == 2 {
            assert_eq!(a, flags as usize);
            all.push((element[b..][..c].to_vec(), element[b + c..][..d].to_vec()));
        } else {
            let below = entries(file, (c + (d << 32)) as u64, flags);
            assert_eq!((kind, &below[0].0[..]), (1, &element[a..][..b]));
            all.extend(below);
        }
    }
    assert!(all.is_sorted_by(|one, next| one.0 < next.0));
    all
}

fn revision(main: u8, place: u8) -> Vec<u8> {
    vec![0, 0, 0, 0, 0, 0, 0, main, b'_', 0, 0, 0, 0, 0, 0, 0, place]
}

#[tokio::test]
async fn a_snapshot_has_all_kept_versions_deletions_leases_and_the_compacted_revision() {
    let (stub, etcd) = start().await;
    etcd.must("LeaseGrant", json!({"ID": 7, "TTL": 60})).await;
    for (key, value) in [("z", "forgotten"), ("z", "kept"), ("gone", "")] {
        etcd.put(key, value).await;
    }
    assert_eq!(buckets(&save(&stub).await)["meta"], []);
    let both = json!([{"request_put": {"key": "a", "lease": 7}}, {"request_delete_range": {"key": "gone"}}]);
    etcd.must("Txn", json!({"success": both})).await;
    etcd.must("Compact", json!({"revision": 4})).await;

    let buckets = buckets(&save(&stub).await);
    let version = |key: &'static str,
                   value: &'static str,
                   [create_revision, mod_revision, version, lease]: [i64; 4]| {
        KeyValue { key: key.into(), value: value.into(), create_revision, mod_revision, version, lease }.encode_to_vec()
    };
    let versions = [
        (revision(3, 0), version("z", "kept", [2, 3, 2, 0])),
        (revision(4, 0), version("gone", "", [4, 4, 1, 0])),
        (revision(5, 0), version("a", "", [5, 5, 1, 7])),
        ([revision(5, 1), b"t".into()].concat(), version("gone", "", [0; 4])),
    ];
    assert_eq!(buckets["key"], versions);
    assert_eq!(buckets["lease"], [(vec![0, 0, 0, 0, 0, 0, 0, 7], vec![8, 7, 16, 60])]);
    assert_eq!(
        buckets["meta"],
        ["finishedCompactRev", "scheduledCompactRev"].map(|name| (Vec::from(name), revision(4, 0)))
    );
    let names =
        ["alarm", "auth", "authRoles", "authUsers", "cluster", "key", "lease", "members", "members_removed", "meta"];
    assert_eq!(buckets.keys().collect::<Vec<_>>(), names);
}

#[tokio::test]
async fn a_large_snapshot_has_branches_above_branches_and_values_beyond_a_page() {
    let (stub, etcd) = start().await;
    let sizes: Vec<usize> = (0..410).map(|number| [2_500, 10, 3_000, 9_000][number % 4]).collect();
    for (number, size) in sizes.iter().enumerate() {
        etcd.put(&number.to_string(), &"x".repeat(*size)).await;
    }
    let saved = buckets(&save(&stub).await).remove("key").unwrap();
    let saved = saved.into_iter().map(|(_, version)| KeyValue::decode(&version[..]).unwrap().value.len());
    assert_eq!(saved.collect::<Vec<_>>(), sizes);
}

#[tokio::test]
async fn leases_lie_in_the_order_of_their_bytes() {
    let (stub, etcd) = start().await;
    etcd.grant(&[-5, 7]).await;
    let ids = buckets(&save(&stub).await).remove("lease").unwrap().into_iter().map(|(id, _)| id);
    assert_eq!(ids.collect::<Vec<_>>(), [7, -5].map(i64::to_be_bytes));
}

#[tokio::test]
async fn keys_from_before_a_compaction_lie_in_the_order_of_their_revisions() {
    let (stub, etcd) = start().await;
    for key in ["z", "a", "m"] {
        etcd.put(key, "").await;
    }
    etcd.must("Compact", json!({"revision": 4})).await;
    let saved = buckets(&save(&stub).await).remove("key").unwrap().into_iter().map(|(place, _)| place);
    assert_eq!(saved.collect::<Vec<_>>(), [2, 3, 4].map(|main| revision(main, 0)));
}

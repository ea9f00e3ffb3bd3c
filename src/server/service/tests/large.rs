//! Large batches: which topics accept them, and which readers get them.

use super::*;
use crate::stub::serving::{exhaust, gzipped, large};
use balsa_batch as batch;
use balsa_client::{AppendConditions, ReadFrom};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{LARGE_APPENDS_INFLIGHT_BYTES, READ_RESPONSE_BYTES_MAX};
use balsa_state::catalog::ConfigureTopic;

#[tokio::test]
async fn a_topic_can_limit_its_decompressed_records() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    let kept = [("max.decompressed.message.bytes".into(), Some("1500000".into()))].into();
    stub.service
        .topics()
        .configure_topic(ConfigureTopic { name: "t".into(), kept, ..Default::default() })
        .await
        .unwrap();
    let target = target_of(&stub).await;
    for (bytes, is_accepted) in [(1_499_000, true), (1_500_001, false)] {
        assert_eq!(stub.service.appends().produce(&target, gzipped(&large(1, bytes))).await.is_ok(), is_accepted);
    }
}

#[tokio::test]
async fn a_reader_of_small_batches_gets_the_records_before_a_batch_that_it_cannot_read_and_then_an_error() {
    for beyond in [large(1, 5_000_000), gzipped(&large(1, 5_000_000))] {
        let stub = ServingNode::among(1).await;
        let group = stub.topic("t", 1, 1)[0];
        [small(2), beyond, small(1)].into_iter().for_each(|batch| stub.append(group, batch));
        for (accepts_large_batches, expected) in [(true, 4), (false, 2)] {
            let request = ReadRequest {
                from: ReadFrom::Earliest,
                follow: false,
                count_max: None,
                stale: false,
                bytes_max: READ_RESPONSE_BYTES_MAX as u32,
                bookmark: None,
                accepts_gaps: false,
                accepts_sparse_batches: false,
                accepts_large_batches,
            };
            let mut answers = stub.service.reads().read(target_of(&stub).await, request).await.unwrap();
            let (mut records, mut error) = (0, String::new());
            while let Some(answer) = answers.recv().await {
                match answer {
                    Ok(answer) => records += answer.batches.iter().flat_map(|it| batch::records(&it.batch)).count(),
                    Err(refused) => error = refused.to_string(),
                }
            }
            assert_eq!(records, expected, "{error}");
            assert_eq!(error.contains("at offset 2 that is too large for this client"), !accepts_large_batches);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_append_waits_for_other_large_ones_and_a_small_one_does_not() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    stub.service.topics().alter_topic("t", None, Some(4_000_000)).await.unwrap();
    let append = |batch| {
        let conditions = AppendConditions::default();
        Box::pin(stub.service.appends().append(AppendRequest {
            topic: "t".into(),
            partition: 0,
            batch,
            conditions,
            input_digest: None,
        }))
    };
    let others = stub.service.memory().room_to_append(LARGE_APPENDS_INFLIGHT_BYTES).await.unwrap();
    let mut waiting = append(large(1, 3_000_000));
    assert!(waits(&mut waiting).await);
    assert_eq!(append(small(1)).await.unwrap().receipt.offset.0, 0);
    drop(others);
    assert_eq!(waiting.await.unwrap().receipt.offset.0, 1);
}

#[tokio::test]
async fn a_search_by_time_needs_a_request_thread_only_for_a_long_decompression() {
    for (bytes, needs_thread) in [(1_000, false), (3_000_000, true)] {
        let stub = ServingNode::among(1).await;
        stub.append(stub.topic("t", 1, 1)[0], gzipped(&large(1, bytes)));
        let target = target_of(&stub).await;
        let search = || Box::pin(stub.service.reads().first_of_time(&target, TimestampMs(1)));
        let threads = exhaust(&stub.service.budgets().workers);
        assert_eq!(waits(&mut search()).await, needs_thread);
        drop(threads);
        assert_eq!(search().await.unwrap(), Some((Offset(0), TimestampMs(1))));
    }
}

#[tokio::test]
async fn other_tasks_run_after_a_batch_was_decompressed_in_vain() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    let target = target_of(&stub).await;
    stub.driver().group(group).step_down(None);
    assert_eq!(turns_given(stub.service.appends().produce(&target, small(1))), 0);
    assert_eq!(turns_given(stub.service.appends().produce(&target, gzipped(&small(1)))), 1);
}

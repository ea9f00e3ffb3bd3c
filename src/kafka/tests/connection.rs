//! The order of answers, very long requests, and what ends a connection.

use super::client::*;
use super::consumers::coordinator;
use crate::codec::{Field, Reader, Writer};
use crate::connection::{flush_while_waiting, next_len, write_parts, Caller};
use crate::{Kafka, KafkaOptions};
use balsa_budget::Port;
use balsa_common::ids::Offset;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, KAFKA_PRODUCE_BYTES_MAX, KAFKA_REQUEST_BYTES_MAX};
use balsa_server::arrival::{Arrival, Proof};
use bytes::Bytes;
use futures::FutureExt;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A batch of the largest size.
fn largest() -> Bytes {
    let overhead = large(1, 1_000_000).len() - 1_000_000;
    large(1, BATCH_BYTES_DEFAULT - overhead)
}

/// Too many bytes to be taken whole: 17 batches for `a/0`, one that is too large, and one for each other partition.
fn very_long() -> ProduceRequest {
    let too_large = ("a", 1, vec![0; (16 << 20) + 1].into());
    let batches = std::iter::repeat_n(("a", 0, largest()), 17);
    produce(batches.chain([too_large, ("a", 1, small(2)), ("x", 0, small(1)), ("b", 0, small(3))]))
}

#[tokio::test]
async fn a_batch_is_stored_while_an_earlier_request_waits_and_is_answered_behind_it() {
    let node = ServingNode::among(1).await;
    let groups = node.topic("t", 2, 1);
    let mut client = Client::of(&node);
    client.send(fetch(&[("t", 0, 0)])).await;
    client.send(produce([("t", 1, small(2))])).await;
    assert!(client.hears_nothing().await);
    assert_eq!(node.offsets(groups[1]), (0, 2));
    node.append(groups[0], small(1));
    assert_eq!(fetched(client.receive::<FetchRequest>().await), [Ok(vec![0])]);
    assert_eq!(produced(&client.receive::<ProduceRequest>().await), [("t", 1, NONE, 0)]);
}

#[tokio::test]
async fn a_very_long_request_has_the_outcomes_of_a_short_one_in_both_styles() {
    for version in [2, 3, 9] {
        let node = ServingNode::among(1).await;
        node.topic("a", 2, 1);
        node.topic("b", 1, 1);
        let mut client = Client::of(&node);
        let response = client.ask_in(version, very_long()).await;
        let mut expected: Vec<_> = (0..17).map(|offset| ("a", 0, NONE, offset)).collect();
        expected.extend([("a", 1, MESSAGE_TOO_LARGE, -1), ("a", 1, NONE, 0)]);
        expected.extend([("x", 0, UNKNOWN_TOPIC_OR_PARTITION, -1), ("b", 0, NONE, 0)]);
        assert_eq!((produced(&response), response.responses.len()), (expected, 3), "version {version}");
        assert_eq!(client.produce("b", 0, small(1)).await.base_offset, 3, "the next request begins where it should");
    }
}

#[tokio::test]
async fn a_very_long_request_keeps_its_transaction_and_its_acks() {
    let (node, mut client, producer) = super::transactions::in_transaction().await;
    let mut request = producer.produce();
    // The topics of these batches do not exist yet.
    request.topics.extend(very_long().topics);
    assert_eq!(produced(&client.ask(request).await)[0], ("t", 0, NONE, 0));
    let group = node.topic("a", 2, 1)[0];
    client.send(ProduceRequest { acks: 0, ..very_long() }).await;
    assert!(client.end().await.starts_with("a batch sent with acks=0 was refused: batch is 16777217 bytes"));
    assert_eq!(node.offsets(group), (0, 17));
}

#[tokio::test]
async fn only_batches_may_make_a_request_very_long() {
    let node = ServingNode::among(1).await;
    // Metadata in version 1 about no topic, and bytes that nobody reads.
    let padded = |len: usize| [&[0, 3, 0, 1, 0, 0, 0, 77, 255, 255][..], &vec![0; len - 10]].concat();
    let mut client = Client::of(&node);
    client.send_bytes(padded(KAFKA_REQUEST_BYTES_MAX)).await;
    assert_eq!(client.receive_bytes().await[..4], [0, 0, 0, 77]);
    client.send_bytes(padded(KAFKA_REQUEST_BYTES_MAX + 1)).await;
    assert!(client.end().await.ends_with("it is too long"));

    let [mut longest, mut too_long] = [(); 2].map(|()| Client::of(&node));
    longest.stream.write_u32(KAFKA_PRODUCE_BYTES_MAX as u32).await.unwrap();
    too_long.stream.write_u32(KAFKA_PRODUCE_BYTES_MAX as u32 + 1).await.unwrap();
    assert!(longest.hears_nothing().await);
    assert!(too_long.end().await.ends_with("it is too long"));
}

#[tokio::test]
async fn what_is_not_served_or_cannot_be_read_ends_the_connection_with_its_name() {
    let node = ServingNode::among(1).await;
    for (request, reason) in [
        (
            &b"\0\x01\0\x03\0\0\0\0\0\x03app"[..],
            "Fetch version 3 is not supported (supported: 4 to 18); client id \"app\"",
        ),
        (b"\0\x01\0\x13\0\0\0\0\xff\xff", "Fetch version 19 is not supported (supported: 4 to 18)"),
        (b"\0\x39\0\0\0\0\0\0\xff\xff", "UpdateFeatures version 0 is not supported"),
        (b"\0\x63\0\0\0\0\0\0", "request 99 version 0 is not supported"),
        (b"\0\x01\0\x04\0\0\0", "it is too short"),
        (b"\0\x01\0\x04\0\0\0\0\xff\xff\0", "cannot parse Fetch version 4"),
    ] {
        let mut client = Client::of(&node);
        client.send_bytes(request).await;
        let end = client.end().await;
        assert!(end.contains(reason), "{end}");
    }
}

#[tokio::test]
async fn a_connection_ends_when_its_node_stops() {
    let node = ServingNode::among(1).await;
    let mut client = Client::of(&node);
    client.ask(metadata(&[])).await;
    node.stopping.send_replace(true);
    assert_eq!(at_once(client.end()).await, "");
}

#[test]
fn tagged_fields_are_passed_over_and_lengths_have_as_many_bytes_as_they_need() {
    let tagged = Bytes::from_static(b"\x02a\x02\x07\x02xy\x81\x01\x00rest");
    let mut reader = Reader::new(tagged, 0, true);
    assert_eq!(UserName::read(&mut reader), Ok(UserName { name: "a".into() }));
    assert_eq!(reader.rest(), "rest");

    for (len, is_flexible, head) in [
        (126, true, &[0x7f][..]),
        (127, true, &[0x80, 1]),
        (40_000, true, &[0xc1, 0xb8, 2]),
        (40_000, false, &[0x7f, 0xff]),
    ] {
        let mut writer = Writer::new(0, is_flexible);
        "x".repeat(len).write(&mut writer);
        let written = writer.finish().concat();
        let kept = if is_flexible { len } else { 32_767 };
        assert_eq!((&written[..head.len()], written.len()), (head, head.len() + kept));
        assert_eq!(String::read(&mut Reader::new(written.into(), 0, is_flexible)), Ok("x".repeat(kept)));
    }
}

#[test]
fn all_lists_of_a_request_have_a_hundred_thousand_elements_together() {
    for (second, is_read) in [(49_998, true), (49_999, false)] {
        let mut writer = Writer::new(0, false);
        vec![vec![0_i8; 50_000], vec![0; second]].write(&mut writer);
        assert_eq!(Vec::<Vec<i8>>::read(&mut Reader::new(writer.finish().concat().into(), 0, false)).is_ok(), is_read);
    }
}

#[tokio::test]
async fn tagged_fields_in_a_very_long_request_are_passed_over() {
    let node = ServingNode::among(1).await;
    node.topic("a", 1, 1);
    let (batch, tagged) = (small(2), b"\x01\x07\x02xy");
    let partition = [&[0, 0, 0, 0, batch.len() as u8 + 1][..], &batch, tagged].concat();
    let topic = [b"\x02a\x03", &partition[..], &partition, tagged].concat();
    // Version 9 without a client's name or a transaction, all acks, two topics, and bytes that nobody reads.
    let head = b"\0\0\0\x09\0\0\0\x4d\xff\xff\0\0\xff\xff\0\0\0\0\x03";
    let mut client = Client::of(&node);
    client.send_bytes([head, &topic[..], &topic, tagged, &vec![0; KAFKA_REQUEST_BYTES_MAX]].concat()).await;
    assert_eq!(produced(&client.receive::<ProduceRequest>().await), [0, 2, 4, 6].map(|offset| ("a", 0, NONE, offset)));
    assert_eq!(client.produce("a", 0, small(1)).await.base_offset, 8);
}

#[tokio::test]
async fn a_request_that_breaks_off_ends_its_connection() {
    let node = ServingNode::among(1).await;
    let mut client = Client::of(&node);
    client.stream.write_all(&[0, 0, 0, 20, 0, 0, 0, 3]).await.unwrap();
    client.stream.shutdown().await.unwrap();
    assert_eq!(client.end().await, "unexpected end of file");
}

#[test]
fn a_field_that_is_missing_or_has_a_senseless_length_is_not_taken_for_an_empty_one() {
    fn why<T: Field>(is_flexible: bool, bytes: &'static [u8]) -> Option<&'static str> {
        T::read(&mut Reader::new(bytes.into(), 0, is_flexible)).err().map(|malformed| malformed.0)
    }
    assert_eq!(why::<String>(false, b"\xff\xff"), Some("a required string is null"));
    assert_eq!(why::<Bytes>(true, b"\0"), Some("a required byte array is null"));
    assert_eq!(why::<Vec<i8>>(false, b"\xff\xff\xff\xff"), Some("a required array is null"));
    assert_eq!(why::<Option<String>>(false, b"\xff\xfe"), Some("a length is negative"));
    assert_eq!(why::<String>(true, b"\x02\xff"), Some("a string is not valid UTF-8"));
    assert_eq!(why::<String>(true, b"\x81\x80\x80\x80\x10"), Some("a length is too large"));
    assert_eq!(why::<String>(true, b"\x81\x80\x80\x80\x80\0"), Some("a varint is too long"));
    assert_eq!(why::<String>(true, b"\x81\x80\x80\x80\0"), None);
    assert_eq!(bool::read(&mut Reader::new(b"\x02"[..].into(), 0, false)), Ok(true));
}

#[tokio::test]
async fn a_very_long_request_that_cannot_be_read_ends_its_connection_too() {
    let node = ServingNode::among(1).await;
    // Version 9 without a client's name or a transaction, all acks, and one topic.
    let head = b"\0\0\0\x09\0\0\0\x4d\xff\xff\0\0\xff\xff\0\0\0\0\x02";
    for (topic, reason) in [
        (&b"\x02\xff"[..], "a string is not valid UTF-8"),
        (b"\x81\x80\x02", "a string is too long"),
        (b"\x81\x80\x80\x80\x10", "a length is too large"),
        (b"\x81\x80\x80\x80\x80", "a varint is too long"),
    ] {
        let mut client = Client::of(&node);
        client.send_bytes([head, topic, &vec![0; KAFKA_REQUEST_BYTES_MAX]].concat()).await;
        let end = client.end().await;
        assert!(end.ends_with(reason), "{end}");
    }
}

#[tokio::test]
async fn a_very_long_request_takes_room_for_sixteen_mebibytes_at_a_time() {
    let node = ServingNode::among(1).await;
    node.topic("a", 1, 1);
    let _all_other_room = node.service.budgets().appends.charge(node.service.account(), (256 - 16) << 20);
    let response = Client::of(&node).ask(produce(vec![("a", 0, largest()); 20])).await;
    assert_eq!(produced(&response), Vec::from_iter((0..20).map(|offset| ("a", 0, NONE, offset))));
}

#[tokio::test]
async fn a_request_is_not_read_before_there_is_room_for_it() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    let (mut client, all_room) = (Client::of(&node), exhaust(&node.service.budgets().appends));
    client.send(produce([("t", 0, small(1))])).await;
    assert!(client.hears_nothing().await && node.offsets(group) == (0, 0));
    drop(all_room);
    assert_eq!(produced(&client.receive::<ProduceRequest>().await), [("t", 0, NONE, 0)]);
}

#[tokio::test]
async fn a_request_keeps_its_room_until_it_is_answered() {
    let padded = FetchRequest { rack_id: "x".repeat(500_000), ..fetch(&[("t", 0, 0)]) };
    for (waiting, batches, bytes) in
        [(padded, 0, 500_000), (fetch(&[("t", 0, 0)]), 1, 1 << 20), (fetch(&[("t", 0, 0)]), 17, 16 << 20)]
    {
        let node = ServingNode::among(1).await;
        let (group, mut client) = (node.topic("t", 2, 1)[0], Client::of(&node));
        client.send(waiting).await;
        client.send(produce(vec![("t", 1, largest()); batches])).await;
        assert!(client.hears_nothing().await);
        assert!(
            used(&node.service.budgets().appends).await + used(&node.service.budgets().coordination).await > bytes,
            "{batches} batches"
        );
        node.append(group, small(1));
        client.receive::<FetchRequest>().await;
        client.receive::<ProduceRequest>().await;
        assert_eq!(used(&node.service.budgets().appends).await, 0);
    }
}

#[tokio::test]
async fn sixty_four_answers_wait_for_their_turn_and_one_more_batch_is_taken() {
    let node = ServingNode::among(1).await;
    let (groups, mut client) = (node.topic("t", 2, 1), Client::of(&node));
    client.send(fetch(&[("t", 0, 0)])).await;
    for _ in 0..70 {
        client.send(produce([("t", 1, small(1))])).await;
    }
    assert!(client.hears_nothing().await);
    assert_eq!(node.offsets(groups[1]), (0, 65));
}

#[tokio::test]
async fn a_client_that_asks_for_versions_in_a_newer_one_is_told_in_the_first_which_there_are() {
    let node = ServingNode::among(1).await;
    let mut client = Client::of(&node);
    for _ in 0..2 {
        client.send_bytes(&b"\0\x12\0\x06\0\0\0\x4d\0\x03app\0"[..]).await;
        assert_eq!(client.receive_bytes().await[..], [0, 0, 0, 77, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5]);
        client.ask(metadata(&[])).await;
    }
}

#[tokio::test]
async fn a_hundred_characters_of_a_clients_name_are_told() {
    let node = ServingNode::among(1).await;
    let mut client = Client::of(&node);
    client.send_bytes([&b"\0\x39\0\x01\0\0\0\0\0\xca"[..], "é".repeat(101).as_bytes()].concat()).await;
    assert_eq!(
        client.end().await,
        format!("UpdateFeatures version 1 is not supported; client id \"{}\"", "é".repeat(100))
    );
}

#[tokio::test]
async fn a_client_that_hangs_up_between_requests_has_done_nothing_wrong_and_is_not_named() {
    let node = ServingNode::among(1).await;
    for requests in [0, 1] {
        let mut client = Client::of(&node);
        for _ in 0..requests {
            client.ask(metadata(&[])).await;
        }
        client.stream.shutdown().await.unwrap();
        let arrival = client.arrival.clone();
        assert_eq!((client.end().await, arrival.is_named()), (String::new(), false));
    }
    let reset = futures::stream::iter([Err::<Bytes, _>(io::Error::from(ErrorKind::ConnectionReset))]);
    let broken = next_len(&mut tokio_util::io::StreamReader::new(reset)).await;
    assert_eq!(broken.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_node_that_starts_closes_a_connection_at_once() {
    let (kafka, (mut stream, far_end)) =
        (Kafka::new(Default::default(), KafkaOptions::default()), tokio::io::duplex(64));
    at_once(kafka.serve(far_end, Arrival::new(String::new(), Port::Clients, Proof::Plain))).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn an_answer_is_written_whole_and_flushed_or_its_connection_fails() {
    let (parts, mut buffered) = (["ab", "", "c", ""].map(Bytes::from), tokio::io::BufWriter::new(Vec::new()));
    write_parts(&mut buffered, parts.to_vec()).await.unwrap();
    assert_eq!(buffered.get_ref()[..], *b"\0\0\0\x03abc");
    let full = write_parts(&mut io::Cursor::new(&mut [0_u8; 6][..]), parts.to_vec()).await;
    assert_eq!(full.unwrap_err().kind(), ErrorKind::WriteZero);
}

#[tokio::test]
async fn a_very_long_request_may_have_the_longest_text_and_is_told_why_each_batch_is_refused() {
    let node = ServingNode::among(1).await;
    let name = "x".repeat(32_767);
    let request = produce([(&*name, 3, vec![0; (16 << 20) + 1].into())]);
    let refused = Client::of(&node).ask(request).await.responses.remove(0);
    assert_eq!(
        (refused.name, refused.partitions[0].index, refused.partitions[0].error_code),
        (name.into(), 3, MESSAGE_TOO_LARGE)
    );
    let why = refused.partitions[0].error_message.as_deref().unwrap();
    assert!(why.starts_with("batch is 16777217 bytes") && why.contains("16777216"), "{why}");
}

#[tokio::test]
async fn responses_stay_buffered_only_while_the_next_one_is_ready() {
    let mut buffered = tokio::io::BufWriter::new(Vec::<u8>::new());
    buffered.write_all(b"ab").await.unwrap();
    flush_while_waiting(&mut buffered, std::future::ready(())).await.unwrap();
    assert!(buffered.get_ref().is_empty());
    assert!(flush_while_waiting(&mut buffered, std::future::pending::<()>()).now_or_never().is_none());
    assert_eq!(buffered.get_ref()[..], *b"ab");
}

#[tokio::test]
async fn a_response_is_sent_although_the_next_request_waits_or_closes_the_connection() {
    let node = ServingNode::among(1).await;
    node.topic("t", 2, 1);
    let [mut waiting, mut closed] = [(); 2].map(|()| Client::of(&node));
    waiting.send(produce([("t", 1, small(1))])).await;
    waiting.send(fetch(&[("t", 0, 0)])).await;
    assert_eq!(produced(&at_once(waiting.receive::<ProduceRequest>()).await), [("t", 1, NONE, 0)]);
    closed.send(produce([("t", 1, small(1))])).await;
    closed.send_bytes(&b"\0\x01\0\x04\0\0\0\0\xff\xff\0"[..]).await;
    assert_eq!(produced(&at_once(closed.receive::<ProduceRequest>()).await), [("t", 1, NONE, 1)]);
    assert!(closed.end().await.contains("cannot parse Fetch"));
}

#[tokio::test]
async fn a_complete_request_takes_effect_after_its_client_has_gone_and_a_fetch_stops_waiting() {
    for (rest, reason) in [(&b""[..], ""), (&b"\0\0\0\x14\0"[..], "unexpected end of file")] {
        let (node, _, mut client) = coordinator().await;
        client.send(fetch(&[("t", 0, 0)])).await;
        client.send(commit("g", &[("t", 0, 7)])).await;
        client.stream.write_all(rest).await.unwrap();
        client.stream.shutdown().await.unwrap();
        assert_eq!(client.end().await, reason);
        let committed = node.service.consumer_groups().committed_offsets("g").await.unwrap();
        assert_eq!(Vec::from_iter(committed.iter().map(|it| it.offset)), [Some(Offset(7))]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_need_not_wait_is_stored_although_its_client_is_known_to_have_gone() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    let (mut client, all_room) = (Client::of(&node), exhaust(&node.service.budgets().appends));
    for acks in [0, -1] {
        client.send(ProduceRequest { acks, ..produce([("t", 0, small(1))]) }).await;
    }
    client.stream.shutdown().await.unwrap();
    // The first one waits for memory, so the node reads ahead to the end.
    assert!(tokio::time::timeout(Duration::from_millis(100), client.stream.read_u8()).await.is_err());
    drop(all_room);
    assert_eq!(client.end().await, "");
    assert_eq!(node.offsets(group), (0, 2));
}

#[tokio::test]
async fn a_request_runs_to_its_end_although_an_earlier_response_cannot_be_sent() {
    let (caller, mut space) = (Caller::default(), [0_u8; 1]);
    let mut full = tokio::io::BufWriter::new(io::Cursor::new(&mut space[..]));
    full.write_all(b"ab").await.unwrap();
    let request = async {
        settle().await;
        7
    };
    assert_eq!(caller.flush_during(&mut full, request).await, 7);
    assert!(*caller.is_gone.borrow());
}

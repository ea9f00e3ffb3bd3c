//! The framing of a unary call, whatever pieces its request arrives in.

use super::*;
use crate::routes;
use balsa_budget::Port;
use balsa_server::rpc::Entrance;
use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use rand::{rngs::StdRng, Rng, SeedableRng};
use tonic::body::Body;
use tonic::codegen::{http, Service};
use tonic::{Code, Status};

/// The status of a call, and the name of the topic that it describes.
async fn describe(node: &ServingNode, pieces: Vec<Bytes>) -> Result<String, Code> {
    let entrance = Entrance::default();
    entrance.open(node.service.of_nobody());
    let frames = futures::stream::iter(pieces.into_iter().map(|piece| Ok::<_, Status>(Frame::data(piece))));
    let request = http::Request::post("/balsa.v1.Topics/DescribeTopic").version(http::Version::HTTP_2);
    let request = request.body(Body::new(StreamBody::new(frames))).unwrap();
    let Ok(response) = routes(&entrance, Port::Clients, Default::default()).call(request).await;
    assert_eq!(response.headers()["content-type"], "application/grpc");
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status.code());
    }
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(Status::from_header_map(body.trailers().unwrap()).unwrap().code(), Code::Ok);
    let mut framed = body.to_bytes();
    let topic = framed.split_off(5);
    assert_eq!(framed, prefix(topic.len()));
    Ok(wire::Topic::decode(topic).unwrap().name)
}

fn prefix(len: usize) -> Vec<u8> {
    [&[0][..], &(len as u32).to_be_bytes()].concat()
}

fn framed(topic: &str) -> Vec<u8> {
    let message = wire::DescribeTopicRequest { name: topic.into() }.encode_to_vec();
    [prefix(message.len()), message].concat()
}

#[tokio::test]
async fn only_a_whole_first_message_counts_wherever_the_request_is_cut() {
    let node = ServingNode::among(1).await;
    node.topic("first", 1, 1);
    let (first, both) = (framed("first"), Bytes::from([framed("first"), framed("second")].concat()));
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let len = random.gen_range(0..=both.len());
        let (mut rest, mut pieces) = (both.slice(..len), Vec::new());
        while !rest.is_empty() {
            pieces.push(rest.split_to(random.gen_range(0..=rest.len())));
        }
        let expected = if len < first.len() { Err(Code::Internal) } else { Ok("first".to_owned()) };
        assert_eq!(describe(&node, pieces).await, expected, "seed {seed}");
    }
}

#[tokio::test]
async fn a_compressed_or_damaged_message_is_refused() {
    let node = ServingNode::among(1).await;
    let compressed = [&[1], &framed("t")[1..]].concat();
    assert_eq!(describe(&node, vec![compressed.into()]).await, Err(Code::Unimplemented));
    assert_eq!(describe(&node, vec![[prefix(1), vec![0xff]].concat().into()]).await, Err(Code::Internal));
}

#[tokio::test]
async fn the_lists_of_other_calls_are_counted_at_the_entrance_too() {
    use wire::internal::{copy_request, mirrors_client::MirrorsClient, CopyOffsetsRequest, CopyRequest};
    let (node, entrance) = (ServingNode::among(1).await, Entrance::default());
    entrance.open(node.service.of_nobody());
    let mut client = MirrorsClient::new(routes(&entrance, Port::Clients, Default::default()));
    let append = copy_request::Append { batches: vec![Default::default(); 100_001], ..Default::default() };
    let copy = CopyRequest { change: Some(copy_request::Change::Append(append)), ..Default::default() };
    let offsets = CopyOffsetsRequest { offsets: vec![Default::default(); 100_001], ..Default::default() };
    for refused in [client.copy(copy).await.unwrap_err(), client.copy_offsets(offsets).await.unwrap_err()] {
        assert_eq!((detail(&refused).reason(), detail(&refused).limit), (Reason::TooLarge, 100_000));
    }
}

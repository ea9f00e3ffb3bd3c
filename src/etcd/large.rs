//! Encodes large responses on a background thread, and keeps their memory reserved until the transport has sent them.

use super::errors::STOPPED;
use balsa_common::background;
use balsa_server::rpc::transport::Answer;
use balsa_server::service::Reservation;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http_body_util::{BodyStream, StreamBody};
use std::sync::Arc;
use tonic::body::Body;
use tonic::Status;

/// Marks a response as large, among its extensions.
#[derive(Clone)]
pub(super) struct Large(pub Arc<Reservation>);

struct Held {
    bytes: Bytes,
    _memory: Arc<Reservation>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Large {
    /// The same bytes, which keep the reservation for as long as any part of them exists.
    pub fn hold(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Held { bytes, _memory: self.0.clone() })
    }
}

/// tonic encodes a message when its body is first polled.
pub(super) async fn encode(answer: Answer) -> Answer {
    let Some(large) = answer.extensions().get::<Large>().cloned() else { return answer };
    let (head, body) = answer.into_parts();
    let frames = BodyStream::new(body).map(move |frame| frame.map(|frame| frame.map_data(|data| large.hold(data))));
    match background::result_of(frames.boxed().collect::<Vec<_>>()).await {
        Some(frames) => Answer::from_parts(head, Body::new(StreamBody::new(stream::iter(frames)))),
        None => Status::from(STOPPED).into_http(),
    }
}

//! Encodes the streams whose messages may be large.
//!
//! tonic keeps a buffer of the size of a stream's largest message until the stream ends, so 3,000 idle watchers of a large
//! value would keep gigabytes. Simulated messages are values, and are not encoded.

use balsa_budget::{Account, Budget, Reservation};
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use std::sync::Arc;
use tonic::{Response, Status};

type Messages<M> = BoxStream<'static, Result<M, Status>>;

type Queue<M> = Messages<Arc<Outgoing<M>>>;

/// A message for one stream or for many. It is encoded only once.
pub struct Outgoing<M> {
    pub message: M,
    /// What was reserved for it. That is released once the message is encoded.
    pub memory: Option<Arc<Reservation>>,
    #[cfg(not(madsim))]
    framed: std::sync::OnceLock<bytes::Bytes>,
}

impl<M> Outgoing<M> {
    pub fn new(message: M, memory: Option<Arc<Reservation>>) -> Arc<Outgoing<M>> {
        Arc::new(Outgoing {
            message,
            memory,
            #[cfg(not(madsim))]
            framed: std::sync::OnceLock::new(),
        })
    }
}

fn unencoded<M: Clone + Send + Sync + 'static>(queue: Queue<M>) -> Messages<M> {
    queue.map_ok(|outgoing| outgoing.message.clone()).boxed()
}

/// A large message waits for `memory` before it is encoded.
pub fn respond<M: prost::Message + Clone + 'static>(
    messages: Messages<M>,
    memory: Option<(Budget, Account)>,
) -> Response<Messages<M>> {
    respond_reserved(messages.map_ok(|message| Outgoing::new(message, None)).boxed(), memory)
}

#[cfg(madsim)]
pub fn respond_reserved<M: Clone + Send + Sync + 'static>(
    messages: Queue<M>,
    _: Option<(Budget, Account)>,
) -> Response<Messages<M>> {
    Response::new(unencoded(messages))
}

#[cfg(not(madsim))]
pub use encoded::{respond_reserved, take_over};

#[cfg(not(madsim))]
mod encoded {
    use super::super::request_size::PREFIX_LEN;
    use super::super::transport::{trailers, Answer};
    use super::*;
    use bytes::{BufMut, Bytes};
    use futures::{stream, FutureExt};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use parking_lot::Mutex;
    use prost::Message;
    use tonic::body::Body;

    /// Messages that are ready share a frame up to this size.
    const BATCH_BYTES: usize = 32 << 10;

    /// Carries the messages past the generated code, among the response's extensions.
    #[derive(Clone)]
    struct Diverted(Arc<dyn Fn() -> Body + Send + Sync>);

    /// Like [`respond`], but a message that has reserved its own memory does not wait for more.
    pub fn respond_reserved<M: Message + Clone + 'static>(
        messages: Queue<M>,
        memory: Option<(Budget, Account)>,
    ) -> Response<Messages<M>> {
        let shared = Arc::new(Mutex::new(Some(messages)));
        let take = move || shared.lock().take().unwrap_or_else(|| stream::empty().boxed());
        let plain = stream::iter(std::iter::once_with(take.clone())).flatten();
        let mut response = Response::new(unencoded(plain.boxed()));
        response.extensions_mut().insert(Diverted(Arc::new(move || {
            let encoder = Encoder { messages: take(), peeked: None, memory: memory.clone() };
            Body::new(StreamBody::new(
                stream::unfold(Some(encoder), |it| async { Some(it?.next_frame().await) }).fuse(),
            ))
        })));
        response
    }

    /// Replaces the body of a response from [`respond`].
    pub fn take_over(mut answer: Answer) -> Answer {
        match answer.extensions_mut().remove::<Diverted>() {
            Some(Diverted(body)) => answer.map(|_| body()),
            None => answer,
        }
    }

    struct Encoder<M> {
        messages: Queue<M>,
        peeked: Option<Option<Result<Arc<Outgoing<M>>, Status>>>,
        memory: Option<(Budget, Account)>,
    }

    impl<M: Message> Encoder<M> {
        async fn next_frame(mut self) -> (Result<Frame<Bytes>, Status>, Option<Self>) {
            let next = match self.peeked.take() {
                Some(next) => next,
                None => self.messages.next().await,
            };
            let mut last = match next.unwrap_or_else(|| Err(Status::ok(""))) {
                Ok(first) => first,
                Err(status) => return (trailers(&status), None),
            };
            // `metering` counts the frame from its return on.
            let (mut len, mut reserved) = (last.framed_len(), last.memory.clone());
            if let Some((budget, account)) = self.memory.as_ref().filter(|_| len > BATCH_BYTES) {
                while reserved.is_none() {
                    reserved = budget.take(account, len).await.ok().map(Arc::new);
                }
                budget.await_turn(len).await;
            }
            let mut frame = Vec::new();
            while len < BATCH_BYTES && self.peeked.is_none() {
                match self.messages.next().now_or_never() {
                    Some(Some(Ok(next))) if next.framed_len() <= BATCH_BYTES => {
                        len += next.framed_len();
                        std::mem::replace(&mut last, next).append_to(&mut frame);
                    }
                    Some(other) => self.peeked = Some(other),
                    None => break,
                }
            }
            if frame.is_empty() {
                return (Ok(Frame::data(last.framed())), Some(self));
            }
            last.append_to(&mut frame);
            (Ok(Frame::data(frame.into())), Some(self))
        }
    }

    impl<M: Message> Outgoing<M> {
        fn framed_len(&self) -> usize {
            self.framed.get().map_or_else(|| PREFIX_LEN + self.message.encoded_len(), Bytes::len)
        }

        fn framed(&self) -> Bytes {
            let encode = || {
                let mut frame = Vec::new();
                append(&self.message, &mut frame);
                frame.into()
            };
            self.framed.get_or_init(encode).clone()
        }

        fn append_to(self: Arc<Self>, frame: &mut Vec<u8>) {
            match Arc::strong_count(&self) {
                1 => append(&self.message, frame),
                _ => frame.extend_from_slice(&self.framed()),
            }
        }
    }

    fn append(message: &impl Message, frame: &mut Vec<u8>) {
        let len = message.encoded_len();
        frame.reserve(PREFIX_LEN + len);
        frame.put_u8(0); // not compressed
        frame.put_u32(len as u32);
        message.encode(frame).expect("a vector grows");
    }

    #[cfg(test)]
    mod tests {
        use super::*;
        use http_body_util::BodyExt;

        #[tokio::test]
        async fn small_messages_share_a_frame_a_large_one_waits_for_memory_and_the_status_comes_last() {
            let (budget, account) = (Budget::new(balsa_budget::resource::KEY_RESPONSES), Account::default());
            let all = crate::stub::serving::exhaust(&budget);
            let messages = [Ok("a".to_owned()), Ok("b".into()), Ok("c".repeat(100_000)), Err(Status::aborted(""))];
            let mut answer = Answer::default();
            *answer.extensions_mut() = respond(stream::iter(messages).boxed(), Some((budget, account))).into_parts().2;
            let mut body = take_over(answer).into_body();
            assert_eq!(
                body.frame().await.unwrap().unwrap().into_data().unwrap(),
                "\0\0\0\0\x03\n\x01a\0\0\0\0\x03\n\x01b"
            );
            assert!(body.frame().now_or_never().is_none());
            drop(all);
            let rest = body.collect().await.unwrap();
            assert_eq!(Status::from_header_map(rest.trailers().unwrap()).unwrap().code(), tonic::Code::Aborted);
            assert_eq!(rest.to_bytes().len(), 100_009);
        }
    }
}

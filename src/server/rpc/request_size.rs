//! Checks every request against the size limit before memory is allocated for it.
//!
//! The transport has its own limit, but rejects with a bare status, which does not tell the client that the request did
//! not happen. This module reads each message's length prefix as the bytes arrive, and fails the request with a Balsa
//! error at the first that is too large. The declared length is used only to refuse. A message with too many
//! [elements](super::elements) fails the request before its last bytes reach the decoder.
//!
//! Simulated messages are values without a length prefix, so only the other limits apply to them.

use super::elements::{may_exceed, RequestType};
use super::errors::CallError;
use super::RequestLimit;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use tonic::body::Body;
use tonic::Status;

/// What gRPC puts before each message: whether it is compressed, and four bytes of length, highest first.
pub const PREFIX_LEN: usize = 5;
/// The first byte of a prefix. Compressed requests are not supported.
pub const NOT_COMPRESSED: u8 = 0;

/// The same request, checked as it arrives.
pub(super) fn bounded(body: Body, limit: RequestLimit, with_lists: Option<RequestType>) -> Body {
    let lengths = Lengths { bytes_max: limit.bytes_max, with_lists, ..Lengths::default() };
    Body::new(BoundedBody { body, lengths, refusal: limit.refusal })
}

/// A request's bytes on their way in.
struct BoundedBody {
    body: Body,
    lengths: Lengths,
    refusal: fn(CallError) -> Status,
}

impl HttpBody for BoundedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &polled {
            let passed = frame.data_ref().map_or(Ok(()), |data| self.lengths.pass(data));
            if let Err(error) = passed {
                return Poll::Ready(Some(Err((self.refusal)(error))));
            }
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Follows the messages of a request, whatever pieces it arrives in.
#[derive(Default)]
struct Lengths {
    bytes_max: usize,
    with_lists: Option<RequestType>,
    prefix: [u8; PREFIX_LEN],
    /// Bytes of the prefix that are here.
    prefix_len: usize,
    /// Bytes of the present message that are still to come.
    message_left: usize,
    /// A copy of the present message so far, if its elements must be counted.
    counted: Option<(RequestType, Vec<u8>)>,
}

impl Lengths {
    /// Takes note of the next bytes.
    ///
    /// # Errors
    /// If they hold the length of a message that is too large, or complete one with too many elements.
    fn pass(&mut self, mut bytes: &[u8]) -> Result<(), CallError> {
        while !bytes.is_empty() {
            let skipped = self.message_left.min(bytes.len());
            self.message_left -= skipped;
            if let Some((request_type, message)) = &mut self.counted {
                message.extend_from_slice(&bytes[..skipped]);
                if self.message_left == 0 {
                    request_type.check(message)?;
                    self.counted = None;
                }
            }
            bytes = &bytes[skipped..];
            let taken = (PREFIX_LEN - self.prefix_len).min(bytes.len());
            self.prefix[self.prefix_len..self.prefix_len + taken].copy_from_slice(&bytes[..taken]);
            self.prefix_len += taken;
            bytes = &bytes[taken..];
            if self.prefix_len == PREFIX_LEN {
                self.prefix_len = 0;
                self.message_left = message_len(self.prefix, self.bytes_max)?;
                let must_count = self.prefix[0] == NOT_COMPRESSED && may_exceed(self.message_left);
                self.counted = self.with_lists.filter(|_| must_count).map(|request_type| (request_type, Vec::new()));
            }
        }
        Ok(())
    }
}

/// The length that a prefix declares.
///
/// # Errors
/// If it exceeds `limit`.
pub fn message_len(prefix: [u8; PREFIX_LEN], limit: usize) -> Result<usize, CallError> {
    let [_, length @ ..] = prefix;
    let (actual, limit) = (u64::from(u32::from_be_bytes(length)), limit as u64);
    match actual > limit {
        true => Err(CallError::RequestTooLarge { actual, limit }),
        false => Ok(actual as usize),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::limits::{REQUEST_BYTES_MAX, REQUEST_ELEMENTS_MAX};
    use http_body_util::{BodyExt, Full};

    fn lengths() -> Lengths {
        let with_lists = RequestType::with_lists("/etcdserverpb.KV/Txn");
        Lengths { bytes_max: REQUEST_BYTES_MAX, with_lists, ..Lengths::default() }
    }

    fn message(len: usize) -> Vec<u8> {
        [&[0], (len as u32).to_be_bytes().as_slice(), &vec![0xff; len]].concat()
    }

    fn pass_in_pieces(bytes: &[u8], piece: usize) -> Result<(), CallError> {
        let mut lengths = lengths();
        bytes.chunks(piece).try_for_each(|piece| lengths.pass(piece))
    }

    #[test]
    fn each_message_is_measured_whatever_pieces_it_comes_in() {
        let good = [message(0), message(1), message(300), message(0), message(7)].concat();
        let over = [0, 0, 0x40, 0, 1]; // one byte over 4 MiB
        for piece in [1, 2, 3, 4, 5, 6, 7, 64, 10_000] {
            assert!(pass_in_pieces(&good, piece).is_ok());
            let refused = pass_in_pieces(&[good.as_slice(), &over].concat(), piece);
            let limit = REQUEST_BYTES_MAX as u64;
            assert!(
                matches!(refused, Err(CallError::RequestTooLarge { actual, limit: l }) if actual == limit + 1 && l == limit)
            );
        }
    }

    #[test]
    fn the_bound_itself_is_allowed_and_a_length_alone_decides() {
        assert!(Lengths { with_lists: None, ..lengths() }.pass(&message(REQUEST_BYTES_MAX)).is_ok());
        assert!(lengths().pass(&[1, 0xff, 0xff, 0xff]).is_ok(), "not all of the length is here");
        assert!(lengths().pass(&[1, 0xff, 0xff, 0xff, 0xff]).is_err());
    }

    #[test]
    fn the_elements_of_each_message_are_counted_whatever_pieces_it_comes_in() {
        let framed = |elements: usize| {
            [&[0], (2 * elements as u32).to_be_bytes().as_slice(), &b"\x12\0".repeat(elements)].concat()
        };
        let good = [framed(REQUEST_ELEMENTS_MAX), framed(1), framed(REQUEST_ELEMENTS_MAX)].concat();
        let bad = [framed(1), framed(REQUEST_ELEMENTS_MAX + 1)].concat();
        for piece in [7, 200_005, 1 << 20] {
            assert!(pass_in_pieces(&good, piece).is_ok());
            assert!(matches!(pass_in_pieces(&bad, piece), Err(CallError::TooManyElements { .. })));
        }
    }

    #[tokio::test]
    async fn a_request_fails_at_a_message_that_is_too_large() {
        let body = Body::new(Full::new(Bytes::from([message(20), vec![0, 0, 0x40, 0, 1]].concat())));
        let limit = RequestLimit { bytes_max: REQUEST_BYTES_MAX, refusal: Status::from };
        assert_eq!(bounded(body, limit, None).collect().await.unwrap_err().code(), tonic::Code::InvalidArgument);
    }
}

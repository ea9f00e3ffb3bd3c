//! The server's side of every unary call: one message in, one message out.
//!
//! tonic treats such a call as two streams, each with a buffer of 8 KiB, and compiles that code again for each pair of
//! message types. For a small request that costs as much as Balsa's own work. The generator makes the calls use this module.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::{HeaderMap, HeaderValue, CONTENT_TYPE, TE};
use http_body::{Body, Frame};
use prost::Message;
use std::future::poll_fn;
use std::pin::{pin, Pin};
use std::task::{Context, Poll};
use tonic::codegen::StdError;
use tonic::metadata::{MetadataMap, MetadataValue, GRPC_CONTENT_TYPE};
use tonic::{Extensions, Request, Response, Status};

/// Whether the message is compressed, and four bytes of length.
const PREFIX_LEN: usize = 5;
/// gRPC's usual limit.
const DEFAULT_BYTES_MAX: usize = 4 << 20;

/// Waits for the end of a request, and returns its first message.
pub async fn receive<B>(request: http::Request<B>, bytes_max: Option<usize>) -> Result<Request<Bytes>, Status>
where
    B: Body<Error: Into<StdError>>,
{
    let (head, body) = request.into_parts();
    let (mut body, mut framed) = (pin!(body), BytesMut::new());
    // Known once the prefix is here.
    let mut framed_len: Option<usize> = None;
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        let Ok(data) = frame.map_err(|error| Status::from_error(error.into()))?.into_data() else { break };
        let missing = framed_len.map_or(usize::MAX, |len| len.saturating_sub(framed.len()));
        // A copy, because a slice would keep the connection's whole buffer.
        framed.put(data.take(missing));
        if let (None, Some(prefix)) = (framed_len, framed.first_chunk()) {
            let len = PREFIX_LEN + declared_len(*prefix, bytes_max.unwrap_or(DEFAULT_BYTES_MAX))?;
            framed.reserve(len.saturating_sub(framed.len()));
            framed_len = Some(len);
        }
    }
    let Some(len) = framed_len.filter(|len| *len <= framed.len()) else {
        return Err(Status::internal("the request ended before its message was complete"));
    };
    let message = framed.freeze().slice(PREFIX_LEN..len);
    Ok(Request::from_parts(MetadataMap::from_headers(head.headers), head.extensions, message))
}

fn declared_len([compression, len @ ..]: [u8; PREFIX_LEN], bytes_max: usize) -> Result<usize, Status> {
    if compression != 0 {
        let mut status = Status::unimplemented("compressed requests are not supported");
        status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        return Err(status);
    }
    match u32::from_be_bytes(len) as usize {
        len if len > bytes_max => {
            Err(Status::out_of_range(format!("the message has {len} bytes; the limit is {bytes_max}")))
        }
        len => Ok(len),
    }
}

pub fn decode<M: Message + Default>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Request::from_parts(metadata, extensions, message))
}

/// The message is encoded when the body is first polled, so a caller can choose the thread for a large one.
pub fn respond<M: Message + 'static>(reply: Result<Response<M>, Status>) -> http::Response<tonic::body::Body> {
    match reply.map(Response::into_parts) {
        Ok((metadata, message, extensions)) => response_of(metadata, Box::new(message), extensions),
        Err(status) => status.into_http(),
    }
}

fn response_of(
    metadata: MetadataMap,
    message: Box<dyn Framed>,
    extensions: Extensions,
) -> http::Response<tonic::body::Body> {
    let mut headers = metadata.into_headers();
    // A response that another node gave has its trailers here.
    if !headers.is_empty() {
        for name in [TE, Status::GRPC_STATUS, Status::GRPC_MESSAGE] {
            headers.remove(name);
        }
    }
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    let mut response = http::Response::new(tonic::body::Body::new(Unsent::Message(message)));
    *response.version_mut() = http::Version::HTTP_2;
    *response.headers_mut() = headers;
    *response.extensions_mut() = extensions;
    response
}

trait Framed: Send {
    /// The message with its prefix.
    fn framed(&self) -> Result<Bytes, Status>;
}

impl<M: Message> Framed for M {
    fn framed(&self) -> Result<Bytes, Status> {
        let len =
            u32::try_from(self.encoded_len()).map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
        let mut framed = Vec::with_capacity(PREFIX_LEN + len as usize);
        framed.put_u8(0);
        framed.put_u32(len);
        self.encode_raw(&mut framed);
        Ok(framed.into())
    }
}

/// The next frame of a response.
enum Unsent {
    Message(Box<dyn Framed>),
    Trailers,
    Nothing,
}

impl Body for Unsent {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut trailers = HeaderMap::new();
        match std::mem::replace(&mut *self, Unsent::Nothing) {
            Unsent::Message(message) => match message.framed() {
                Ok(framed) => {
                    *self = Unsent::Trailers;
                    return Poll::Ready(Some(Ok(Frame::data(framed))));
                }
                Err(status) => status.add_header(&mut trailers)?,
            },
            Unsent::Trailers => drop(trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"))),
            Unsent::Nothing => return Poll::Ready(None),
        }
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Unsent::Nothing)
    }
}

//! One copy of tonic's code for a client's unary calls that are not on a hot path.
//!
//! tonic is generic over the message types, so each call would compile its framing and error handling again. Here messages
//! are boxed instead. The generator makes the calls use this module; the bytes and the errors stay the same.

use prost::Message;
use std::any::Any;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body, Bytes, StdError};
use tonic::{Request, Response, Status};
use tonic_prost::{ProstDecoder, ProstEncoder};

type Incoming = Box<dyn Any + Send + Sync>;
type Outgoing = Box<dyn Encodable>;

pub trait Encodable: Send + Sync {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<M: Message> Encodable for M {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        ProstEncoder::new(BufferSettings::default()).encode(*self, buffer)
    }
}

/// Encodes any message, and decodes one type.
#[derive(Clone, Copy)]
pub struct BoxCodec(fn(&mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status>);

impl BoxCodec {
    fn decoding<M: Message + Default + 'static>() -> BoxCodec {
        BoxCodec(|buffer| {
            let message = ProstDecoder::<M>::new(BufferSettings::default()).decode(buffer)?;
            Ok(message.map(|message| Box::new(message) as Incoming))
        })
    }
}

impl Codec for BoxCodec {
    type Encode = Outgoing;
    type Decode = Incoming;
    type Encoder = BoxCodec;
    type Decoder = BoxCodec;

    fn encoder(&mut self) -> BoxCodec {
        *self
    }

    fn decoder(&mut self) -> BoxCodec {
        *self
    }
}

impl Encoder for BoxCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_into(buffer)
    }
}

impl Decoder for BoxCodec {
    type Item = Incoming;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
        self.0(buffer)
    }
}

fn unbox<M: 'static>(message: Incoming) -> M {
    *message.downcast().expect("the call's own codec decoded it")
}

pub async fn call<T, M, R>(client: &mut Grpc<T>, request: Request<M>, path: PathAndQuery) -> Result<Response<R>, Status>
where
    T: GrpcService<tonic::body::Body, ResponseBody: Body<Data = Bytes, Error: Into<StdError>> + Send + 'static>,
    M: Message + 'static,
    R: Message + Default + 'static,
{
    let request = request.map(|message| Box::new(message) as Outgoing);
    Ok(client.unary(request, path, BoxCodec::decoding::<R>()).await?.map(unbox))
}

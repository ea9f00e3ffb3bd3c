//! Code shared by the two gRPC protocols, `balsa.v1` and etcd's: the entry point, size limits, deadlines and error
//! details.

pub mod deadline;
#[cfg(not(madsim))]
pub mod elements;
mod entrance;
pub mod errors;
#[cfg(not(madsim))]
mod login_end;
#[cfg(not(madsim))]
mod lost_responses;
#[cfg(not(madsim))]
pub mod metering;
#[cfg(not(madsim))]
pub mod request_size;
#[cfg(not(madsim))]
mod routes;
pub mod streaming;
#[cfg_attr(madsim, path = "simulated.rs")]
pub mod transport;

pub use entrance::{Entrance, Handler, Protocol};

/// The HTTP/2 window of a client's stream: a few batches.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;

/// A protocol's limit on the size of a request's messages.
#[derive(Clone, Copy)]
pub struct RequestLimit {
    pub bytes_max: usize,
    /// The status for a message that is refused before it is decoded.
    pub refusal: fn(errors::CallError) -> tonic::Status,
}

/// What the handler of a call returns.
pub type Reply<T> = Result<tonic::Response<T>, tonic::Status>;

impl<M: prost::Message> crate::service::ResponseSize for M {
    fn encoded_bytes(&self) -> usize {
        self.encoded_len()
    }
}

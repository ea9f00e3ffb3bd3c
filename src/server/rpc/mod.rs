//! What the two protocols over gRPC share, `balsa.v1` and etcd's: the way in, the bounds on a request's size and time, and
//! the details of errors.

pub mod deadline;
mod entrance;
pub mod errors;
#[cfg(not(madsim))]
pub mod request_size;
#[cfg_attr(madsim, path = "simulated.rs")]
pub mod transport;

pub use entrance::{Entrance, Handler, Protocol};

/// What the handler of a call returns.
pub type Reply<T> = Result<tonic::Response<T>, tonic::Status>;

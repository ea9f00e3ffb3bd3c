//! The messages and services of `balsa.v1`, for programs that call or mock a server directly.
//!
//! They are frozen at the first release: they are generated from `proto/released/balsa/v1/balsa.proto`, which never
//! changes. All later servers understand them. A program that needs newer fields generates its own code from
//! `proto/balsa/v1/balsa.proto`.

pub use balsa_wire::released::*;
use prost::Message;

/// Makes the client's own types from these messages as it makes them from today's, which have the same bytes.
macro_rules! becomes {
    ($($message:ident => $own:ident),* $(,)?) => {$(
        impl From<self::$message> for super::$own {
            fn from(released: self::$message) -> super::$own {
                let bytes = released.encode_to_vec();
                let today = balsa_common::wire::$message::decode(&bytes[..]);
                today.expect("today's messages read what the released ones write").into()
            }
        }
    )*};
}

becomes! {
    Topic => Topic,
    Partition => Partition,
    StatusResponse => ClusterStatus,
    NodeStatus => NodeStatus,
    PartitionStatus => PartitionStatus,
}

//! The messages and services of the client protocol, generated from the current `proto/balsa/v1/balsa.proto`.
//!
//! They grow with the protocol, and a new field breaks programs that construct the type. Library users therefore get
//! the frozen types of the first release, `client::wire`. All code in this repository uses these.
#![allow(missing_docs, clippy::all)]

tonic::include_proto!("balsa.v1");

/// The descriptors of all services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/balsa.v1.bin"));

/// The paths of all calls that clients can make, etcd's too.
pub const CALLS: &[&str] = include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// The command line's own calls, from `proto/balsa/internal/`.
#[cfg(not(madsim))]
pub mod internal {
    tonic::include_proto!("balsa.internal");

    /// Their descriptors, which reflection does not serve.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/balsa.internal.bin"));
}

/// etcd's API, from `proto/etcd/`.
pub mod etcd {
    /// Keys and their changes.
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    /// Users and roles, as far as requests name them.
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    /// Most of it.
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    /// Locks.
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
    /// Elections.
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }

    /// The descriptors of all of it.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.bin"));
}

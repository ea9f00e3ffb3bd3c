//! The messages and gRPC services that are generated from `proto/`. It imports no other crate of Balsa.
//!
//! The types of `balsa.v1` grow with the protocol, and a new field breaks programs that construct them. Library users
//! therefore get the frozen types of the first release, [`released`]. All code in this repository uses the current ones.
#![allow(missing_docs, clippy::all)]

mod permissions;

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

/// Messages between nodes, from `proto/balsa/peers/`.
#[cfg(feature = "peers")]
pub mod peers {
    tonic::include_proto!("balsa.peers");
}

/// `balsa.v1` as the first release had it, from `proto/released/`.
#[cfg(not(madsim))]
pub mod released {
    tonic::include_proto!("released/balsa.v1");

    /// The descriptors of these services, for reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/released/balsa_descriptor.bin"));
}

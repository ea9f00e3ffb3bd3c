//! The messages and gRPC services that are generated from `proto/`. After a change there, run
//! `cargo generate-proto`. This crate imports no other crate of Balsa.
#![allow(missing_docs, clippy::all)]

mod permissions;
#[cfg(not(madsim))]
mod shared;
#[cfg(not(madsim))]
mod unary;

macro_rules! generated {
    ($package:literal) => {
        #[cfg(not(madsim))]
        include!(concat!("../../proto/generated/", $package, ".rs"));
        #[cfg(madsim)]
        include!(concat!("../../proto/generated/sim/", $package, ".rs"));
    };
}

generated!("balsa.v1");

/// The descriptors of all services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../../proto/generated/balsa.v1.bin");

/// The paths of all calls that clients can make, etcd's too.
pub const CALLS: &[&str] = include!("../../proto/generated/calls.rs");

/// The command line's own calls, from `proto/balsa/internal/`.
pub mod internal {
    generated!("balsa.internal");

    /// Their descriptors, which reflection does not serve.
    pub const DESCRIPTORS: &[u8] = include_bytes!("../../proto/generated/balsa.internal.bin");
}

/// etcd's API, from `proto/etcd/`.
pub mod etcd {
    /// Keys and their changes.
    pub mod mvccpb {
        generated!("mvccpb");
    }
    /// Users and roles, as far as requests name them.
    pub mod authpb {
        generated!("authpb");
    }
    /// Most of it.
    pub mod etcdserverpb {
        generated!("etcdserverpb");
    }
    /// Locks.
    pub mod v3lockpb {
        generated!("v3lockpb");
    }
    /// Elections.
    pub mod v3electionpb {
        generated!("v3electionpb");
    }

    /// The descriptors of all of it.
    pub const DESCRIPTORS: &[u8] = include_bytes!("../../proto/generated/etcd.bin");
}

/// Messages between nodes, from `proto/balsa/peers/`.
#[cfg(feature = "peers")]
pub mod peers {
    generated!("balsa.peers");
}

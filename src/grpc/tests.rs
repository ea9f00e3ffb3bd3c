//! The calls of `balsa.v1` on a stub node, and through them the operations of the service.

mod append;
mod read;
mod stream;

use super::stub::*;
use super::GrpcService;
use balsa_common::ids::GroupId;
use balsa_common::wire::{self, Reason};
use balsa_server::stub::callers::right;
use balsa_server::stub::serving::*;
use balsa_server::stub::{at_once, settle};
use prost::Message;
use tonic::{Request, Status};

const CATALOG: GroupId = GroupId::CATALOG;

fn calls(node: &ServingNode) -> GrpcService {
    GrpcService { service: node.service.clone() }
}

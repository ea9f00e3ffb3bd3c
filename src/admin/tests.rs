//! These services on a stub node, and through them the operations of the service.

mod access;
mod cluster;
mod figures;
mod forwarding;
mod nodes;
mod replicas;
mod topics;
mod unary;

use super::AdminService;
use balsa_common::ids::GroupId;
use balsa_common::wire::{self, Reason};
use balsa_grpc::stub::*;
use balsa_grpc::GrpcService;
use balsa_server::stub::callers::right;
use balsa_server::stub::serving::*;
use balsa_server::stub::{at_once, settle};
use prost::Message;
use std::future::Future;
use tonic::Request;

const CATALOG: GroupId = GroupId::CATALOG;

fn calls(node: &ServingNode) -> AdminService {
    AdminService { service: node.service.clone() }
}

fn record_calls(node: &ServingNode) -> GrpcService {
    GrpcService { service: node.service.clone() }
}

//! Who a caller is, what it may do, and what is written down of it, on a stub node.

mod audit;
mod changes;
mod judging;
mod logins;
mod operations;

use crate::arrival::Proof;
use crate::service::{Service, ServiceError};
use crate::stub::callers::grant;
use crate::stub::serving::ServingNode;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_common::ids::GroupId;
use AccessChange::{AddRole, AddUser, SwitchKeys, SwitchRest};

const NO_NAME: &str = "authentication is required, but the request has no credentials";

/// A node alone with all rights on, the administrator `admin`, and these changes.
async fn guarded(changes: impl Into<Vec<AccessChange>>) -> ServingNode {
    let stub = ServingNode::among(1).await;
    stub.administer([changes.into(), vec![SwitchKeys(true), SwitchRest(true)]].concat()).await;
    stub
}

/// The words of an error, or `ok`.
fn outcome<T>(result: Result<T, ServiceError>) -> String {
    result.map_or_else(|error| error.to_string(), |_| "ok".into())
}

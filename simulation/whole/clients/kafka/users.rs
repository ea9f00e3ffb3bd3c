//! The lifecycle of a user, as managed by Kafka's tools: set a password and an ACL, log in, and delete both.
//!
//! A node without a quorum describes users from its local state, so each step is checked on the node that performed it.

use super::super::Client;
use super::connection::Connection;
use super::{done, to_any};
use crate::rule;
use balsa::access::ITERATIONS_ALLOWED;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::Bytes;

const SHA_256: i8 = 1;
const TOPIC: i8 = 2;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const ALLOW: i8 = 3;

/// For a client that may administer the cluster.
pub async fn life_of_user(client: &mut Client, name: &str) -> Option<()> {
    client.began("operation.kafka-users", &[]);
    let at = &mut to_any(client).await?;
    let upsertion = CredentialUpsertion {
        name: name.into(),
        mechanism: SHA_256,
        iterations: *ITERATIONS_ALLOWED.start() as i32,
        salt: Bytes::from_static(b"salt"),
        salted_password: Bytes::from_static(&[7; 32]),
    };
    let request = AlterCredentialsRequest { deletions: Vec::new(), upsertions: vec![upsertion] };
    done(at.ask(&request).await?.results[0].error_code)?;
    expect_password(client, at, name, true).await?;
    log_in_wrongly(client, name).await?;
    life_of_right(client, at, name).await?;
    let components = vec![QuotaFilter { entity_type: "user".into(), match_type: 1, name: Some(name.into()) }];
    at.ask(&DescribeQuotasRequest { components, strict: true }).await?;
    let deletions = vec![CredentialDeletion { name: name.into(), mechanism: SHA_256 }];
    done(at.ask(&AlterCredentialsRequest { deletions, upsertions: Vec::new() }).await?.results[0].error_code)?;
    expect_password(client, at, name, false).await
}

async fn expect_password(client: &Client, at: &mut Connection, name: &str, due: bool) -> Option<()> {
    let request = DescribeCredentialsRequest { users: Some(vec![UserName { name: name.into() }]) };
    let user = at.ask(&request).await?.results.pop()?;
    client.expect(rule::AS_MODELLED, user.credential_infos.is_empty() != due, || format!("is told {user:?}"));
    Some(())
}

async fn log_in_wrongly(client: &mut Client, name: &str) -> Option<()> {
    let at = &mut to_any(client).await?;
    done(at.ask_from(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).await?.error_code)?;
    let answer = at.ask(&SaslAuthenticateRequest { auth_bytes: format!("\0{name}\0a guess").into() }).await?;
    client.expect(rule::RIGHTS_HOLD, answer.error_code != errors::NONE, || format!("logs in as {name} by a guess"));
    Some(())
}

async fn life_of_right(client: &Client, at: &mut Connection, name: &str) -> Option<()> {
    let (principal, host) = (format!("User:{name}"), "*".to_owned());
    let filter = AclFilter {
        resource_type_filter: TOPIC,
        resource_name_filter: Some(name.into()),
        pattern_type_filter: PREFIXED,
        principal_filter: Some(principal.clone()),
        host_filter: Some(host.clone()),
        operation: READ,
        permission_type: ALLOW,
    };
    let creation = AclCreation {
        resource_type: TOPIC,
        resource_name: name.into(),
        resource_pattern_type: PREFIXED,
        principal,
        host,
        operation: READ,
        permission_type: ALLOW,
    };
    done(at.ask_from(1, &CreateAclsRequest { creations: vec![creation] }).await?.results[0].error_code)?;
    expect_rights(client, at, &filter, 1).await?;
    done(at.ask_from(1, &DeleteAclsRequest { filters: vec![filter.clone()] }).await?.filter_results[0].error_code)?;
    expect_rights(client, at, &filter, 0).await
}

async fn expect_rights(client: &Client, at: &mut Connection, filter: &AclFilter, due: usize) -> Option<()> {
    let found = at.ask_from(1, filter).await?;
    done(found.error_code)?;
    client.expect(rule::AS_MODELLED, found.resources.len() == due, || format!("made {due} rights; {found:?}"));
    Some(())
}

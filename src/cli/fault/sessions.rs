//! Faults of clients' sessions: a lease expires, or a consumer group loses its members. They use the cluster's ordinary API.

use super::observer::Observer;
use crate::local::{administrator, ClusterDir, ADMINISTRATOR};
use balsa_client::json_record::exact_id;
use balsa_client::{Client, ClientOptions, KeyRange};
use balsa_terminal::credentials::Credentials;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use serde_json::json;

/// Uses the directory's administrator, if it has one.
fn client(cluster: &ClusterDir, common: &Common) -> Result<Client, Failure> {
    let options = ClientOptions { timeout: common.timeout, ..ClientOptions::default() };
    match cluster.credentials() {
        Some(file) => administrator(&Credentials::read(&file)?, cluster.servers(), options),
        None => Common { servers: cluster.servers(), ..common.clone() }.client_with(options),
    }
}

/// `name` is a key, or a lock or election whose holder has a key below it.
pub(super) async fn expire_lease(cluster: &ClusterDir, common: &Common, name: &str) -> Result<(), Failure> {
    let keys = client(cluster, common)?.keys();
    let mut entry = keys.get(name.to_owned()).await?;
    if entry.as_ref().is_none_or(|it| it.lease == 0) {
        // A lock's keys are named after their leases. Others below it may be of other locks.
        let below = keys.read(&KeyRange::prefix(format!("{name}/")), None, None).await?.keys.into_iter();
        let contenders = below.filter(|it| it.lease != 0 && !it.key[name.len() + 1..].contains(&b'/'));
        entry = contenders.min_by_key(|it| it.created).or(entry);
    }
    let entry =
        entry.ok_or_else(|| Failure::not_found(format!("{name:?} is neither a key nor a lock that is held")))?;
    let key = String::from_utf8_lossy(&entry.key);
    if entry.lease == 0 {
        return Err(Failure::precondition(format!("the key {key:?} has no lease")));
    }
    keys.revoke_lease(entry.lease).await?;
    let text = format!("lease {:016x} has expired, and {key:?} with it", entry.lease);
    common.print(json!({"key": key, "lease": exact_id(entry.lease)}), &text)
}

pub(super) async fn rebalance(
    cluster: &ClusterDir,
    observer: &Observer<'_>,
    common: &Common,
    name: &str,
) -> Result<(), Failure> {
    let group = client(cluster, common)?.consumer_group(name).await?;
    let group = group.ok_or_else(|| Failure::not_found(format!("there is no consumer group {name:?}")))?;
    if group.is_share_group || group.members.is_empty() {
        let why = if group.is_share_group { "is a share group" } else { "has no members" };
        return Err(Failure::precondition(format!("{name:?} {why}, so it cannot rebalance")));
    }
    let coordinator = observer.leader(":consumers", 0).await?;
    if !cluster.ids().contains(&coordinator) {
        return Err(Failure::precondition(format!("the coordinator, node {coordinator}, is not part of `balsa up`")));
    }
    let mut settings = vec![("bootstrap.servers", cluster.client_address(coordinator))];
    if let Some(file) = cluster.credentials() {
        let Credentials { password, tls_ca, .. } = Credentials::read(&file)?;
        settings.extend([
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.ca.location", tls_ca.unwrap_or_default().display().to_string()),
            ("sasl.mechanism", "PLAIN".to_owned()),
            ("sasl.username", ADMINISTRATOR.to_owned()),
            ("sasl.password", password.unwrap_or_default()),
        ]);
    }
    let members = Vec::from_iter(group.members.into_iter().map(|member| member.id));
    balsa_mirror::remove_members(settings, name, members.clone()).await?;
    let text = format!("{name} has lost {}, who must join again", counted(members.len() as u64, "member"));
    common.print(json!({"group": name, "members": members}), &text)
}

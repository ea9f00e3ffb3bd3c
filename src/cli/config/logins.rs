//! Checks that a node which serves only clients with a login would not shut out its cluster's clients.
//!
//! A running node's files cannot be read reliably, so this asks the cluster, with the node's own certificate.

use super::check::{has_files, Findings};
use balsa_client::{Client, ClientError, ClientOptions, KeyRange, Reason};
use balsa_common::level::Level;
use balsa_common::telemetry::{chain, silent_logger};
use balsa_node::config::NodeConfig;
use balsa_server::tls::Tls;
use std::sync::Arc;
use std::time::Duration;

/// Every node that has run at this level has refused such clients already.
const LEVEL_OF_CLOSED_LISTENERS: Level = Level(7);
const TIMEOUT: Duration = Duration::from_secs(3);
const CHOICES: &str = "turn permissions on (`balsa manual security/switching-permissions-on`), or set \
     insecure_beyond_loopback = true if the network is trusted";

impl Findings {
    pub(super) async fn check_logins(&mut self, config: &NodeConfig, level: Option<Level>) {
        const REFUSED: &str = "the node listens beyond loopback, so it refuses clients without a login";
        if !has_files(&config.data_dir) {
            if config.join.is_empty() && config.initial_administrator.is_none() {
                self.warnings.push(format!(
                    "{REFUSED}; set initial_administrator (`balsa manual security/the-first-administrator`)"
                ));
            }
            return;
        }
        match are_permissions_on(config).await {
            Ok(true) => {}
            Ok(false) => self.errors.push(format!("{REFUSED}, but the cluster's permissions are off; {CHOICES}")),
            Err(_) if config.initial_administrator.is_some() => {}
            Err(why) => {
                let may_have_been_open = level.is_some_and(|level| level < LEVEL_OF_CLOSED_LISTENERS);
                let findings = if may_have_been_open { &mut self.errors } else { &mut self.warnings };
                findings.push(format!("{REFUSED}, and no node says whether permissions are on: {why}"));
            }
        }
    }
}

/// A node's key has no permissions, so its requests are refused exactly where permissions are on.
async fn are_permissions_on(config: &NodeConfig) -> Result<bool, String> {
    let options = config.tls.clone().unwrap_or_default();
    let tls =
        Tls::new(options, config.advertised(), Arc::default(), &silent_logger()).map_err(|error| chain(&error))?;
    let others = config.nodes.iter().map(|node| &node.client).chain(&config.join).filter(|it| **it != config.me.client);
    let servers = [&config.me.client].into_iter().chain(others).cloned().collect();
    let options = ClientOptions { timeout: TIMEOUT, ..ClientOptions::default() };
    let client = Client::through(servers, options, tls.to_clients_port()).map_err(|error| chain(&error))?;
    Ok(is_refused(client.layout().await)? && is_refused(client.keys().read(&KeyRange::one("balsa"), None, None).await)?)
}

fn is_refused<T>(outcome: Result<T, ClientError>) -> Result<bool, String> {
    match outcome {
        Ok(_) => Ok(false),
        Err(error) if matches!(error.reason(), Some(Reason::Unauthenticated | Reason::PermissionDenied)) => Ok(true),
        Err(error) => Err(chain(&error)),
    }
}

//! Finds the cluster's other nodes, for a command that must outlive the servers that it was given.

use super::Client;
use balsa_common::backoff::Backoff;
use balsa_common::wire::etcd::etcdserverpb::{cluster_client::ClusterClient, MemberListRequest};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

impl Client {
    /// Starts a task that lists the nodes until the runtime shuts down.
    #[doc(hidden)]
    pub fn keep_discovering(&self) {
        let client = self.clone();
        tokio::spawn(async move {
            let mut backoff = Backoff::BACKGROUND;
            loop {
                match client.discover().await {
                    true => tokio::time::sleep(REFRESH_INTERVAL).await,
                    false => backoff.wait().await,
                }
            }
        });
    }

    /// Returns whether a server gave a final answer. Of the calls that list nodes, etcd's needs the fewest permissions.
    async fn discover(&self) -> bool {
        let connections = &self.shared.connections;
        let call = |channel| async move { ClusterClient::new(channel).member_list(MemberListRequest::default()).await };
        let members = match connections.call(&connections.any_server(None), call).await {
            Ok(response) => response.members,
            Err(error) => return !error.is_passing(),
        };
        let urls = members.iter().flat_map(|member| &member.client_ur_ls);
        urls.filter_map(|url| url.split_once("://")).for_each(|(_, address)| connections.learn_server(address));
        true
    }
}

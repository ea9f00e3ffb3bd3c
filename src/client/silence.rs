//! Detects a leader change while an append that cannot be retried is waiting for its response.
//!
//! A hung process keeps its connections open, and keep-alives notice only seconds later, long after the other nodes
//! have elected a new leader. After a short silence the client therefore asks those nodes for the leader. If there is a
//! new one with a higher term, the client stops waiting: the append *may have happened*, and later appends go to the
//! new leader.
//!
//! Only one waiting append per topic makes this check, and the others share its result. Otherwise a thousand appends
//! waiting for a slow leader would add significant load.

use super::topics::topics;
use super::Client;
use balsa_common::wire;
use std::time::Duration;

/// Others are asked so often while the silence lasts.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// So long they have to answer.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

impl Client {
    /// Completes once another server says that not `leader` leads the partition, but one of a later term.
    pub(super) async fn superseded(&self, leader: &str, topic: &str, partition: u32) {
        let connections = &self.shared.connections;
        tokio::time::sleep(self.shared.options.attempt_timeout).await;
        loop {
            if connections.takes_turn_to_ask(topic, ASK_EVERY) {
                Box::pin(self.ask_all_but(leader, topic)).await; // or every call would carry room for it
            }
            if connections.leader_of(topic, partition).is_some_and(|now| now != leader) {
                return;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// Asks the servers but `leader` who leads the topic's partitions, and remembers what they say. One that does not
    /// answer may be asked other things all the same.
    async fn ask_all_but(&self, leader: &str, topic: &str) {
        let others = self.shared.connections.servers().into_iter().filter(|server| server != leader);
        for server in others {
            let call = |channel| async move {
                topics(channel).describe_topic(wire::DescribeTopicRequest { name: topic.to_owned() }).await
            };
            if let Ok(answer) = self.attempt(&server, ASK_TIMEOUT, call, std::future::pending()).await {
                self.remembered(answer); // routes move forward in term alone
            }
        }
    }
}

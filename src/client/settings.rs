//! Topic settings under Kafka's names, for the command line.
//!
//! A server before 0.5.0 ignores them. A change therefore checks the server first. It checks the response too, because
//! the request may have reached another server.

use super::catalog::topics;
use super::compaction::with_settings;
use super::{Client, ClientError, Outcome, Reason, Repeat, Retention, Topic};
use balsa_common::wire;
use tonic::{Code, Response};

const UNSUPPORTED: &str = "settings under Kafka's names need Balsa 0.5.0 or later on all nodes";

impl Client {
    /// Creates a topic, and returns it with the retention that it got.
    #[doc(hidden)]
    pub async fn create_topic_as(&self, request: wire::CreateTopicRequest) -> Result<(Topic, Retention), ClientError> {
        let (has_settings, has_compaction) = (!request.settings.is_empty(), request.compaction.is_some());
        if has_settings {
            self.require_settings().await?;
        }
        let call = |channel, request| async move { topics(channel).create_topic(request).await };
        let mut topic = self.call(None, Repeat::Harmful, request, call).await?;
        if has_settings && topic.settings.is_none() {
            let message = format!("topic {} was created without its settings: {UNSUPPORTED}", topic.name);
            return Err(invalid(message).with_outcome(Outcome::MayHaveHappened));
        }
        if has_compaction {
            topic = with_settings(topic, "created")?;
        }
        let retention = topic.retention.unwrap_or_default().into();
        Ok((self.remembered(topic)?, retention))
    }

    /// Changes all these settings of a topic, or none.
    #[doc(hidden)]
    pub async fn configure_topic(&self, name: &str, settings: Vec<wire::Setting>) -> Result<(), ClientError> {
        self.require_settings().await?;
        let request = wire::AlterTopicRequest { name: name.to_owned(), settings, ..Default::default() };
        let call = |channel, request| async move { topics(channel).alter_topic(request).await };
        let topic = self.call(None, Repeat::Harmless, request, call).await?;
        topic.settings.map(drop).ok_or_else(|| invalid(UNSUPPORTED.to_owned()))
    }

    /// A topic with its retention and settings. An older server reports no settings.
    #[doc(hidden)]
    pub async fn topic_with_settings(
        &self,
        name: &str,
    ) -> Result<(Topic, Retention, Option<wire::Settings>), ClientError> {
        let request = wire::DescribeTopicRequest { name: name.to_owned() };
        let call = |channel, request| async move { topics(channel).describe_topic(request).await };
        let mut topic = self.ask(None, request, call).await?;
        let (retention, settings) = (topic.retention.unwrap_or_default().into(), topic.settings.take());
        Ok((self.remembered(topic)?, retention, settings))
    }

    /// Asks for the defaults, which need no permission, unlike the nodes' versions.
    async fn require_settings(&self) -> Result<(), ClientError> {
        let call = |channel, request| async move {
            match topics(channel).defaults(request).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(Default::default())),
                response => response,
            }
        };
        let defaults = self.ask(None, wire::TopicDefaults::default(), call).await?;
        defaults.retention_ms.map(drop).ok_or_else(|| invalid(UNSUPPORTED.to_owned()))
    }
}

fn invalid(message: String) -> ClientError {
    ClientError::refusal(Reason::InvalidArgument, message, 0, 0)
}

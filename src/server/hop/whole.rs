//! Forwards HTTP requests without decoding them. Not used in the simulation.

use super::{was_sent, Hop, Hops, Lost, ARRIVED, ON_BEHALF_OF, PASSED_ON};
use crate::arrival::Arrival;
use balsa_client::connections::{CLUSTER_HEADER, NO_CLUSTER};
use balsa_common::ids::NodeId;
use futures::future::ready;
use futures::stream::{FuturesUnordered, StreamExt};
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::Service as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::HealthCheckRequest;

/// How long another server may take to say whether it serves.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);

impl Hops {
    /// The way to one of these servers that serves; `None` if none does.
    pub async fn to_any(&self, servers: &[String]) -> Option<Hop> {
        let serving = servers.iter().map(|server| self.to(NodeId(0), server.clone()).if_serving());
        let serving: FuturesUnordered<_> = serving.collect();
        pin!(serving.filter_map(ready)).next().await
    }
}

impl Hop {
    /// The id of the cluster that answers. `None` if none does.
    pub async fn cluster_id(self) -> Option<String> {
        let request = Request::post("/balsa.v1.Topics/ListTopics").header("content-type", "application/grpc");
        let request = request.header(CLUSTER_HEADER, NO_CLUSTER).body(Body::empty()).ok()?;
        let mut channel = self.channel().ok()?;
        let asked = async {
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(request).await
        };
        let response = tokio::time::timeout(2 * HEALTH_TIMEOUT, asked).await.ok()?.ok()?;
        Some(response.headers().get(CLUSTER_HEADER)?.to_str().ok()?.to_owned())
    }

    async fn if_serving(self) -> Option<Hop> {
        let mut health = HealthClient::new(self.channel().ok()?);
        let asked = tokio::time::timeout(HEALTH_TIMEOUT, health.check(HealthCheckRequest::default())).await;
        let status = asked.ok()?.ok()?.into_inner().status();
        (status == ServingStatus::Serving).then_some(self)
    }

    /// Passes a request on. What the other node answers is returned as it is.
    ///
    /// # Errors
    /// If it does not begin to answer.
    pub async fn pass(self, mut request: Request<Body>) -> Result<Response<Body>, Lost> {
        let arrival = request.extensions_mut().remove::<Arrival>();
        let hop = self.over(arrival.as_ref().map(Arrival::channels));
        let headers = request.headers_mut();
        // The other node believes these two, so they must not be the client's.
        headers.remove(ON_BEHALF_OF);
        headers.remove(ARRIVED);
        match hop.caller() {
            Some(caller) => headers.insert(ON_BEHALF_OF, hop.header(caller)?),
            // A whole request is never this node's own: the other node judges the client's credentials.
            None => headers.insert(ARRIVED, hop.header(&arrival.map(|it| it.to_header()).unwrap_or_default())?),
        };
        if hop.is_last {
            headers.insert(PASSED_ON, HeaderValue::from_static("1"));
        }
        let mut channel = hop.channel()?;
        let answered = hop.while_reached(async move {
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(request).await
        });
        answered.await?.map_err(|error| hop.lost(&error.to_string(), was_sent(&error)))
    }
}

//! Makes a unary gRPC call within the node, from JSON and with the credentials of an HTTP request.

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, Version};
use balsa_common::wire;
use balsa_server::arrival::Arrival;
use balsa_server::rpc::request_size::PREFIX_LEN;
use balsa_server::rpc::transport::Routes;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use std::sync::LazyLock;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

const QUESTIONS: [&str; 4] = ["DescribeGroup", "ListTransactions", "DescribeAccess", "ListQuotas"];
const CHANGES: [&str; 4] = ["CreateTopic", "AlterTopic", "SetPositions", "Requeue"];

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&[wire::DESCRIPTORS, wire::internal::DESCRIPTORS].concat()[..]).expect("they are generated")
});

/// The gRPC services of the client port.
#[derive(Clone)]
pub(crate) struct Gateway(pub Routes);

/// A call that the page may make, and whether it changes something.
pub(super) fn method(name: &str) -> Option<(MethodDescriptor, bool)> {
    let method = DESCRIPTORS.services().find_map(|service| service.methods().find(|method| method.name() == name))?;
    let is_change = CHANGES.contains(&name);
    (is_change || QUESTIONS.contains(&name)).then_some((method, is_change))
}

impl Gateway {
    pub(super) async fn call(
        mut self,
        method: &MethodDescriptor,
        head: &Parts,
        json: &[u8],
    ) -> Result<Vec<u8>, Status> {
        let message = DynamicMessage::deserialize(method.input(), &mut serde_json::Deserializer::from_slice(json));
        let message = message.map_err(|error| Status::invalid_argument(error.to_string()))?.encode_to_vec();
        let framed = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
        let mut request = Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()))
            .version(Version::HTTP_2)
            .header(CONTENT_TYPE, "application/grpc");
        if let Some(arrival) = head.extensions.get::<Arrival>() {
            request = request.extension(arrival.clone());
        }
        if let Some(authorization) = head.headers.get(AUTHORIZATION) {
            request = request.header(AUTHORIZATION, authorization);
        }
        let Ok(response) = self.0.call(request.body(Body::new(Full::new(framed))).map_err(internal)?).await;
        check(response.headers())?;
        let body = response.into_body().collect().await?;
        body.trailers().map_or(Ok(()), check)?;

        let message = DynamicMessage::decode(method.output(), body.to_bytes().get(PREFIX_LEN..).unwrap_or_default());
        let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
        let mut serializer = serde_json::Serializer::new(Vec::new());
        message.map_err(internal)?.serialize_with_options(&mut serializer, &options).map_err(internal)?;
        Ok(serializer.into_inner())
    }
}

fn check(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

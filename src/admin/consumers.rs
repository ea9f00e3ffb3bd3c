//! The service for consumer groups. Other nodes forward requests to the coordinator, at most once.

use super::AdminService;
use balsa_access::Operation;
use balsa_common::ids::Offset;
use balsa_common::wire::{self, consumers_client::ConsumersClient};
use balsa_grpc::{coordinator, encode};
use balsa_server::hop::{is_passed_on, LISTING_BYTES_MAX};
use balsa_server::rpc::Reply;
use balsa_server::service::consumers::{check_name, PartitionOffset};
use balsa_server::survey::{consumer_group, consumer_groups};
use tonic::{Request, Response};

impl wire::consumers_server::Consumers for AdminService {
    async fn list_groups(&self, request: Request<wire::ListGroupsRequest>) -> Reply<wire::ListGroupsResponse> {
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move {
                ConsumersClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX).list_groups(asked).await
            };
            return hop.for_read().call(request.into_inner(), call).await?;
        }
        Ok(Response::new(wire::ListGroupsResponse { groups: consumer_groups(&self.service).await? }))
    }

    async fn describe_group(&self, request: Request<wire::DescribeGroupRequest>) -> Reply<wire::DescribeGroupResponse> {
        let is_passed_on = is_passed_on(&request);
        let group = consumer_group(&self.service, request.into_inner().name, is_passed_on).await?;
        let visible = group.as_ref().map(|group| self.service.consumer_groups().visible_settings(&group.name));
        Ok(Response::new(wire::DescribeGroupResponse { group, settings: visible.map(encode::settings) }))
    }

    async fn set_positions(&self, request: Request<wire::SetPositionsRequest>) -> Reply<wire::SetPositionsResponse> {
        check_name(&request.get_ref().name)?;
        for position in &request.get_ref().positions {
            self.service.target_for(Operation::Read, &position.topic, position.partition).await?;
        }
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move { ConsumersClient::new(channel).set_positions(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        let wire::SetPositionsRequest { name, positions, is_share_group } = request.into_inner();
        let position = |position: wire::GroupPosition| PartitionOffset {
            topic: position.topic,
            partition: position.partition,
            offset: Some(Offset(position.offset)),
            epoch: -1,
            text: "".into(),
        };
        let offsets = positions.into_iter().map(position).collect();
        self.service.consumer_groups().set_offsets_of_type(&name, is_share_group, offsets).await?;
        Ok(Response::new(wire::SetPositionsResponse {}))
    }

    async fn delete_group(&self, request: Request<wire::DeleteGroupRequest>) -> Reply<wire::DeleteGroupResponse> {
        check_name(&request.get_ref().name)?;
        if let Some(hop) = coordinator(&self.service, &request).await? {
            let call = |channel, asked| async move { ConsumersClient::new(channel).delete_group(asked).await };
            return hop.call(request.into_inner(), call).await?;
        }
        self.service.consumer_groups().delete_group(&request.into_inner().name).await?;
        Ok(Response::new(wire::DeleteGroupResponse {}))
    }
}

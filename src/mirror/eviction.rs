//! Removes the members of a consumer group, as Kafka's admin client does. `balsa fault rebalance` borrows the mirror's Kafka
//! client for this.

use crate::source::{ClientSettings, Connection};
use crate::Result;
use balsa_kafka::messages::{LeaveGroupRequest, LeaveGroupResponse, LeavingMember};
use balsa_kafka::{apis, errors};
use balsa_terminal::exit::Failure;

/// `settings` are those of a Kafka client, and `bootstrap.servers` is the coordinator. A member that has left is no error.
///
/// # Errors
/// If the coordinator cannot be reached, or refuses.
pub async fn remove_members(settings: Vec<(&str, String)>, group: &str, members: Vec<String>) -> Result<()> {
    let settings = settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let settings = ClientSettings::of(settings).map_err(Failure::usage)?;
    let mut coordinator = Connection::open(&settings.servers[0], &settings).await?;
    let members = members.into_iter().map(|member_id| LeavingMember { member_id, ..LeavingMember::default() });
    let request = LeaveGroupRequest { group_id: group.into(), members: members.collect(), ..Default::default() };
    let response: LeaveGroupResponse = coordinator.call((apis::LEAVE_GROUP, 3..=3), &request).await?;
    let mut codes = response.members.iter().map(|member| member.error_code).chain([response.error_code]);
    match codes.find(|code| ![0, errors::UNKNOWN_MEMBER_ID].contains(code)) {
        Some(code) => Err(Failure::failed(format!("the coordinator of {group} refused with Kafka's error {code}"))),
        None => Ok(()),
    }
}

//! Once all faults have ended and the tellers are gone, every transaction ends. Each replica then serves all acknowledged
//! transfers.

use super::super::clients::Shared;
use super::super::compacted::readers::stream;
use super::super::compacted::table::Reading;
use super::super::stage::now_us;
use super::statement::Statement;
use super::{name_of, readers};
use crate::rule::{self, Rule};
use balsa::client::Client;
use balsa::common::wire::read_request::From;
use balsa::ids::{GroupId, ReplicaId};
use madsim::time::sleep;
use std::sync::Arc;
use std::time::Duration;

const BOUND: Duration = Duration::from_secs(30);
const READ_PATIENCE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(500);

pub async fn check(shared: Arc<Shared>, client: Client) -> Result<(), (Rule, String)> {
    let (group, begun) = (GroupId(shared.bank[0].group), now_us());
    let voters = shared.stage.lock().rules.agreed(group).map(|agreed| agreed.configuration().voters.clone());
    for node in voters.into_iter().flatten().map(|voter| ReplicaId(voter).node().0) {
        let (statement, readings) = loop {
            match read_all(&shared, &client, node).await {
                Ok(read) => break read,
                Err(_) if now_us() - begun < BOUND.as_micros() as u64 => sleep(POLL).await,
                Err(_) if is_coordinator_lost(&shared, &client).await => return Ok(()),
                Err(what) => return Err((rule::TRANSACTIONS_END, format!("{BOUND:?} after all was healed, {what}"))),
            }
        };
        readings.iter().enumerate().try_for_each(|(at, reading)| readers::check(&shared, at, reading, 0))?;
        statement.check(&shared, u64::MAX).map_err(|what| (rule::TRANSFER_WHOLE, format!("node {node} {what}")))?;
    }
    shared.stage.hit("bank.closed");
    Ok(())
}

/// The coordinator has three replicas while one of five nodes is drained, so a minority of the nodes may have had two.
async fn is_coordinator_lost(shared: &Shared, client: &Client) -> bool {
    shared.options.nodes > 3 && client.consumer_group(&name_of(0)).await.is_err()
}

/// Reads the whole bank through one machine. Fails while a transaction holds a reader back.
pub async fn read_all(shared: &Shared, client: &Client, machine: u32) -> Result<(Statement, Vec<Reading>), String> {
    let (mut statement, mut readings) = (Statement::default(), Vec::new());
    for log in &shared.bank {
        let mut reading = Reading::default();
        let ended = stream(machine, readers::request(log, From::Earliest(true)), READ_PATIENCE, &mut reading).await;
        ended.map_err(|status| status.message().to_owned())?;
        let tail = client.tail(&log.topic, log.partition, false).await.map_err(|error| error.to_string())?;
        if reading.next.max(tail.start.0) < tail.tail.0 {
            return Err(format!("{}/{} is stable up to {} of {}", log.topic, log.partition, reading.next, tail.tail));
        }
        statement.starts.push(tail.start.0);
        statement.legs.extend(reading.records.iter().map(|seen| seen.content.timestamp));
        readings.push(reading);
    }
    let tellers = shared.stage.lock().bank.tellers();
    for teller in tellers {
        let group = client.consumer_group(&name_of(teller)).await.map_err(|error| error.to_string())?;
        statement.offsets.extend(group.and_then(|group| Some((teller, group.positions.first()?.offset.0))));
    }
    Ok((statement, readings))
}

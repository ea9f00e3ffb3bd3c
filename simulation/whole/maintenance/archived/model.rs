//! Writes transactions to the archived topic, and checks what each replica returns against their outcomes.

use super::super::cluster::{said, Cluster};
use super::super::Judged;
use super::TOPIC;
use crate::rule;
use crate::whole::clients::stubs;
use balsa::client::Client;
use balsa::common::wire::{read_request::From, ReadRequest};
use balsa::ids::TimestampMs;
use madsim::time::timeout;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::{Code, Status};

pub const RECORD_BYTES: usize = 400;
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Model {
    /// The payload and the log time at each offset. The receipt of a retry does not tell that time.
    committed: RefCell<BTreeMap<u64, (u64, Option<TimestampMs>)>>,
    /// Also of the transactions whose commit has an unknown outcome.
    allowed: RefCell<BTreeSet<u64>>,
    /// The last one that was written.
    pub payloads: Cell<u64>,
    /// The highest log start that anybody has asked for.
    pub trimmed: Cell<u64>,
}

impl Model {
    pub async fn transact(&self, client: &Client, commits: bool) -> Result<(), String> {
        let payload = self.payloads.replace(self.payloads.get() + 1) + 1;
        let mut transaction = said(client.transaction_with_timeout(TRANSACTION_TIMEOUT).await)?;
        let receipt = said(transaction.append_batch(TOPIC, 0, stubs::batch(payload, 1, RECORD_BYTES, None)).await)?;
        if !commits {
            return said(transaction.abort().await);
        }
        self.allowed.borrow_mut().insert(payload);
        said(transaction.commit().await)?;
        let time = (!receipt.repeated).then_some(receipt.timestamp);
        self.committed.borrow_mut().insert(receipt.offset.0, (payload, time));
        Ok(())
    }

    /// Commits and aborts so many transactions in turn.
    pub async fn write(&self, cluster: &Cluster, count: u64) -> Judged {
        for number in 0..count {
            let transact = async || self.transact(&cluster.client, number % 2 == 0).await;
            cluster.until(rule::LIVENESS, "a transaction ends, whatever the store does", transact).await?;
        }
        Ok(())
    }

    /// The offset after the last committed record.
    pub fn end(&self) -> u64 {
        self.committed.borrow().last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Reads through one machine. Returns where its log ends, or why the read broke off.
    pub async fn read(&self, machine: u32, from: u64, stale: bool) -> Judged<Result<u64, String>> {
        let request = ReadRequest {
            topic: TOPIC.into(),
            from: Some(From::Offset(from)),
            stale,
            accepts_gaps: true,
            ..Default::default()
        };
        let (mut found, mut tail) = (Vec::new(), None);
        let reading = async {
            let mut stream = stubs::log(machine).read(request).await?.into_inner();
            while let Some(response) = stream.message().await? {
                tail.get_or_insert(response.tail);
                found.extend(response.batches.iter().flat_map(|batch| stubs::payloads(&batch.batch)));
            }
            Ok(())
        };
        let ended =
            timeout(Duration::from_secs(50), reading).await.unwrap_or(Err(Status::deadline_exceeded("too slow")));
        let end = tail.filter(|_| ended.is_ok()).or(found.last().map(|(offset, _)| *offset)).unwrap_or(from).max(from);
        let broken =
            |what: String| Err((rule::ARCHIVE_COMPLETE, format!("machine {machine}, from offset {from}: {what}")));
        if let Some((offset, _)) = found.iter().find(|(_, payload)| !self.allowed.borrow().contains(payload)) {
            return broken(format!("offset {offset} was aborted"));
        }
        let committed = self.committed.borrow();
        if let Some((offset, _)) =
            committed.range(from..end).find(|(at, (payload, _))| !found.contains(&(**at, *payload)))
        {
            return broken(format!("offset {offset} is skipped"));
        }
        match ended {
            Err(status) if status.code() == Code::OutOfRange && !stale && end >= self.trimmed.get() => {
                broken(status.message().into())
            }
            ended => Ok(ended.map(|()| end).map_err(|status| status.message().to_owned())),
        }
    }

    /// Waits until a node returns all committed records before `end`.
    pub async fn check(&self, cluster: &Cluster, node: u32, end: u64) -> Judged {
        let read = async || match self.read(cluster.machine(node).id, self.trimmed.get(), false).await {
            Ok(Ok(tail)) if tail < end => Err(format!("it ends at {tail}, before {end}")),
            Ok(Err(why)) => Err(why),
            judged => Ok(judged.map(drop)),
        };
        cluster
            .until(rule::ARCHIVE_COMPLETE, &format!("machine {} returns every record", cluster.machine(node).id), read)
            .await?
    }

    /// A lookup by time must land between the last older record and the first that is not older.
    pub async fn look_up(&self, client: &Client, near: u64) -> Judged {
        let first_timed =
            |from: u64| self.committed.borrow().range(from..).find_map(|(offset, (_, time))| Some((*offset, (*time)?)));
        let Some((offset, time)) = first_timed(near) else { return Ok(()) };
        let Ok(found) = client.offset_for_time(TOPIC, 0, time).await else { return Ok(()) };
        let is_early = first_timed(found.0).is_some_and(|(_, its)| its < time);
        match is_early || found.0 > offset.max(self.trimmed.get()) {
            true => Err((rule::ARCHIVE_COMPLETE, format!("the time of offset {offset} leads to offset {found}"))),
            false => Ok(()),
        }
    }
}

//! Finds the logs of state machines. A machine depends on its topic's id, and a copy has another.

use crate::decisions::report::{Finding, Weight, TOPICS};
use crate::plan::Action;
use crate::source::{check, Bound, Connection, SourcePartition};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_batch::{self as batch, Record};
use balsa_import::batches::convert;
use balsa_terminal::exit::Failure;

pub const NOT_MOVABLE: &str = "a state machine cannot continue from a copy of its log, which has another id; \
    move it with a backup of the whole cluster";
const SAMPLE_BYTES: usize = 1 << 20;

/// A machine's log begins with such a record, and is trimmed only to one.
#[must_use]
pub fn is_of_machine(record: &Record) -> bool {
    record.headers.clone().any(|header| matches!(&header.key[..], b"balsa.note" | b"balsa.call"))
}

impl Mirror {
    pub(crate) async fn find_machines(&self) -> Result<Vec<Finding>> {
        let (plans, mut findings) = (self.plans.borrow().clone(), Vec::new());
        let copied = plans.iter().filter(|plan| matches!(plan.action, Action::Copy)).map(|plan| &plan.source);
        for topic in copied.filter(|topic| topic.has_snapshots && self.source.is_balsa()) {
            if !self.machines.borrow().contains_key(&topic.id) {
                let is_machine = self.sample(&topic.partitions[0]).await?;
                self.machines.borrow_mut().extend(is_machine.map(|it| (topic.id, it)));
            }
            if self.machines.borrow().get(&topic.id) == Some(&true) {
                findings.push(Weight::Acceptable.finding(
                    TOPICS,
                    &topic.name,
                    format!("{}: {NOT_MOVABLE}", topic.name),
                ));
            }
        }
        Ok(findings)
    }

    /// `None` if it has no records yet.
    async fn sample(&self, partition: &SourcePartition) -> Result<Option<bool>> {
        let start = self.source.bound(partition, Bound::Start).await?;
        let mut connection = Connection::open(partition.leader()?, &self.source.settings).await?;
        let fetched = connection.fetch(&[(partition, start)], SAMPLE_BYTES).await?.remove(0);
        let fetched =
            fetched.ok_or_else(|| Failure::unavailable(format!("the source throttles reads of {partition}")))?;
        check(fetched.error_code, || format!("read {partition}"))?;
        let batches = convert(&fetched, start).unwrap_or_default().batches;
        let plain = batches.iter().flat_map(|it| batch::unpack(&it.batch)).flatten();
        Ok(plain.filter_map(|plain| batch::records(&plain).map(|record| is_of_machine(&record)).max()).max())
    }
}

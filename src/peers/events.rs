//! The events that peers deliver to the driver, and their routing to its loops.

use super::fetch::Asked;
use super::forwarded::Forwarded;
use super::wire;
use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How often all loops get a report that has not changed. Reports expire, even if the sender's clock has stopped.
const REPORT_REPEAT: Duration = Duration::from_millis(200);

/// What the peers have for the driver.
#[derive(Debug)]
pub enum PeerEvent {
    /// Messages of one node, in the order in which it sent them.
    Messages {
        /// Who sent them: every message comes from one of its replicas and is for one of ours.
        from: NodeId,
        messages: Vec<wire::GroupMessage>,
        /// The sender's wall clock when it sent them.
        clock: TimestampMs,
        free_bytes: u64,
        /// Whether the sender's free space is below its reserve.
        reserve_reached: bool,
    },
    /// Messages to this node go out now: for the first time, again after it was lost, or to a new life of its process.
    Up(NodeId),
    /// The connection broke and one immediate attempt to reconnect failed, or nothing was taken for a second. Once for
    /// each `Up`. What was on its way is gone; until the next `Up` everything sent is dropped.
    Lost(NodeId),
    /// Commands forwarded by another node, in the order in which they must be proposed.
    Forwarded(Vec<Forwarded>),
    /// Another node has lost a piece of a group's log.
    Asked(Asked),
}

/// Where events go: to one loop, or to several that have the groups divided among them.
///
/// Every loop learns when a node connects or is lost. A batch goes to the loops that own its messages, and to the others
/// only if its report of the sender's clock and disk is new, which happens once per tick of the sender.
#[derive(Clone, Debug)]
pub struct Events {
    loops: Vec<mpsc::Sender<PeerEvent>>,
    /// Which of so many loops has the group.
    loop_of: fn(GroupId, usize) -> usize,
}

/// The last report of one connection that all loops received.
#[derive(Default)]
pub(super) struct LastReport(Option<(Report, Instant)>);

/// The sender's clock and free bytes, and whether it has reached its reserve.
type Report = (TimestampMs, u64, bool);

impl LastReport {
    /// Records the batch's report and returns true, unless all loops received the same one recently.
    fn update(&mut self, batch: &PeerEvent, now: Instant) -> bool {
        let PeerEvent::Messages { clock, free_bytes, reserve_reached, .. } = batch else { return true };
        let report = (*clock, *free_bytes, *reserve_reached);
        let is_due = self.0.is_none_or(|(last, at)| last != report || now >= at + REPORT_REPEAT);
        if is_due {
            self.0 = Some((report, now));
        }
        is_due
    }
}

/// Nobody takes events any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NobodyListens;

impl From<mpsc::Sender<PeerEvent>> for Events {
    fn from(only: mpsc::Sender<PeerEvent>) -> Events {
        Events::new(vec![only], |_, _| 0)
    }
}

impl Events {
    /// Events for several loops.
    #[must_use]
    pub fn new(loops: Vec<mpsc::Sender<PeerEvent>>, loop_of: fn(GroupId, usize) -> usize) -> Events {
        Events { loops, loop_of }
    }

    /// Hands an event over. Waits while a loop concerned has too many.
    pub(super) async fn send(&self, event: PeerEvent) -> Result<(), NobodyListens> {
        self.send_after(&mut LastReport::default(), event).await
    }

    /// The same for the next batch of a connection. It wakes no loop for which it has nothing new.
    pub(super) async fn send_after(&self, last: &mut LastReport, event: PeerEvent) -> Result<(), NobodyListens> {
        if let [only] = &self.loops[..] {
            return only.send(event).await.map_err(|_| NobodyListens);
        }
        let is_for_all = last.update(&event, Instant::now());
        for (taker, event) in self.loops.iter().zip(self.divide(event, is_for_all)) {
            if let Some(event) = event {
                taker.send(event).await.map_err(|_| NobodyListens)?;
            }
        }
        Ok(())
    }

    /// Each loop's part, in their order.
    fn divide(&self, event: PeerEvent, is_for_all: bool) -> Vec<Option<PeerEvent>> {
        match event {
            PeerEvent::Messages { from, messages, clock, free_bytes, reserve_reached } => {
                let parts = self.parts(messages, |message| GroupId(message.group));
                let of_part = |messages| PeerEvent::Messages { from, messages, clock, free_bytes, reserve_reached };
                parts.into_iter().map(|part| (is_for_all || !part.is_empty()).then(|| of_part(part))).collect()
            }
            PeerEvent::Forwarded(commands) => {
                let parts = self.parts(commands, |command| command.group);
                let of_part = |commands: Vec<_>| (!commands.is_empty()).then_some(PeerEvent::Forwarded(commands));
                parts.into_iter().map(of_part).collect()
            }
            PeerEvent::Asked(asked) => {
                let of_it = (self.loop_of)(asked.group, self.loops.len());
                let mut asked = Some(PeerEvent::Asked(asked));
                (0..self.loops.len()).map(|place| asked.take_if(|_| place == of_it)).collect()
            }
            PeerEvent::Up(node) => self.loops.iter().map(|_| Some(PeerEvent::Up(node))).collect(),
            PeerEvent::Lost(node) => self.loops.iter().map(|_| Some(PeerEvent::Lost(node))).collect(),
        }
    }

    fn parts<T>(&self, whole: Vec<T>, group_of: impl Fn(&T) -> GroupId) -> Vec<Vec<T>> {
        let mut parts: Vec<Vec<T>> = self.loops.iter().map(|_| Vec::new()).collect();
        for one in whole {
            parts[(self.loop_of)(group_of(&one), self.loops.len())].push(one);
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(groups: &[u64]) -> PeerEvent {
        let messages =
            groups.iter().map(|group| wire::GroupMessage { group: *group, message: None, digest: None }).collect();
        let (from, clock) = (NodeId(2), TimestampMs(7));
        PeerEvent::Messages { from, messages, clock, free_bytes: 9, reserve_reached: true }
    }

    #[tokio::test]
    async fn a_batch_with_a_known_report_wakes_only_the_loops_of_its_messages() {
        let (takers, ends): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(4)).unzip();
        let (events, mut last) = (Events::new(takers, |group, loops| group.0 as usize % loops), LastReport::default());
        assert!(last.update(&batch(&[]), Instant::now() + Duration::from_secs(3_600)));
        events.send_after(&mut last, batch(&[1, 4])).await.unwrap();
        assert_eq!(Vec::from_iter(ends.iter().map(mpsc::Receiver::len)), [0, 1, 0]);
    }

    #[test]
    fn all_loops_get_a_report_that_has_changed_or_is_getting_old() {
        let (mut last, start) = (LastReport::default(), Instant::now());
        for (ms, clock, free_bytes, reserve_reached, is_for_all) in [
            (0, 7, 9, false, true),
            (1, 7, 9, false, false),
            (2, 6, 9, false, true),
            (3, 6, 8, false, true),
            (4, 6, 8, true, true),
            (203, 6, 8, true, false),
            (204, 6, 8, true, true),
        ] {
            let (from, clock) = (NodeId(2), TimestampMs(clock));
            let batch = PeerEvent::Messages { from, messages: Vec::new(), clock, free_bytes, reserve_reached };
            assert_eq!(last.update(&batch, start + Duration::from_millis(ms)), is_for_all, "at {ms} ms");
        }
    }

    #[tokio::test]
    async fn each_loop_gets_its_groups_messages_in_their_order_and_the_first_report() {
        let (takers, mut ends): (Vec<_>, Vec<_>) = (0..3).map(|_| mpsc::channel(4)).unzip();
        let events = Events::new(takers, |group, loops| group.0 as usize % loops);
        events.send(batch(&[3, 1, 6, 4, 0])).await.unwrap();
        events.send(PeerEvent::Lost(NodeId(2))).await.unwrap();
        let expected: [&[u64]; 3] = [&[3, 6, 0], &[1, 4], &[]];
        for (end, expected) in ends.iter_mut().zip(expected) {
            let Some(PeerEvent::Messages { from: NodeId(2), messages, clock, free_bytes: 9, reserve_reached: true }) =
                end.recv().await
            else {
                panic!("a batch came");
            };
            assert_eq!(clock, TimestampMs(7));
            assert_eq!(messages.iter().map(|message| message.group).collect::<Vec<_>>(), expected);
            assert!(matches!(end.recv().await, Some(PeerEvent::Lost(NodeId(2)))));
        }
        drop(ends);
        assert_eq!(events.send(batch(&[])).await, Err(NobodyListens));
    }
}

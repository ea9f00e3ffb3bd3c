//! A teller whose live transactions look orphaned to the sweep (`node::tasks::transactions`), which must not abort them.
//!
//! It moves leaders and disconnects nodes. Random faults may spoil any step, so it checks nothing beyond the bank's rules.

use super::super::clients::Client;
use super::super::machine::Happened;
use super::book::Leg;
use super::home_of;
use super::native::NativeProducer;
use super::tellers::{append, finish, open_at_home, transfer};
use balsa::ids::GroupId;
use balsa::state::catalog::TopicKind;
use madsim::time::sleep;
use rand::Rng;
use std::time::Duration;

const TIMEOUT_MS: u32 = 8_000;
/// The interval of the sweep, which examines a transaction once it has seen it twice.
const ROUND: Duration = Duration::from_millis(500);

struct Teller {
    client: Client,
    producer: NativeProducer,
    operator: balsa::client::Client,
}

/// Three different nodes.
struct Roles {
    coordinator: u32,
    catalog_leader: u32,
    sweeper: u32,
}

pub async fn run(mut client: Client) {
    let operator = client.shipped(Duration::from_secs(2));
    let producer = NativeProducer::new(vec![client.node()], TIMEOUT_MS);
    let mut teller = Teller { client, producer, operator };
    while !teller.client.stopped() {
        teller.client.pause().await;
        teller.race().await;
    }
}

impl Teller {
    async fn race(&mut self) -> Option<()> {
        // The first transaction creates the coordinator.
        transfer(&mut self.client, &mut self.producer).await;
        let consumers = self.client.shared.stage.lock().rules.catalog()?.internal_group(TopicKind::Consumers)?;
        let (coordinator, catalog_leader) = (self.leader_of(consumers)?, self.leader_of(GroupId::CATALOG)?);
        let mut others =
            (1..=self.client.shared.options.nodes).filter(|it| ![coordinator, catalog_leader].contains(it));
        if coordinator == catalog_leader {
            // The sweep must lose only one of the two, so this forces elections.
            others.for_each(|other| self.disconnect([coordinator, other], 4 * ROUND));
            sleep(6 * ROUND).await;
            return None;
        }
        let roles = Roles { coordinator, catalog_leader, sweeper: others.next()? };
        self.producer.machines = vec![coordinator];
        match self.client.rng.gen() {
            true => self.beside_stale_replica(roles).await,
            false => self.with_late_marker(roles).await,
        }
    }

    /// The partition gets a leader whose replica of the coordinator lacks the open transaction.
    async fn beside_stale_replica(&mut self, roles: Roles) -> Option<()> {
        self.move_leader(roles.catalog_leader).await?;
        self.disconnect([roles.sweeper, roles.coordinator], 5 * ROUND);
        let first = self.append_all().await?;
        self.move_leader(roles.sweeper).await;
        sleep(5 * ROUND).await;
        self.commit(first).await
    }

    /// The sweep waits for the catalog while a transaction ends. Its marker then arrives during the next one.
    async fn with_late_marker(&mut self, roles: Roles) -> Option<()> {
        self.move_leader(roles.sweeper).await?;
        let mut first = self.append_all().await?;
        sleep(ROUND).await;
        for _ in 0..3 {
            let lead = self.client.rng.gen_range(Duration::ZERO..ROUND);
            self.disconnect([roles.sweeper, roles.catalog_leader], lead + ROUND);
            sleep(lead).await;
            self.commit(first).await?;
            first = self.append_all().await?;
            sleep(3 * ROUND).await;
        }
        self.commit(first).await
    }

    /// Returns the first leg of a new transfer. A leg after a wrong abort would be refused, and so prevent the commit.
    async fn append_all(&mut self) -> Option<Leg> {
        let legs = open_at_home(&mut self.client, &mut self.producer).await?;
        for leg in &legs[1..] {
            append(&mut self.client, &mut self.producer, leg).await?;
        }
        Some(legs[0])
    }

    async fn commit(&mut self, first: Leg) -> Option<()> {
        finish(&mut self.client, &mut self.producer, &[first], true).await
    }

    fn leader_of(&self, group: GroupId) -> Option<u32> {
        Some(self.client.shared.stage.lock().rules.agreed(group)?.leaders.last_key_value()?.1.node().0)
    }

    async fn move_leader(&mut self, to: u32) -> Option<()> {
        let log = &self.client.shared.bank[home_of(self.client.id)];
        let moved = self.operator.transfer_leader(&log.topic, log.partition, to).await;
        self.client
            .told(&[moved.is_ok().into()], || format!("moves the leader of {} to node {to}: {moved:?}", log.key));
        moved.ok()
    }

    fn disconnect(&self, nodes: [u32; 2], time: Duration) {
        let _ = self.client.shared.tell.send(Happened::Disconnect { nodes, ms: time.as_millis() as u64 });
    }
}

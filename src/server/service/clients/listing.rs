//! Lists connections by user, client id and address, with their rates and what they hold.

use super::Clients;
use crate::service::ServiceError;
use balsa_access::Operation;
use balsa_budget::{Awaited, ClientName, OpenConnection, OpenConnections, Port, Resource};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const MEASURED_FOR: Duration = Duration::from_secs(1);

/// The connections that have the same name and protocol.
#[derive(Default)]
pub struct ClientUsage {
    pub name: ClientName,
    pub protocol: &'static str,
    pub forwarded: bool,
    pub connections: u32,
    pub received_bytes_per_second: u64,
    pub sent_bytes_per_second: u64,
    pub stalled_ms: u64,
    pub held: Vec<(Resource, u64)>,
}

impl Clients<'_> {
    /// The clients of this node, apart from the caller's connection.
    ///
    /// # Errors
    /// Without the permission to describe the cluster.
    pub async fn list(self) -> Result<Vec<ClientUsage>, ServiceError> {
        self.service.access().permit_administration(Operation::Describe)?;
        let open = || self.state.connections.get().map(OpenConnections::list).unwrap_or_default();
        let before = BTreeMap::from_iter(open().iter().map(|it| (it.account.id(), it.account.traffic())));
        let began = Instant::now();
        tokio::time::sleep(MEASURED_FOR).await;
        let seconds = began.elapsed().as_secs_f64();

        let (mut rows, mut indexes, mut by_account) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for OpenConnection { account, port, .. } in open() {
            let (name, (protocol, forwarded)) = (account.name(), account.protocol());
            if port == Port::Nodes && !forwarded || account.id() == self.service.account().id() {
                continue;
            }
            let index = *indexes.entry((name.clone(), protocol, forwarded)).or_insert(rows.len());
            if index == rows.len() {
                rows.push(ClientUsage { name, protocol, forwarded, ..ClientUsage::default() });
            }
            by_account.insert(account.id(), index);
            let (now, earlier) = (account.traffic(), before.get(&account.id()).unwrap_or(&[0; 2]));
            let [received, sent] = [0, 1].map(|at| ((now[at] - earlier[at]) as f64 / seconds) as u64);
            let stalled = account.stalled_for(Awaited::Request).max(account.stalled_for(Awaited::Response));
            let row = &mut rows[index];
            row.connections += 1;
            row.received_bytes_per_second += received;
            row.sent_bytes_per_second += sent;
            row.stalled_ms = row.stalled_ms.max(stalled.as_millis() as u64);
        }
        self.add_holdings(&mut rows, &by_account);
        Ok(rows)
    }

    fn add_holdings(self, rows: &mut [ClientUsage], by_account: &BTreeMap<u64, usize>) {
        for usage in self.usage_of_budgets() {
            let mut amounts = BTreeMap::<usize, u64>::new();
            for (account, amount) in &usage.holders {
                if let Some(index) = by_account.get(&account.id()) {
                    *amounts.entry(*index).or_default() += *amount as u64;
                }
            }
            for (index, amount) in amounts {
                rows[index].held.push((usage.resource, amount));
            }
        }
        rows.iter_mut().for_each(|row| row.held.sort_by_key(|(_, amount)| Reverse(*amount)));
    }
}

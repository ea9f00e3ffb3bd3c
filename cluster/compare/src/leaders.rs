//! Checks that a topic's leaders are spread over the nodes. A cluster with all leaders on one node does different work:
//! it uses fewer connections and sends larger messages.

use crate::failure::Failure;
use crate::peers::{until_ready, NODES};
use crate::servers::Servers;
use std::future::Future;
use std::time::Duration;

const SPREAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the leaders are spread. `leaders` returns the leader's node id for each partition that is ready.
///
/// # Errors
/// `Failed`, with the last counts.
pub async fn until_spread<F>(
    servers: &Servers,
    title: &str,
    partitions: u32,
    leaders: impl Fn() -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<Vec<i64>, Failure>>,
{
    let counts = until_ready(servers, SPREAD_TIMEOUT, || {
        let leaders = leaders();
        async move { check(&leaders.await?, partitions as usize) }
    })
    .await?;
    if partitions > 1 {
        eprintln!("    {title}: leaders per node {counts:?}");
    }
    Ok(())
}

/// Every partition needs a leader, and every node at least three quarters of an even share.
fn check(leaders: &[i64], partitions: usize) -> Result<[usize; NODES], Failure> {
    let counts = std::array::from_fn(|at| leaders.iter().filter(|id| **id == at as i64 + 1).count());
    let least = (partitions / NODES * 3).div_ceil(4);
    if counts.iter().sum::<usize>() == partitions && counts.iter().all(|count| *count >= least) {
        return Ok(counts);
    }
    Err(Failure::Failed(format!(
        "the nodes lead {counts:?} of {partitions} partitions; all need a leader, and each node at least {least}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_needs_a_leader_and_every_node_its_share() {
        let passes = |[a, b, c]: [usize; 3], of| check(&[vec![1; a], vec![2; b], vec![3; c]].concat(), of).is_ok();
        assert!(passes([0, 1, 0], 1) && passes([34, 33, 33], 100) && passes([25, 40, 35], 100));
        assert!(!passes([33, 33, 33], 100), "one partition has no leader");
        assert!(!passes([100, 0, 0], 100) && !passes([24, 38, 38], 100) && !passes([2, 1, 0], 3));
    }
}

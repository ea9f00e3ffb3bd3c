//! The rule for fences: exclusivity holds in log order, regardless of clocks and pauses.
//!
//! A fence's tokens never decrease along the log. Once a raised token is acknowledged, every append sent later with a
//! lower token is rejected.

use super::check::broken;
use super::placed::{seconds, Batch, Placed};
use super::{Broken, Fence, History};
use crate::{holders, rule};
use std::collections::BTreeMap;

pub(super) fn check(history: &History, placed: &Placed) -> Result<(), Broken> {
    let here = history.fenced.iter().filter(|fenced| fenced.partition == placed.partition);
    let fences: BTreeMap<u64, Fence> = here.map(|fenced| (fenced.payload, fenced.fence)).collect();
    let in_order = placed.by_offset.iter().map(|at| &placed.batches[*at]);
    let fenced: Vec<(&Batch, Fence)> =
        in_order.filter_map(|batch| Some((batch, *fences.get(&batch.payload)?))).collect();
    if let Some(&(stale, newer)) = holders::stale(fenced.iter().map(|(_, fence)| (fence.name, fence.token))).first() {
        let (batch, fence) = fenced[stale];
        let (token, offset) = (fenced[newer].1.token, fenced[newer].0.offset.unwrap_or_default());
        let what = format!(
            "{}: {batch} was appended under token {} of fence {}; token {token} is at offset {offset}",
            placed.partition, fence.token, fence.name
        );
        return broken(rule::FENCE_HOLDS, what);
    }
    for raise in history.raises.iter().filter(|raise| raise.partition == placed.partition) {
        let passed = |(batch, fence): &&(&Batch, Fence)| {
            fence.name == raise.fence.name && fence.token < raise.fence.token && batch.invoked_us > raise.returned_us
        };
        if let Some((batch, fence)) = fenced.iter().find(passed) {
            let what = format!(
                "{}: {batch} was appended under token {} of fence {}; client {} had raised it to {} at {}",
                placed.partition,
                fence.token,
                fence.name,
                raise.client,
                raise.fence.token,
                seconds(raise.returned_us)
            );
            return broken(rule::FENCE_HOLDS, what);
        }
    }
    Ok(())
}

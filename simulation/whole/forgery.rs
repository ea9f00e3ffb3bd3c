//! A fault that no checksum detects: one replica of a partition restarts with a state that does not match its log.
//!
//! It is injected last, so that the replica cannot send its state to a lagging one. The alteration affects no response
//! to a client. The replica must be marked as diverged and rebuilt, even if its node loses power meanwhile.

use super::clients::Shared;
use super::ending::LIVENESS_BOUND;
use super::machine::{End, Machine, Watch, DATA_DIR};
use super::stage::{now_us, Stage};
use super::strikes::Machines;
use balsa::group::host::dir_name;
use balsa::ids::{GroupId, ReplicaId};
use balsa::storage::disk::Disk;
use balsa::storage::journal::{newest_dir, GroupWrite, Journal};
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Where a partition's snapshot has the lowest byte of the week for which a session with a name is kept.
const NAMED_EXPIRY_AT: usize = 18;
/// Within so long of its verdict another replica has its place.
const MADE_ANEW_BOUND: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(20);

/// Forges a state, and waits for what must follow.
///
/// # Errors
/// What did not.
pub async fn strike(shared: Arc<Shared>, machines: Machines, watch: Arc<dyn Watch>, seed: u64) -> Result<(), String> {
    let (stage, mut rng) = (&shared.stage, StdRng::seed_from_u64(seed ^ 0xf0_26ed));
    let group = GroupId(shared.logs[rng.gen_range(0..shared.logs.len())].group);
    let before = voters(stage, group);
    let replica = before[rng.gen_range(0..before.len())];
    let machine = &machines[replica.node().0 as usize - 1];
    if !machine.end(End::Kill) {
        return Ok(());
    }
    stage.forges(group, replica);
    forge(machine, group, &shared).await.map_err(|error| format!("no state can be forged: {error}"))?;
    machine.start(&watch);

    let what = format!("replica {replica} of group {group} has a forged state, and");
    within(LIVENESS_BOUND, || stage.is_forged_condemned()).await.ok_or(format!("{what} is not condemned"))?;
    if rng.gen_bool(0.5) {
        sleep(Duration::from_millis(rng.gen_range(0..4_000))).await;
        machine.end(End::PowerLoss);
    }
    let is_replaced =
        || Some(voters(stage, group)).is_some_and(|now| now.len() == before.len() && !now.contains(&replica));
    within(MADE_ANEW_BOUND, is_replaced).await.ok_or(format!("{what} is not made anew"))?;
    let name = dir_name(group, replica.generation());
    let verdict = Path::new(DATA_DIR).join("evidence").join(format!("{name}.condemned"));
    machine.disk().files().contains(&verdict).then_some(()).ok_or(format!("{what} leaves no verdict"))?;
    stage.hit("forgery.made-anew");
    Ok(())
}

fn voters(stage: &Stage, group: GroupId) -> Vec<ReplicaId> {
    let kept = stage.lock();
    let voters = kept.rules.agreed(group).map(|agreed| agreed.configuration().voters.clone());
    voters.into_iter().flatten().map(ReplicaId).collect()
}

/// Writes the group's base into the journal again, with another state.
async fn forge(machine: &Machine, group: GroupId, shared: &Shared) -> Result<(), Box<dyn std::error::Error>> {
    let disk = Arc::new(machine.disk());
    let names = disk.list(Path::new(DATA_DIR)).await?;
    let dir = newest_dir(&names).ok_or("there is no journal")?.clone();
    let (mut journal, mut recovered) = Journal::open(disk, dir, shared.options.sizes.journal).await?;
    let mut base = recovered.groups.remove(&group).ok_or("the journal does not hold the group")?.base;
    let mut state = base.state.to_vec();
    state[NAMED_EXPIRY_AT] ^= 1;
    base.state = state.into();
    Ok(journal.write_group_commit(vec![GroupWrite::of_base(group, base)]).await?)
}

async fn within(bound: Duration, holds: impl Fn() -> bool) -> Option<()> {
    let begun = now_us();
    while !holds() {
        (now_us() - begun <= bound.as_micros() as u64).then_some(())?;
        sleep(POLL).await;
    }
    Some(())
}

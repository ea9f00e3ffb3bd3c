//! Once all faults have ended, a pass must reach the tail. Every replica then serves the table, and erases the replaced
//! values from its segments. In half of the runs, one node's disk is full during that pass.

use super::super::clients::{Client, Log};
use super::super::machine::DATA_DIR;
use super::super::stage::{now_us, Stage};
use super::super::strikes::Machines;
use super::operator::{self, Settings};
use super::table::Reading;
use super::{batches, readers, TOPIC};
use crate::rule::{self, Rule};
use balsa::group::host::dir_name;
use balsa::ids::{GroupId, ReplicaId};
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::journal;
use madsim::time::sleep;
use rand::Rng;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For all steps together.
const BOUND: Duration = Duration::from_secs(60);
const READ_PATIENCE: Duration = Duration::from_secs(5);
/// For headers and entries without records. Simulated pieces are so small that their frames double their size, too.
const OVERHEAD_BYTES: usize = 8 << 10;
const POLL: Duration = Duration::from_millis(300);

pub async fn check(mut client: Client, log: Log, machines: Machines) -> Result<(), (Rule, String)> {
    let (stage, group, begun) = (client.shared.stage.clone(), GroupId(log.group), now_us());
    while operator::configure(&mut client, Settings::ON_REQUEST).await.is_none() {
        retry(begun, rule::LIVENESS, "its settings cannot be changed".to_owned()).await?;
    }
    let tail = stage.lock().ledger.of(group).len();
    let short_node = (client.shared.options.minority() > 0 && client.rng.gen()).then(|| client.node());
    let small_disk = short_node.inspect(|node| stage.lacks_space(*node)).map(|node| machines[node as usize - 1].disk());
    if let Some(disk) = &small_disk {
        disk.set_capacity(Some(disk.bytes_used() + client.shared.options.reserve_bytes() / 8 * 7));
    }
    let requested = loop {
        match operator::request_pass(client.node()).await {
            Ok(index) => break index,
            Err(why) => retry(begun, rule::LIVENESS, why).await?,
        }
    };
    while let Some(what) = unserved(&stage, group, requested) {
        retry(begun, rule::PASS_COMPLETE, what).await?;
    }
    small_disk.iter().for_each(|disk| disk.set_capacity(None));
    let voters = stage.lock().rules.agreed(group).map(|agreed| agreed.configuration().voters.clone());
    for replica in voters.into_iter().flatten().map(ReplicaId) {
        let node = replica.node().0;
        loop {
            let mut reading = Reading::default();
            let ended = readers::stream(node, readers::from_start(), READ_PATIENCE, &mut reading).await;
            readers::check(&stage, &log, &reading).map_err(|what| (rule::TABLE_KEPT, format!("node {node} {what}")))?;
            let start = readers::start(&stage);
            let compacted = match ended {
                Err(status) => Err(format!("answers: {}", status.message())),
                Ok(()) if reading.next.max(start) < tail as u64 => Err(format!("ends at {} of {tail}", reading.next)),
                Ok(()) => reading.check_compacted(&stage.lock().ledger.of(group)[..tail], start),
            };
            let Err(what) = compacted else { break };
            retry(begun, rule::PASS_COMPLETE, format!("node {node} {what}")).await?;
        }
        while let Some(what) = unerased(&stage, &machines[node as usize - 1].disk(), group, replica) {
            retry(begun, rule::VALUES_ERASED, format!("on node {node}, {what}")).await?;
        }
        while let Some(what) = oversized(&stage, &machines[node as usize - 1].disk(), group, replica) {
            retry(begun, rule::TABLE_BOUNDED, format!("node {node} {what}")).await?;
        }
    }
    stage.hit("compacted.erased");
    Ok(())
}

async fn retry(begun_us: u64, rule: Rule, what: String) -> Result<(), (Rule, String)> {
    if now_us() - begun_us > BOUND.as_micros() as u64 {
        return Err((rule, format!("{TOPIC}, {BOUND:?} after all was healed: {what}")));
    }
    sleep(POLL).await;
    Ok(())
}

fn unserved(stage: &Stage, group: GroupId, requested: u64) -> Option<String> {
    let compaction = stage.lock().rules.agreed(group)?.view()?.partition()?.compaction;
    let is_served = compaction.as_ref().is_some_and(|compaction| compaction.served.0 >= requested);
    (!is_served).then(|| format!("the pass that entry {requested} requests does not finish: {compaction:?}"))
}

/// Says so if a node stores much more than the table, in its segments and previous logs together.
fn oversized(stage: &Stage, disk: &SimDisk, group: GroupId, replica: ReplicaId) -> Option<String> {
    let table = stage.lock().rules.agreed(group)?.view()?.partition()?.compaction?.bytes() as usize;
    let dirs = [
        Path::new(DATA_DIR).join("groups").join(dir_name(group, replica.generation())),
        Path::new(DATA_DIR).join("previous"),
    ];
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "seg");
    let files =
        disk.files().into_iter().filter(|path| is_segment(path) && dirs.iter().any(|dir| path.starts_with(dir)));
    // Zeros follow what is written.
    let stored: usize = files.filter_map(|path| disk.content(&path)?.iter().rposition(|byte| *byte != 0)).sum();
    (stored > 3 * table + OVERHEAD_BYTES).then(|| format!("stores {stored} bytes for a table of {table}"))
}

/// Names a segment or a file of the journal that contains a removed value.
fn unerased(stage: &Stage, disk: &SimDisk, group: GroupId, replica: ReplicaId) -> Option<String> {
    let removed: BTreeMap<u64, u64> = {
        let kept = stage.lock();
        let (raw, (_, model)) = (kept.ledger.of(group), kept.compacted.as_ref()?);
        model.removed_ms.keys().map(|offset| (raw[*offset as usize].content.timestamp, *offset)).collect()
    };
    let dir = Path::new(DATA_DIR).join("groups").join(dir_name(group, replica.generation()));
    let files = disk.files();
    let names = Vec::from_iter(files.iter().filter_map(|path| Some(path.parent()?.to_owned())));
    let journal = journal::newest_dir(&names)?;
    files.iter().filter(|path| path.starts_with(&dir) || path.starts_with(journal)).find_map(|path| {
        let content = disk.content(path)?;
        // The journal also has the dead-letter topic, whose copies stay.
        let may_stay = |offset: u64| path.starts_with(journal) && stage.lock().queues.has_letter(TOPIC, 0, offset);
        let offset = batches::values_in(&content).filter_map(|it| removed.get(&it)).find(|it| !may_stay(**it))?;
        Some(format!("{} still contains the value at offset {offset}", path.display()))
    })
}

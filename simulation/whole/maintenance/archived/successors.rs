//! A restored cluster and a recovered one run beside the original. Each gets a second replica, and then deletes all its records.

use super::super::cluster::{said, Cluster};
use super::super::Judged;
use super::{connect, evicted, retry, tiers_when, trim, Model, SimStore, LOCATION, TOPIC};
use crate::rule::{self, Rule};
use crate::whole::machine::{client_address, peer_address, DATA_DIR};
use crate::whole::recovery::carry;
use balsa::archive::Bucket;
use balsa::backup::recovery::{found, NewNode, SurvivingData, Survivors};
use balsa::backup::{remnant_of, take, Choice};
use balsa::ids::{GroupId, NodeId, Offset, TimestampMs};
use balsa::node::config::NodeAddresses;
use balsa::node::log_copy::{Copier, CopySizes, RecoveryError};
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::disk::Disk;
use rand::Rng;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn refused(error: RecoveryError) -> (Rule, String) {
    (rule::ARCHIVE_COMPLETE, format!("a backup, restore or recovery fails: {error}"))
}

fn copier(cluster: &Cluster, disk: &SimDisk) -> Copier {
    let sizes = CopySizes {
        segment_bytes: 8 << 10,
        newest_bytes_max: 1 << 10,
        index_stride_bytes: 512,
        journal: cluster.sizes().journal,
    };
    Copier::new(Arc::new(disk.clone()), sizes)
}

async fn has_copied_part_of(disk: &SimDisk, backups: &Path, group: GroupId) -> bool {
    for cluster_dir in disk.list(backups).await.unwrap_or_default() {
        let files = disk.list(&cluster_dir.join(group.to_string())).await.unwrap_or_default();
        if files.iter().any(|file| file.extension().is_some_and(|extension| extension == "seg")) {
            return true;
        }
    }
    false
}

/// A backup that is reading the archive must still find the objects of a later trim.
pub async fn trim_during_backup(cluster: &Cluster, model: &Model) -> Judged {
    let start = model.trimmed.get();
    let (disk, backups) = (SimDisk::new(), Path::new("/backups"));
    let copier = copier(cluster, &disk);
    let describe = async || said(cluster.client.describe_topic(TOPIC).await);
    let group = cluster.until(rule::LIVENESS, "the topic is described", describe).await?.partitions[0].group;
    let trimming = async {
        // The store's reads would not tell: the nodes read objects for their own purposes too.
        let is_reading = async || has_copied_part_of(&disk, backups, group).await.then_some(()).ok_or_else(String::new);
        cluster.until(rule::LIVENESS, "a backup reads the archive", is_reading).await?;
        trim(cluster, model, model.end() - 60).await
    };
    let (taken, trimmed) = futures::future::join(take(&cluster.client, &copier, backups), trimming).await;
    let (_, list) = trimmed.and(taken.map_err(refused))?;
    let begins = list.logs.iter().find(|log| log.name == format!("{TOPIC}/0")).map(|log| log.begins.offset);
    if list.gaps.is_empty() && begins.is_some_and(|offset| offset <= start) {
        return Ok(());
    }
    Err((rule::ARCHIVE_COMPLETE, format!("a trim overtook a backup, which begins at {begins:?} instead of {start}")))
}

pub async fn play(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    let (disk, backups, end) = (SimDisk::new(), Path::new("/backups"), model.end());
    let mut copier = copier(cluster, &disk);
    store.state().fault_rate = 0.03;
    let back_up = async |client: &_| {
        let (_, list) = take(client, &copier, backups).await.map_err(|error| error.to_string())?;
        list.gaps.first().map_or(Ok(()), |gap| Err(gap.to_string()))
    };
    retry(cluster, back_up).await?;
    store.state().fault_rate = 0.0;

    // The survivor does not know the objects that follow.
    let dirs = [PathBuf::from("/survivor")];
    carry((&cluster.machine(2).disk().fork().restart(), Path::new(DATA_DIR)), (&disk, &dirs[0])).await;
    model.write(cluster, 6).await?;
    evicted(cluster).await?;
    let survivor = Survivors::read(&disk, &dirs).await.map_err(refused)?.surviving_data;
    let bucket = Arc::new(Bucket::new(LOCATION, Arc::new(store.clone())));
    copier.archive = cluster.rng.gen::<bool>().then(|| bucket.clone());
    let recovered_end = if copier.archive.is_some() { model.end() } else { model.trimmed.get() };
    run(cluster.sibling(1), (&disk, &copier, &survivor), store, (model, recovered_end)).await?;
    copier.archive = None;

    let restored = remnant_of(&copier, backups, &Choice::default()).await.map_err(refused)?;
    run(cluster.sibling(2), (&disk, &copier, &restored), store, (model, end)).await?;
    copier.archive = Some(bucket);
    run(cluster.sibling(3), (&disk, &copier, &restored), store, (model, end)).await
}

/// The new cluster must have the records before `end`.
async fn run(
    mut new: Cluster,
    (disk, copier, data): (&SimDisk, &Copier, &SurvivingData),
    store: &SimStore,
    (model, end): (&Model, u64),
) -> Judged {
    let (machine, id, own) = (new.machine(1).id, data.catalog.first_successor(), SimDisk::new());
    let (client, peer, dir) =
        (client_address(machine).to_string(), peer_address(machine).to_string(), PathBuf::from(format!("/{machine}")));
    let node = NewNode {
        id,
        dir: dir.clone(),
        client_address: client.clone(),
        peer_address: peer.clone(),
        is_tls_only: false,
    };
    found(copier, data, &[node], (TimestampMs(new.stage.true_ms()), new.rng.gen())).await.map_err(refused)?;
    carry((disk, &dir), (&own, Path::new(DATA_DIR))).await;
    connect(&new, store);
    new.machine(1).becomes(id, vec![NodeAddresses { id, client: client.clone(), peer }], own);
    new.start(1);
    let judged = async {
        model.check(&new, 1, end).await?;
        new.machine(2).becomes(NodeId::default(), Vec::new(), SimDisk::new());
        new.machine(2).joins(NodeId::default(), vec![client]);
        new.start(2);
        retry(&new, async |it| {
            said(it.set_replication(TOPIC, 2, false).await)?;
            let replicas = said(it.describe_topic(TOPIC).await)?.partitions.remove(0).replicas;
            (replicas.len() == 2).then_some(()).ok_or(format!("the replicas are {replicas:?}"))
        })
        .await?;
        model.check(&new, 2, end).await?;
        retry(&new, async |it| said(it.trim(TOPIC, 0, Offset(said(it.tiers(TOPIC, 0).await)?.end)).await)).await?;
        tiers_when(&new, "trimmed objects are released", |it| it.objects <= 1).await?;
        new.pause(3_000..4_000).await;
        Ok(())
    };
    let judged = judged.await;
    new.end();
    judged
}

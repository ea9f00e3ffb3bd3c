//! Faults that must come at one particular step of an upload, an eviction or a sweep.

use super::super::cluster::{said, Cluster, NODES};
use super::super::Judged;
use super::{check_all, configure, connect, evicted, retry, set_paused, store, tiers_when, trim, verified_keys};
use super::{Model, SimStore, RECORD_BYTES, TOPIC};
use crate::rule;
use crate::whole::clients::stubs;
use crate::whole::network::{between, Network};
use madsim::time::sleep;
use std::time::Duration;

/// Flipping these bits leaves a CRC-32C unchanged, because they are its polynomial.
const UNSEEN_BY_CHECKSUMS: &[u8] = &[0xf1, 0x76, 0xec, 0x05, 0x01];

pub async fn play(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    lose_objects_before_eviction(cluster, store, model).await?;
    delete_failed_upload_late(cluster, store, model).await?;
    depose_sweeping_leader(cluster, store, model).await?;
    lead_with_wrong_endpoint(cluster, store, model).await?;
    lead_again_during_upload(cluster, store, model).await?;
    corrupt_before_upload(cluster, model, &[1]).await?;
    corrupt_before_upload(cluster, model, UNSEEN_BY_CHECKSUMS).await?;
    upload_backlog_with_faulty_writes(cluster, store, model).await
}

async fn make_leader(cluster: &Cluster, node: u32) -> Judged {
    retry(cluster, async |it| said(it.transfer_leader(TOPIC, 0, node).await)).await.map(drop)
}

async fn verify(cluster: &Cluster) -> Judged {
    let verified = retry(cluster, async |it| verified_keys(it).await).await?;
    verified.map(drop).map_err(|damage| (rule::ARCHIVE_COMPLETE, damage))
}

/// An existing topic opts in. Its objects disappear while the replicas still have their entries.
async fn lose_objects_before_eviction(cluster: &Cluster, store: &SimStore, model: &Model) -> Judged {
    model.write(cluster, 24).await?;
    configure(cluster, &[("remote.storage.enable", "true"), ("segment.bytes", "3000"), ("segment.ms", "1000")]).await?;
    tiers_when(cluster, "all records are uploaded", |it| it.archived_end == it.end).await?;
    store.state().objects.retain(|key, _| !key.ends_with(".seg"));
    configure(cluster, &[("local.retention.ms", "0")]).await?;
    evicted(cluster).await?;
    check_all(cluster, model).await
}

/// An upload seems to fail. Its deletion takes effect only after the same entries have been uploaded again.
async fn delete_failed_upload_late(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    set_paused(cluster, true).await?;
    model.write(cluster, 6).await?;
    store.state().next_writes_late_us = [0, 3_000_000].into();
    set_paused(cluster, false).await?;
    evicted(cluster).await?;
    cluster.pause(3_000..3_500).await;
    verify(cluster).await
}

/// A leader is frozen while it lists the bucket, and receives a listing with its successor's objects.
async fn depose_sweeping_leader(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    store.state().lister = None;
    trim(cluster, model, 10).await?;
    for _ in 0..1_000 {
        let Some(node) = store.state().lister else {
            sleep(Duration::from_millis(2)).await;
            continue;
        };
        let (mut network, others) = (Network::default(), Vec::from_iter(NODES.map(|it| cluster.machine(it).sim)));
        network.cut(&between(&[cluster.machine(node).sim], &others));
        cluster.machine(node).pause();
        model.write(cluster, 8).await?;
        evicted(cluster).await?;
        cluster.machine(node).resume();
        cluster.pause(500..1_000).await;
        network.mend_all();
        cluster.stage.hit("archive.sweeping-leader-deposed");
        break;
    }
    check_all(cluster, model).await
}

async fn lead_with_wrong_endpoint(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    let restart = |cluster: &mut Cluster, store: &SimStore| {
        connect(cluster, store);
        NODES.for_each(|node| cluster.crash(node));
        NODES.for_each(|node| cluster.start(node));
    };
    restart(cluster, &SimStore::new(0));
    model.write(cluster, 4).await?;
    cluster.pause(2_000..3_000).await;
    restart(cluster, store);
    evicted(cluster).await?;
    check_all(cluster, model).await
}

async fn upload_backlog_with_faulty_writes(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    store.state().spares_reads = true;
    store.state().fault_rate = 0.4;
    model.write(cluster, 40).await?;
    cluster.pause(12_000..13_000).await;
    store.state().spares_reads = false;
    store.state().fault_rate = 0.0;
    evicted(cluster).await?;
    sleep(Duration::from_micros(store::LATE_US_MAX)).await;
    check_all(cluster, model).await
}

/// While a leader reads its object back, a successor keeps that until an operator releases it, and returns the leadership.
async fn lead_again_during_upload(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    store.state().delays_read_back = true;
    model.write(cluster, 2).await?;
    let delayed = async || store.state().delayed.take().ok_or_else(String::new);
    let (node, key) = cluster.until(rule::LIVENESS, "an upload begins", delayed).await?;
    set_paused(cluster, true).await?;
    make_leader(cluster, node % 3 + 1).await?;
    cluster.pause(900..1_000).await;
    if !store.keys().contains(&key) {
        return Err((rule::ARCHIVE_COMPLETE, format!("{key} was deleted by a process that has not uploaded it")));
    }
    retry(cluster, async |it| said(it.release_objects(TOPIC, 0, Some(u64::MAX)).await)).await?;
    make_leader(cluster, node).await?;
    cluster.pause(50..100).await;
    store.state().delays_read_back = false;
    cluster.pause(50..100).await;
    verify(cluster).await?;
    set_paused(cluster, false).await
}

/// A record changes on the disk of the leader that would upload it.
async fn corrupt_before_upload(cluster: &mut Cluster, model: &Model, masks: &[u8]) -> Judged {
    set_paused(cluster, true).await?;
    model.write(cluster, 3).await?;
    let value = stubs::value(model.payloads.get(), RECORD_BYTES);
    model.write(cluster, 20).await?;
    make_leader(cluster, 1).await?;
    cluster.pause(100..200).await;
    let disk = cluster.machine(1).disk();
    let segments = disk.files().into_iter().filter(|path| path.extension().is_some_and(|it| it == "seg"));
    for path in segments {
        if let Some(at) = disk.content(&path).and_then(|it| it.windows(value.len()).position(|it| it == value)) {
            for (position, mask) in ((at + RECORD_BYTES / 2) as u64..).zip(masks) {
                disk.flip(&path, position, *mask);
            }
            cluster.machine(1).rotted(&path);
            cluster.stage.hit("archive.corrupt-before-upload");
        }
    }
    set_paused(cluster, false).await?;
    cluster.pause(1_500..2_000).await;
    make_leader(cluster, 2).await?;
    evicted(cluster).await?;
    verify(cluster).await
}

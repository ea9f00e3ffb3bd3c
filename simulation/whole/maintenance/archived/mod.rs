//! A transactional topic moves to a store that fails, while nodes crash and readers check every replica.
//!
//! | file | what it does |
//! |---|---|
//! | `store` | the object store |
//! | `model` | the writer, the readers and their rules |
//! | `incidents` | faults at chosen moments |
//! | `successors` | restored and recovered clusters run beside the original |

mod incidents;
mod model;
pub mod store;
mod successors;

use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::client::{Client, Retention, TopicChange};
use balsa::common::level::Level;
use balsa::common::wire::internal::{change_archive_request::Change, Tiers};
use balsa::ids::Offset;
use balsa::state::partition::Row;
use madsim::time::sleep;
use model::{Model, RECORD_BYTES};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;
use store::{SimStore, LOCATION};

const TOPIC: &str = "events";
/// Both are far beyond what a run writes.
const AMPLE: Retention = Retention::new(Some(3_600_000), Some(1 << 30));

pub async fn play(cluster: &mut Cluster) -> Judged {
    let (store, model) = (&SimStore::new(cluster.rng.gen()), &Model::default());
    connect(cluster, store);
    cluster.found(Level::NEWEST).await?;
    cluster.make_topic(TOPIC, 1, 0).await?;
    alter(cluster, TopicChange { retention: Some(AMPLE), ..TopicChange::default() }).await?;
    retry(cluster, async |it| said(it.change_archive(Change::Enable(LOCATION.into())).await)).await?;
    incidents::play(cluster, store, model).await?;

    let (client, machines) = (cluster.client.clone(), Vec::from_iter(NODES.map(|node| cluster.machine(node).id)));
    let [writer, reader] = cluster.rng.gen::<[u64; 2]>().map(StdRng::seed_from_u64);
    tokio::select! {
        biased;
        judged = strike(cluster, store, model) => judged?,
        judged = keep_reading(&client, &machines, model, reader) => judged?,
        () = keep_writing(&client, model, writer) => unreachable!("it never stops"),
    }
    serve_recent_records_without_store(cluster, store, model).await?;
    check_all(cluster, model).await?;
    successors::play(cluster, store, model).await?;
    check_all(cluster, model).await?;
    successors::trim_during_backup(cluster, model).await?;
    delete_by_size_and_with_topic(cluster, store, model).await?;
    cluster.stage.hit("maintenance.archived");
    Ok(())
}

fn connect(cluster: &Cluster, store: &SimStore) {
    NODES.for_each(|node| cluster.machine(node).set_stores(store.for_machine(node)));
}

async fn retry<T>(cluster: &Cluster, request: impl AsyncFn(&Client) -> Result<T, String>) -> Judged<T> {
    cluster
        .until(rule::LIVENESS, "an operator's request about the archive succeeds", async || {
            request(&cluster.client).await
        })
        .await
}

async fn configure(cluster: &Cluster, settings: &[(&str, &str)]) -> Judged {
    let settings = Vec::from_iter(settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))));
    alter(cluster, TopicChange { settings, ..TopicChange::default() }).await
}

async fn alter(cluster: &Cluster, change: TopicChange) -> Judged {
    retry(cluster, async |it| said(it.alter_topic(TOPIC, &change).await.map(drop))).await
}

async fn set_paused(cluster: &Cluster, is_paused: bool) -> Judged {
    configure(cluster, &[("remote.log.copy.disable", &is_paused.to_string())]).await
}

async fn tiers_when(cluster: &Cluster, what: &str, holds: impl Fn(&Tiers) -> bool) -> Judged<Tiers> {
    let attempt = async || {
        said(cluster.client.tiers(TOPIC, 0).await)
            .and_then(|it| if holds(&it) { Ok(it) } else { Err(format!("{it:?}")) })
    };
    cluster.until(rule::ARCHIVE_COMPLETE, what, attempt).await
}

async fn evicted(cluster: &Cluster) -> Judged<Tiers> {
    tiers_when(cluster, "all records are evicted", |it| it.local_start == it.end).await
}

async fn trim(cluster: &Cluster, model: &Model, offset: u64) -> Judged {
    model.trimmed.set(model.trimmed.get().max(offset));
    retry(cluster, async |it| said(it.trim(TOPIC, 0, Offset(offset)).await)).await.map(drop)
}

async fn check_all(cluster: &Cluster, model: &Model) -> Judged {
    futures::future::try_join_all(NODES.map(|node| model.check(cluster, node, model.end()))).await.map(drop)
}

async fn strike(cluster: &mut Cluster, store: &SimStore, model: &Model) -> Judged {
    for _ in 0..12 {
        store.state().fault_rate = [0.0, 0.05, 0.15, 0.3, 1.0][cluster.rng.gen_range(0..5)];
        cluster.pause(500..3_000).await;
        let (node, offset) = (cluster.rng.gen_range(NODES), model.trimmed.get() + cluster.rng.gen_range(1..6));
        match cluster.rng.gen_range(0..6) {
            0 | 1 => trim(cluster, model, offset.min(model.end())).await?,
            2 => drop(cluster.client.transfer_leader(TOPIC, 0, node).await),
            3 => set_paused(cluster, node == 1).await?,
            _ => {
                cluster.crash(node);
                cluster.pause(1..6_000).await;
                cluster.start(node);
            }
        }
    }
    set_paused(cluster, false).await
}

async fn keep_writing(client: &Client, model: &Model, mut rng: StdRng) {
    loop {
        let _ = model.transact(client, rng.gen()).await;
        sleep(Duration::from_millis(rng.gen_range(1..300))).await;
    }
}

async fn keep_reading(client: &Client, machines: &[u32], model: &Model, mut rng: StdRng) -> Judged {
    loop {
        let from = rng.gen_range(model.trimmed.get()..=model.end());
        let _ = model.read(machines[rng.gen_range(0..machines.len())], from, rng.gen_bool(0.3)).await?;
        model.look_up(client, from).await?;
        sleep(Duration::from_millis(rng.gen_range(1..500))).await;
    }
}

async fn serve_recent_records_without_store(cluster: &Cluster, store: &SimStore, model: &Model) -> Judged {
    store.state().fault_rate = 0.0;
    let local_start = evicted(cluster).await?.local_start;
    store.state().fault_rate = 1.0;
    let _ = model.read(cluster.machine(1).id, model.trimmed.get(), false).await?;
    // The marker of a transaction that has timed out may have been evicted since.
    let local_start = tiers_when(cluster, "the leader answers", |_| true).await?.archived_end.max(local_start);
    model.write(cluster, 4).await?;
    let trimmed = model.trimmed.replace(local_start);
    check_all(cluster, model).await?;
    model.trimmed.set(trimmed);
    store.state().fault_rate = 0.0;
    Ok(())
}

async fn delete_by_size_and_with_topic(cluster: &Cluster, store: &SimStore, model: &Model) -> Judged {
    const KEPT_RECORDS: u64 = 10;
    model.write(cluster, 2 * KEPT_RECORDS).await?;
    let before = evicted(cluster).await?;
    let retention = Retention::new(None, Some(2 * KEPT_RECORDS * RECORD_BYTES as u64));
    alter(cluster, TopicChange { retention: Some(retention), ..TopicChange::default() }).await?;
    let is_applied = |it: &Tiers| it.start > before.start && it.start + KEPT_RECORDS <= it.end;
    tiers_when(cluster, "retention leaves as much as it should", is_applied).await?;
    let what = "the bucket has exactly the listed objects";
    let folder = cluster.until(rule::ARCHIVE_TIDY, what, async || compare(cluster, store).await).await?;
    store.state().fault_rate = 1.0;
    let _ = cluster.client.delete_topic(TOPIC).await;
    sleep(Duration::from_secs(2)).await;
    store.state().fault_rate = 0.05;
    // It succeeds once the catalog has forgotten the topic.
    let disable = async || {
        let _ = cluster.client.delete_topic(TOPIC).await;
        said(cluster.client.change_archive(Change::Disable(true)).await)
    };
    cluster.until(rule::ARCHIVE_TIDY, "a deleted topic is forgotten", disable).await?;
    match store.keys().into_iter().find(|key| key.starts_with(&folder)) {
        Some(key) => Err((rule::ARCHIVE_TIDY, format!("{key} has outlived its topic"))),
        None => Ok(()),
    }
}

/// The keys of the listed objects, or what is wrong with one.
async fn verified_keys(client: &Client) -> Result<Result<Vec<String>, String>, String> {
    let (mut listed, mut after) = (Vec::new(), 0);
    loop {
        let object = said(client.verify_object(TOPIC, 0, after).await)?;
        let Some(row) = Row::all_in(&object.row).and_then(|mut rows| rows.pop()) else { return Ok(Ok(listed)) };
        if !object.damage.is_empty() {
            return Ok(Err(object.damage));
        }
        after = row.to.index.0;
        listed.push(object.key);
    }
}

/// Verifies the listed objects, and checks that their folder has no others. Returns that folder.
async fn compare(cluster: &Cluster, store: &SimStore) -> Result<String, String> {
    let abandoned = said(cluster.client.release_objects(TOPIC, 0, None).await)?;
    if abandoned.is_forked {
        return Err("a failed upload was taken for another history".into());
    }
    said(cluster.client.release_objects(TOPIC, 0, Some(abandoned.objects)).await)?;
    let listed = verified_keys(&cluster.client).await??;
    let (folder, _) = listed.first().and_then(|key| key.rsplit_once('/')).ok_or("nothing is listed")?;
    // A listed page ends where a listed object does.
    let last_entry = |key: &str| key.rsplit('-').nth(3).map(str::to_owned);
    let is_listed = |key: &String| {
        listed.iter().any(|it| it == key || (key.ends_with(".page") && last_entry(it) == last_entry(key)))
    };
    let stray = store.keys().into_iter().find(|key| key.starts_with(folder) && !is_listed(key));
    stray.map_or(Ok(folder.to_owned()), |key| Err(format!("{key} is not listed")))
}

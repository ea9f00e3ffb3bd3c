//! The archive from end to end, with a store in memory. `outside::s3::archive` uses a real one.

mod store;

use crate::support::*;
use balsa::batch::{BatchBuilder, RecordRef};
use std::process::{Command, Output};
use store::Store;

const LOCATION: &str = "s3://bucket/balsa";

struct Site(Cluster, Store);

impl Site {
    async fn start(store: &Store) -> Site {
        let mut cluster = Cluster::laid_out_with("archive", 1, &format!("{FAST_ELECTIONS}\nsegment_bytes = 4194304"));
        cluster.nodes[0].wrapped_in = store.environment();
        cluster.nodes[0].start();
        cluster.wait_until_up().await;
        Site(cluster, store.clone())
    }

    /// Each record of `t` gets an object of its own.
    async fn with_topic(store: &Store) -> Site {
        let site = Site::start(store).await;
        site.done(&format!("archive enable {LOCATION}"));
        site.done("topic create t --local-retention 1ms -c segment.bytes=1");
        site
    }

    fn output(&self, line: &str) -> Output {
        let words = self.1.environment();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args([BALSA, "--servers", &self.0.servers()[0]]).args(line.split(' '));
        command.current_dir(&self.0.scratch.0).output().unwrap()
    }

    fn done(&self, line: &str) -> String {
        let output = self.output(line);
        expect(&output, 0, &[]);
        printed(&output)
    }

    fn figure(&self, name: &str) -> Option<u64> {
        json_lines(&self.output("archive status t -o json")).pop()?["archive"]["partitions"][0][name].as_u64()
    }

    fn await_eviction(&self) {
        wait_for("an eviction", || (self.figure("local_start")? == self.figure("end")?).then_some(()));
    }

    fn await_status(&self, part: &str) {
        wait_for(part, || printed(&self.output("status -o json")).contains(part).then_some(()));
    }

    fn restart(&mut self, meanwhile: &str) {
        self.0.nodes[0].kill();
        let mut shell = Command::new("/bin/sh");
        assert!(shell.env_clear().args(["-ec", meanwhile]).arg(&self.0.nodes[0].dir).status().unwrap().success());
        self.0.nodes[0].start();
    }

    fn offsets(&self, topic: &str) -> Vec<u64> {
        json_lines(&self.output(&format!("read {topic} -o json")))
            .iter()
            .map(|it| it["offset"].as_u64().unwrap())
            .collect()
    }
}

fn batch(bytes: usize) -> bytes::Bytes {
    let mut batch = BatchBuilder::new();
    batch
        .push(RecordRef { key: None, value: Some(&vec![b'x'; bytes]), headers: &[], timestamp: Default::default() })
        .unwrap();
    batch.build()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_covers_archived_records_and_never_calls_them_absent() {
    let store = Store::start();
    let mut site = Site::with_topic(&store).await;
    site.done("topic alter t --retention none --index");
    for key in ["a", "b", "c"] {
        site.done(&format!("key put t {key} {}", key.repeat(9_000)));
    }
    site.await_eviction();
    site.restart("/bin/rm -rf $0/indexes");
    let found = wait_for("the index", || Some(site.output("key get t a")).filter(|it| it.status.success()));
    assert_eq!(printed(&found).trim_end(), "a".repeat(9_000));

    store.objects().retain(|key, _| !key.ends_with(".seg"));
    site.restart("/bin/rm -rf $0/indexes");
    site.0.wait_until_up().await;
    let get = || http::whole_answer(site.0.nodes[0].client, "GET", "/topics/t/keys/a", "connection: close\r\n", "");
    let (status, _, body) =
        wait_for("the index to be tried", || get().filter(|it| it.0 != 503 || it.2.contains("index")));
    // A node that was killed right after the eviction may still have the segment.
    assert!(status == 503 || body == "a".repeat(9_000), "{status}: {body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_rebuilt_from_the_bucket_alone_with_its_offsets_and_only_committed_records() {
    let store = Store::start();
    let (old, mut committed) = (Site::with_topic(&store).await, Vec::new());
    let (client, mut open) = (old.0.client(), Vec::new());
    for outcome in [Some(true), Some(false), Some(true), Some(true), None] {
        let mut transaction = client.transaction().await.unwrap();
        let offset = transaction.append_batch("t", 0, batch(9_000)).await.unwrap().offset.0;
        match outcome {
            Some(true) => committed.push(transaction.commit().await.map(|_| offset).unwrap()),
            Some(false) => transaction.abort().await.unwrap(),
            None => open.push(transaction),
        }
        wait_for("its marker", || (old.figure("end")? > offset + u64::from(outcome.is_some())).then_some(()));
    }
    old.await_eviction();
    let stored = store.keys(".seg").iter().map(|key| store.objects()[key].len() as u64).sum();
    assert_eq!(old.figure("archived_bytes"), Some(stored));
    drop(old);

    let (new, before, rebuild) =
        (Site::start(&store).await, store.objects().clone(), format!("archive rebuild {LOCATION}"));
    assert_eq!(json_lines(&new.output(&format!("{rebuild} -o json")))[0]["topic"], "t");
    let report = new.done(&format!("{rebuild} t"));
    assert!(report.contains("ends at offset 9") && report.contains("from offset 8"), "{report}");
    assert_eq!(new.offsets("t"), committed);
    assert!(*store.objects() == before);

    // Without a manifest, as in a bucket of 0.5.0, and without the object of the second committed record.
    let lost = before.iter().filter(|(_, contents)| contents.len() > 9_000).nth(2).unwrap().0;
    store.objects().retain(|key, _| key != lost && !key.ends_with("manifest"));
    let again = format!("{rebuild} {} --as again", lost.split('/').nth(3).unwrap());
    expect(&new.output(&again), 7, &["to 4"]);
    new.done(&format!("{again} --force"));
    assert_eq!(new.offsets("again"), [committed[0], committed[2]]);

    *store.objects() = before.clone();
    let first = before.iter().find(|(_, contents)| contents.len() > 9_000).unwrap().0;
    store.objects().get_mut(first).unwrap().truncate(9_000);
    expect(&new.output(&format!("{rebuild} t --as late")), 7, &["offsets 0 to"]);

    *store.objects() = before;
    let last = store.keys(".seg").pop().unwrap();
    store.objects().insert(last.clone(), vec![0; 100]);
    expect(&new.output(&format!("{rebuild} t --as short")), 7, &[last.trim_start_matches("balsa/")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_disk_deletes_nothing_until_its_topic_is_released_and_the_delay_is_over() {
    let store = Store::start();
    let mut site = Site::with_topic(&store).await;
    site.done("append t shared");
    site.await_eviction();
    site.restart(r#"cp -R "$0" "$0.copy""#);
    site.0.wait_until_up().await;
    site.done("append t original");
    site.await_eviction();
    let originals = store.keys(".seg");
    site.restart(r#"rm -r "$0"; mv "$0.copy" "$0""#);
    site.await_status("another history");
    for line in ["topic trim t --before 1", "archive release t --dry-run", "archive release --force"] {
        site.done(line);
    }
    wait_for("the trim to reach the list", || (site.figure("objects")? == 0).then_some(()));
    assert_eq!(store.keys(".seg"), originals);

    site.done("archive release t --force");
    site.done(&format!("archive enable {LOCATION} --deletion-delay 1h"));
    wait_for("a sweep", || store.keys("note-trimmed").pop());
    assert_eq!(store.keys(".seg"), originals[..1]);
    site.done(&format!("archive enable {LOCATION} --deletion-delay 1ms"));
    wait_for("the deletion", || store.keys("/0/").is_empty().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes archive:: -- --ignored"]
async fn a_lost_page_is_rebuilt_and_a_lost_object_leaves_a_gap_in_backups_until_it_is_back() {
    let store = Store::start();
    let mut site = Site::with_topic(&store).await;
    for _ in 0..70 {
        site.0.client().append("t", 0, batch(150_000), &Default::default()).await.unwrap();
    }
    site.await_eviction();
    wait_for("free space", || (site.figure("local_bytes")? < 6 << 20).then_some(()));
    let expired = store.keys(".seg")[..20].to_vec();
    let (page, lost) = (store.keys(".page").remove(0), store.keys(".seg").remove(3));
    let contents = store.objects().remove(&page);
    site.restart(":");
    wait_for("the page", || (store.objects().get(&page) == contents.as_ref()).then_some(()));

    let contents = store.objects().remove(&lost).unwrap();
    site.restart(":");
    site.await_status("archive_damaged");
    for _ in 0..2 {
        expect(&site.output("backup backups --keep 1ms"), 7, &["t/0 lacks offsets 0 to "]);
    }
    assert_eq!(site.done("backup list backups -o json").lines().count(), 2);
    for line in ["backup verify backups", "restore backups --topic t --as rest"] {
        expect(&site.output(line), 7, &[]);
    }
    site.done("restore backups --topic t --as rest --keep-offsets --force");
    assert!(site.offsets("rest").ends_with(&Vec::from_iter(4..70)));
    store.objects().insert(lost, contents);
    site.done("backup backups");
    site.done("restore backups --topic t --as whole");
    assert_eq!(site.offsets("whole").len(), 70);

    // As a lifecycle rule would.
    store.objects().retain(|key, _| !expired.contains(key));
    site.restart(":");
    site.0.wait_until_up().await;
    expect(&site.output("backup later"), 7, &["t/0 lacks offsets 0 to 19"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes archive:: -- --ignored"]
async fn a_recovery_continues_from_the_objects_unless_they_contradict_the_survivor() {
    let mut site = Site::with_topic(&Store::start()).await;
    site.done("append t shared");
    site.await_eviction();
    let oldest = site.1.keys(".seg");
    site.restart(r#"cp -R "$0" "$0.behind"; cp -R "$0" "$0.again"; cp -R "$0" "$0.copy""#);
    site.0.wait_until_up().await;
    site.done("archive pause t");
    site.done("append t original");
    site.done("append t original");
    site.restart(r#"mv "$0" "$0.original"; mv "$0.copy" "$0""#);
    site.0.wait_until_up().await;
    site.restart(":");
    site.0.wait_until_up().await;
    (0..4).for_each(|_| drop(site.done("append t copy")));
    site.await_eviction();
    site.0.nodes[0].kill();
    for (survivor, end, warning) in
        [("behind", 5, ""), ("original", 3, "different records"), ("again", 5, "offsets 0 to 0")]
    {
        site.1.objects().retain(|key, _| survivor != "again" || !oldest.contains(key));
        let dir = site.0.nodes[0].dir.display();
        let undecided = site.output(&format!("recover apply {dir}.{survivor} --dir {survivor} --force"));
        expect(&undecided, 4, &["--with-archive keeps them"]);
        let report = site.done(&format!("recover apply {dir}.{survivor} --dir {survivor} --with-archive --force"));
        assert!(report.contains(&format!("t/0 ends at offset {end}")), "{report}");
        assert!(report.contains(warning) && report.contains("cannot be used") != warning.is_empty(), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes archive:: -- --ignored"]
async fn a_recovery_keeps_the_records_before_a_damaged_object_that_no_state_lists() {
    let mut site = Site::with_topic(&Store::start()).await;
    site.done("archive pause t");
    site.restart(r#"cp -R "$0" "$0.behind""#);
    site.0.wait_until_up().await;
    (0..4).for_each(|number| drop(site.done(&format!("append t record{number}"))));
    site.done("archive resume t");
    site.await_eviction();
    site.0.nodes[0].kill();
    let is_third = |object: &&mut Vec<u8>| object.windows(7).any(|bytes| bytes == b"record2");
    site.1.objects().values_mut().find(is_third).unwrap().truncate(100);

    let (dir, config) = (site.0.nodes[0].dir.display(), site.0.nodes[0].config.display());
    let report = site.done(&format!("recover apply {dir}.behind --dir new --with-archive --force --config {config}"));
    assert!(report.contains("offsets 2 to 2"), "{report}");
    site.0.nodes[0].config = site.0.scratch.0.join("new/node1001/node.toml");
    site.0.nodes[0].start();
    wait_for("the node", || site.output("read t --from 3").status.success().then_some(()));
    let read = site.output("read t -o json");
    expect(&read, 7, &[]);
    assert_eq!(printed(&read).lines().count(), 2, "the records before the damage are read, and it is not skipped");
    site.await_status("archive_damaged");
    site.done("topic trim t --partition 0 --before 3");
    assert_eq!(site.offsets("t"), [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes archive:: -- --ignored"]
async fn objects_of_another_history_are_recognized_even_below_a_trim() {
    let store = Store::start();
    let mut site = Site::with_topic(&store).await;
    site.restart(r#"cp -R "$0" "$0.copy""#);
    site.0.wait_until_up().await;
    site.done("append t original");
    site.await_eviction();
    // The copy overtakes the original before that one's upload arrives.
    let originals = Vec::from_iter(store.keys(".seg").iter().filter_map(|key| store.objects().remove_entry(key)));
    site.restart(r#"rm -r "$0"; mv "$0.copy" "$0""#);
    for _ in 0..2 {
        site.0.wait_until_up().await;
        site.done("append t copy");
        site.await_eviction();
        site.restart(":");
    }
    site.0.wait_until_up().await;
    site.done("topic trim t --before 2");
    wait_for("the trim to reach the list", || (site.figure("objects")? == 0).then_some(()));
    store.objects().extend(originals.clone());
    expect(&site.output(&format!("archive rebuild {LOCATION} t --as u")), 7, &["different records"]);
    site.done(&format!("archive enable {LOCATION} --deletion-delay 1ms"));
    site.await_status("another history");
    assert!(originals.iter().all(|(key, _)| store.objects().contains_key(key)));
}

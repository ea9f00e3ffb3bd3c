//! A restore keeps transactions whole. A recovery aborts the open ones, and reports that others may be torn.

use super::{open, read, send};
use crate::recovery::large::enlarge_consumers;
use crate::recovery::{alone, done, found_and_start, replicas_agree, run};
use crate::support::{admit_heavy, expect, json_lines, printed, wait_for, Cluster};
use balsa::client::{Client, GroupPosition, Reason, Subscription, SubscriptionOptions};
use balsa::ids::Offset;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::Arc;
use std::time::Duration;

const TELLERS: usize = 3;
const LEDGERS: u32 = 8;
/// For each teller; more than it gets through.
const REQUESTS: u64 = 50_000;
const TORN: &str = "Transactions may be torn";

#[derive(Default)]
struct Bank {
    /// The number of each teller's acknowledged transfers.
    committed: [AtomicU64; TELLERS],
    is_closed: AtomicBool,
}

impl Bank {
    /// Turns each request into two ledger records and a balance, and then trims it. Every fourth attempt aborts.
    async fn serve(self: Arc<Bank>, client: Client, teller: usize) {
        for attempt in (0..u32::MAX).take_while(|_| !self.is_closed.load(SeqCst)) {
            let number = self.committed[teller].load(SeqCst);
            let (word, partition, offset) = (format!("{teller}={teller}:{number}"), teller as u32, Offset(number + 1));
            let mut transfer = open(&client, "balances", &word).await;
            for ledger in [attempt, attempt + LEDGERS / 2] {
                send(&mut transfer, "ledger", ledger % LEDGERS, &word).await;
            }
            let position = GroupPosition { topic: "requests".into(), partition, offset };
            transfer.commit_offsets("tellers", &[position]).await.expect("the offset is added");
            if attempt % 4 == 3 {
                transfer.abort().await.expect("it aborts");
                continue;
            }
            transfer.commit().await.expect("it commits");
            self.committed[teller].store(offset.0, SeqCst);
            client.trim("requests", partition, offset).await.expect("the request is trimmed");
        }
    }

    fn after_more_transfers(&self) -> [u64; TELLERS] {
        let counts = || self.committed.each_ref().map(|count| count.load(SeqCst));
        let before = counts();
        wait_for("transfers", || Some(counts()).filter(|now| now.iter().zip(before).all(|(now, was)| *now > was + 3)))
    }
}

/// The committed values of a topic, once all earlier transactions have ended.
async fn final_values(cluster: &Cluster, topic: &str, partitions: u32) -> Vec<String> {
    let mut last = cluster.client().transaction().await.expect("it begins");
    for partition in 0..partitions {
        send(&mut last, topic, partition, "end=end").await;
    }
    last.commit().await.expect("it commits");
    let has_all = |words: &String| words.matches("end").count() == partitions as usize;
    let words = wait_for("the open transactions to end", || Some(read(cluster, topic)).filter(has_all));
    words.split(' ').filter(|word| *word != "end").map(str::to_owned).collect()
}

/// The restored offsets say which transfers must be there, and which requests.
async fn audit(cluster: &Cluster, acknowledged: [u64; TELLERS]) {
    let (ledger, balances) =
        (final_values(cluster, "ledger", LEDGERS).await, final_values(cluster, "balances", 1).await);
    let tellers = cluster.client().consumer_group("tellers").await.expect("a response");
    let positions = tellers.map(|tellers| tellers.positions).unwrap_or_default();
    for (teller, acknowledged) in (0..).zip(acknowledged) {
        let next = positions.iter().find(|it| it.partition == teller).map_or(0, |it| it.offset.0);
        assert!(next >= acknowledged, "teller {teller} had made {acknowledged} transfers, and resumes at {next}");
        let prefix = format!("{teller}:");
        let number = |word: &String| word.strip_prefix(&prefix)?.parse::<u64>().ok();
        let mut booked = Vec::from_iter(ledger.iter().filter_map(number));
        booked.sort_unstable();
        assert_eq!(booked, Vec::from_iter((0..next).flat_map(|number| [number; 2])), "teller {teller}");
        assert_eq!(balances.iter().rev().find_map(number), next.checked_sub(1), "the balance of teller {teller}");
        assert_eq!(read(cluster, &format!("requests -p {teller} --from {next} -n 1")), next.to_string());
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored transactions::"]
async fn each_backup_of_a_busy_bank_restores_whole_transfers_and_the_requests_that_follow_them() {
    let _heavy = admit_heavy();
    let old = Cluster::start("bank-backup", 1).await;
    done(&old, &format!("topic create ledger --partitions {LEDGERS}"));
    done(&old, "topic create balances --compact");
    done(&old, &format!("topic create requests --partitions {TELLERS}"));
    let requests: String = (0..REQUESTS).map(|number| format!("{number}\n")).collect();
    for teller in 0..TELLERS {
        expect(&old.balsa_fed(&["append", "requests", "-p", &teller.to_string()], requests.as_bytes()), 0, &[]);
    }
    let folder = old.scratch.0.join("backups").display().to_string();
    let back_up = || {
        let taken = run(&old, &format!("backup {folder} -o json"));
        expect(&taken, 0, &[]);
        json_lines(&taken)[0]["time_ms"].as_u64().expect("a time")
    };
    let (mut backups, bank) = (vec![([0; TELLERS], back_up())], Arc::new(Bank::default()));
    let tellers = Vec::from_iter((0..TELLERS).map(|teller| tokio::spawn(bank.clone().serve(old.client(), teller))));
    for number in 0..3 {
        if number == 2 {
            enlarge_consumers(&old).await;
        }
        let acknowledged = bank.after_more_transfers();
        std::thread::scope(|scope| {
            scope.spawn(|| run(&old, "topic compact balances"));
            backups.push((acknowledged, back_up()));
        });
    }
    bank.is_closed.store(true, SeqCst);
    futures::future::try_join_all(tellers).await.expect("no teller fails");
    let (at, mut restored) = (format!(" --at @{}", backups[3].1 / 1_000 + 1), Vec::new());

    // The first two are rolled forward, so they certainly meet later commits and trims. The first has no `:consumers`.
    for (number, ((acknowledged, name), at)) in backups.into_iter().zip([at.as_str(), &at, "", ""]).enumerate() {
        let mut new = Cluster::laid_out(&format!("bank-restored-{number}"), 1);
        let endings = found_and_start(&format!("restore {folder} --backup {name}{at}"), &mut new).await;
        assert!(at.is_empty() || endings.iter().any(|ending| ending["is_cut"] == true), "{endings:?}");
        assert!(!done(&new, "recover show").contains(TORN));
        restored.push((new, acknowledged));
    }
    for (new, acknowledged) in restored {
        audit(&new, acknowledged).await;
    }
    let torn = printed(&alone(&format!("restore {folder} --tear-transactions --dir {folder}-torn")));
    assert!(torn.contains(TORN) && !torn.contains("omitted"), "{torn}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_that_outlives_a_restore_cannot_commit_the_half_that_the_backup_has() {
    let mut cluster = Cluster::start("outlives-restore", 1).await;
    done(&cluster, "topic create orders");
    let (client, timeout) = (cluster.client(), Duration::from_secs(600));
    let mut producer = client.transactional_producer("shop", timeout).await.expect("it gets the id");
    let mut transaction = producer.transaction().await.expect("it begins");
    send(&mut transaction, "orders", 0, "debit").await;
    let folder = cluster.scratch.0.join("backups").display().to_string();
    done(&cluster, &format!("backup {folder}"));
    send(&mut transaction, "orders", 0, "credit").await;

    cluster.nodes[0].kill();
    found_and_start(&format!("restore {folder}"), &mut cluster).await;
    transaction.commit().await.expect_err("its credit is lost");
    assert_eq!(producer.transaction().await.expect_err("it is retired").reason(), Some(Reason::Fenced));
    let mut restarted = client.transactional_producer("shop", timeout).await.expect("it gets the id");
    let mut transaction = restarted.transaction().await.expect("it begins");
    send(&mut transaction, "orders", 0, "again").await;
    transaction.commit().await.expect("it commits");
    assert_eq!(final_values(&cluster, "orders", 1).await, ["again"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_recoveries_abort_open_transactions_and_report_the_stable_offset() {
    let mut old = Cluster::start("transactions-recovery", 3).await;
    done(&old, "topic create orders --replication 2");
    done(&old, "partition move orders --to 2,3");
    replicas_agree(&old, "orders", 2);
    let client = old.client();
    open(&client, "orders", "kept").await.commit().await.expect("it commits");
    wait_for("its marker", || (read(&old, "orders") == "kept").then_some(()));
    let undecided = open(&client, "orders", "undecided").await;
    let warns_from = |report: String, stable: u64| {
        let named = format!("from offset {stable} on, records of committed transactions may be lost");
        assert!(report.contains(TORN) && report.contains(&named), "{report}");
    };

    old.nodes[2].kill();
    for line in ["node replace 3 --force", "partition recover orders/0 --force"] {
        wait_for(line, || run(&old, line).status.success().then_some(()));
    }
    replicas_agree(&old, "orders", 2);
    undecided.commit().await.expect_err("some of its records may be lost");
    warns_from(done(&old, "recover show"), 2);
    super::markers_written(&client).await;
    let _undecided = open(&client, "orders", "undecided").await;
    old.nobody_panicked();

    old.nodes[..2].iter_mut().for_each(|node| node.kill());
    let (dir, mut new) = (old.nodes[0].dir.display(), Cluster::laid_out("transactions-recovery-new", 2));
    warns_from(printed(&alone(&format!("recover plan {dir}"))), 4);
    found_and_start(&format!("recover apply {dir} --force"), &mut new).await;
    warns_from(done(&new, "recover show"), 4);
    assert_eq!(final_values(&new, "orders", 1).await, ["kept"]);
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_continues_after_a_restore_unless_that_undid_a_commit_that_it_saw() {
    let mut cluster = Cluster::start("reader-outlives-restore", 1).await;
    done(&cluster, "topic create orders");
    let client = cluster.client();
    open(&client, "orders", "before").await.commit().await.expect("it commits");
    super::markers_written(&client).await;
    let options = SubscriptionOptions { follow: true, ..SubscriptionOptions::default() };
    let mut reader = Subscription::open(&client, "orders", options.clone()).await.expect("it opens");
    assert_eq!(reader.next().await.expect("it follows").expect("a record").first, Offset(0));
    done(&cluster, "topic create payments");
    let (undone, _holds_readers_before_its_marker) =
        (open(&client, "payments", "a").await, open(&client, "payments", "b").await);
    let folder = cluster.scratch.0.join("backups").display().to_string();
    done(&cluster, &format!("backup {folder}"));
    undone.commit().await.expect("it commits");
    let mut misled = Subscription::open(&client, "payments", options).await.expect("it opens");
    misled.next().await.expect("it follows").expect("the committed record");

    cluster.nodes[0].kill();
    found_and_start(&format!("restore {folder}"), &mut cluster).await;
    done(&cluster, "append orders after");
    assert_eq!(reader.next().await.expect("it follows").expect("the same history").first, Offset(2));
    done(&cluster, "append payments after");
    assert_eq!(
        misled.next().await.expect("it follows").expect_err("another history").reason(),
        Some(Reason::OffsetPastTail)
    );
}

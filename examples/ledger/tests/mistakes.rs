//! Mistakes that people make, and how the simulator tells of them. `cargo test --test mistakes -- --nocapture` shows it.

use balsa::machine::{At, StateMachine};
use balsa::simulation::{self, Client, Failure, Simulation};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::time::SystemTime;

/// The failure must say `what`, in a story of at most so many lines.
fn found<M: StateMachine>(simulation: &Simulation<M>, what: &str, lines_max: usize) -> Failure {
    let failure = simulation.try_run().expect_err("the mistake is found");
    println!("{failure}");
    assert!(failure.what.contains(what) && failure.story.len() <= lines_max, "{failure}");
    failure
}

async fn numbers<M: StateMachine<Command = u64>>(client: Client<M>) {
    while client.goes_on() {
        let _ = client.call(client.random(0..20)).await;
    }
}

#[test]
fn the_order_of_a_hash_map_decides() {
    #[derive(Default, Serialize, Deserialize)]
    struct Scheduler {
        jobs_of_worker: HashMap<u64, u64>,
    }
    impl StateMachine for Scheduler {
        type Command = u64;
        type Reply = u64;
        fn apply(&mut self, _: &At, worker: u64) -> u64 {
            self.jobs_of_worker.entry(worker).or_default();
            let (idlest, jobs) = self.jobs_of_worker.iter_mut().min_by_key(|(_, jobs)| **jobs).unwrap();
            *jobs += u64::from(worker > 10);
            *idlest
        }
    }
    found(&simulation::of::<Scheduler>().clients(5, numbers), "not deterministic", 3);
}

#[test]
fn a_hash_map_whose_order_decides_nothing_is_no_mistake() {
    #[derive(Default, Serialize, Deserialize)]
    struct Counts(HashMap<u64, u64>);
    impl StateMachine for Counts {
        type Command = u64;
        type Reply = HashMap<u64, u64>;
        fn apply(&mut self, _: &At, number: u64) -> Self::Reply {
            *self.0.entry(number).or_default() += 1;
            self.0.clone()
        }
    }
    assert!(simulation::of::<Counts>().clients(3, numbers).seeds(10).run().commands > 100);
}

#[test]
fn apply_reads_a_clock() {
    #[derive(Default, Serialize, Deserialize)]
    struct Lease {
        ends_at: u64,
    }
    impl StateMachine for Lease {
        type Command = u64;
        type Reply = ();
        fn apply(&mut self, _: &At, seconds: u64) {
            self.ends_at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + seconds;
        }
    }
    let failure = found(&simulation::of::<Lease>().clients(5, numbers), "not deterministic", 1);
    assert!(failure.what.contains("state.ends_at is"), "{failure}");
}

#[test]
fn a_snapshot_forgets_a_field() {
    #[derive(Default, Serialize, Deserialize)]
    struct Orders {
        shipped: u64,
        #[serde(skip)]
        seen: BTreeSet<u64>,
    }
    impl StateMachine for Orders {
        type Command = u64;
        type Reply = ();
        fn apply(&mut self, _: &At, order: u64) {
            self.shipped += u64::from(self.seen.insert(order));
        }
    }
    found(&simulation::of::<Orders>().clients(5, numbers), "a restored snapshot behaves differently", 3);
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
}

#[derive(Serialize, Deserialize)]
enum Payment {
    In(i64),
    Out(i64),
}

impl StateMachine for Account {
    type Command = Payment;
    type Reply = i64;
    fn apply(&mut self, _: &At, payment: Payment) -> i64 {
        self.balance += match payment {
            Payment::In(cents) => cents,
            Payment::Out(13) => panic!("an unlucky number"),
            Payment::Out(cents) => -cents,
        };
        self.balance
    }
}

#[test]
fn a_command_is_not_safe_to_repeat() {
    let simulation = simulation::of::<Account>()
        .clients(3, |client| async move { while client.call(Payment::In(100)).await.is_err() {} })
        .in_the_end("each has paid once", |account| account.balance == 300);
    let failure = found(&simulation, "`each has paid once` does not hold in the end", 8);
    assert!(failure.story.iter().any(|line| line.contains("may have happened")), "{failure}");
}

#[test]
fn two_commands_that_look_safe_one_by_one_overdraw() {
    let simulation = simulation::of::<Account>()
        .clients(5, |client| async move {
            while client.goes_on() {
                let _ = match client.query(|account| account.balance).await {
                    Ok(100..) => client.call(Payment::Out(100)).await,
                    _ => client.call(Payment::In(100)).await,
                };
            }
        })
        .always("no overdraft", |account| account.balance >= 0);
    let failure = found(&simulation, "`no overdraft` does not hold", 8);
    assert_eq!(simulation.replay(&failure.replay).expect_err("it fails again").story, failure.story);
}

#[test]
fn apply_panics_or_a_client_is_disappointed() {
    let unlucky = simulation::of::<Account>().clients(2, |client| async move {
        while client.goes_on() {
            let _ = client.call(Payment::Out(client.random(0..20) as i64)).await;
        }
    });
    assert!(found(&unlucky, "an unlucky number", 2).story.last().unwrap().ends_with(r#"{"Out":13} -> panics"#));
    let lonely = simulation::of::<Account>().clients(2, |client| async move {
        assert!(client.call(Payment::In(1)).await.unwrap_or(1) == 1, "somebody else was here");
    });
    found(&lonely, "panics: somebody else was here", 2);
}

#[test]
fn an_average_of_nothing_is_a_nan() {
    #[derive(Default, Serialize, Deserialize)]
    struct Average(f64);
    impl StateMachine for Average {
        type Command = u64;
        type Reply = ();
        fn apply(&mut self, _: &At, count: u64) {
            self.0 = 0.0 / count as f64;
        }
    }
    let failure = found(&simulation::of::<Average>().clients(5, numbers), "NaN", 40);
    assert!(!failure.what.contains("leaves out"), "{failure}");
}

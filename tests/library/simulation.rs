//! `balsa::simulation`. It needs the feature `simulation`, so `examples/ledger/check` runs this file too, and it
//! uses nothing from beside it.

use balsa::machine::{At, MachineError, StateMachine};
use balsa::simulation::{of, Client, Failure, Simulation, Sweep};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: &At, more: u64) -> u64 {
        self.0 += more;
        self.0
    }
}

async fn adds(client: Client<Sum>) {
    let number: usize = client.number();
    while client.goes_on() {
        let more: u64 = client.random(1..5) + *client.pick(&[0, number as u64]);
        let _: Result<u64, MachineError> = client.call(more).await;
        let _: Result<u64, MachineError> = client.query(|sum: &Sum| sum.0).await;
        client.sleep(Duration::from_millis(10)).await;
    }
}

fn simulation() -> Simulation<Sum> {
    of::<Sum>().clients(2, adds).seeds(2)
}

#[test]
fn a_sweep_that_holds_says_what_it_did() {
    let holding =
        simulation().always("it fits", |sum| sum.0 < u64::MAX).in_the_end("so it does", |sum| sum.0 < u64::MAX);
    let Sweep { seeds, commands, .. } = holding.run();
    assert!(seeds == 2 && commands > 0, "{seeds} seeds, {commands} commands");
}

#[test]
fn a_failure_names_its_condition_and_is_replayed_by_its_line() {
    let failing = simulation().always("it stays small", |sum| sum.0 < 3);
    let Failure { what, replay, .. } = failing.try_run().expect_err("it grows");
    assert!(what.contains("it stays small"), "{what}");
    let again: Result<Sweep, Failure> = failing.replay(&replay);
    assert_eq!(again.expect_err("it grows again").what, what);
    // Users keep such lines in their tests. This one runs the second and the fourth client, without faults.
    failing.clients(2, adds).replay("204806:a:0").expect_err("a line of 0.3.0 is still read");
}

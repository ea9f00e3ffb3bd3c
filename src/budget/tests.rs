//! The rules that every budget follows.

use super::*;
use futures::{poll, FutureExt};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::advance;

const STALL: Duration = resource::READS.stall_max;

fn budget() -> Budget {
    Budget::new(Resource { is_bytes: false, limit: 12, reserve: 2, ..resource::READS })
}

fn accounts<const N: usize>() -> [Account; N] {
    std::array::from_fn(|number| Account::new(format!("host{number}").into()))
}

#[tokio::test(start_paused = true)]
async fn small_claims_pass_a_large_one_but_cannot_starve_it() {
    let (budget, [client]) = (budget(), accounts());
    let held = budget.try_take(&client, 6).unwrap();
    let mut large = Box::pin(budget.take(&client, 100));
    assert!(poll!(&mut large).is_pending());
    assert!(budget.try_take(&client, 2).is_none());
    let small = Vec::from_iter(std::iter::from_fn(|| budget.try_take(&client, Claim { amount: 1, size: 0 })));
    assert_eq!(small.len(), 2);
    drop(held);
    assert!(large.now_or_never().unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn only_as_many_holders_are_closed_as_others_need_and_the_longest_stalled_first() {
    let (budget, holders, [waiter]) = (budget(), accounts::<4>(), accounts());
    let _held = holders.each_ref().map(|holder| budget.try_take(holder, 3).unwrap());
    let [slow, later, earlier, sending] = &holders;
    let progressing = slow.await_client(Awaited::Response);
    let _waits = [earlier.await_client(Awaited::Pipeline), sending.await_client(Awaited::Request)];
    advance(STALL).await;
    let _wait = later.await_client(Awaited::Response);
    advance(100 * STALL).await;
    assert!(!holders.iter().any(Account::is_closed), "nobody waits");
    for (amount, closed) in [(3, [false, false, true, false]), (12, [false, true, true, false])] {
        progressing.note_progress();
        assert!(timeout(STALL / 2, budget.take(&waiter, amount)).await.is_err());
        assert_eq!(holders.each_ref().map(Account::is_closed), closed);
    }
    assert_eq!(budget.usage().closed_connections, 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_delays_only_itself_stays_connected() {
    let (budget, [client, other]) = (budget(), accounts());
    let _stalled = (budget.try_take(&client, 12), client.await_client(Awaited::Response));
    assert!(budget.take(&client, 2).await.is_err() && !client.is_closed());
    advance(CHECK_INTERVAL).await;
    assert!(budget.take_now(&other, 2).is_err() && client.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_shortage_is_reported_with_its_largest_user_until_shortly_after_it_ends() {
    let (budget, [small, large]) = (budget(), accounts());
    let held = [budget.charge(&small, 2), budget.charge(&large, 9)];
    assert_eq!(budget.usage().pressure, Pressure::Scarce);
    assert!(budget.take(&small, 2).await.is_err());
    assert!(budget.usage().to_string().ends_with("host1 (9), host0 (2)"), "{}", budget.usage());
    drop(held);
    assert_eq!(budget.usage().pressure, Pressure::Exhausted);
    advance(Duration::from_secs(10)).await;
    assert_eq!(budget.usage().pressure, Pressure::None);
}

#[tokio::test(start_paused = true)]
async fn no_order_of_claims_cancellations_and_releases_exceeds_or_loses_any_of_a_budget() {
    for seed in 0..200 {
        let (budget, clients, mut rng) = (budget(), accounts::<3>(), StdRng::seed_from_u64(seed));
        let (mut waiting, mut held) = (Vec::new(), Vec::<Reservation>::new());
        for _ in 0..100 {
            let (choice, at) = (rng.gen_range(0..6), rng.gen_range(0..3));
            match choice {
                0 => waiting.push(Box::pin(budget.take(&clients[at], Claim { amount: rng.gen_range(0..9), size: at }))),
                1 if at < waiting.len() => drop(waiting.remove(at)),
                2 if at < held.len() => drop(held.remove(at)),
                3 if at < held.len() => held[at].shrink_to(1),
                _ => {
                    tokio::task::yield_now().await;
                    waiting.retain_mut(|claim| claim.now_or_never().map(|it| held.push(it.unwrap())).is_none());
                    assert!(waiting.is_empty() || budget.usage().used() > 0, "seed {seed}: a claim was not woken");
                }
            }
            assert!(budget.usage().used() <= 14, "seed {seed}");
        }
        drop((held, waiting));
        assert_eq!((budget.available(), budget.usage().holders.len()), (12, 0), "seed {seed}");
    }
}

#[test]
fn no_crowd_keeps_out_claims_of_half_its_size() {
    let (budget, [client], mut held) = (Budget::new(resource::APPENDS), accounts(), Vec::new());
    for bytes in (11..=21).rev().map(|bits| 1_usize << bits) {
        held.extend(std::iter::from_fn(|| budget.try_take(&client, bytes)));
        assert!(budget.try_take(&client, bytes / 2).is_some(), "{bytes}");
    }
}

#[tokio::test]
async fn other_tasks_run_between_the_large_messages_of_a_crowd_and_a_small_one_passes() {
    let budget = budget();
    let copy = |budget: Budget| tokio::spawn(async move { budget.await_turn(1 << 20).await });
    let (crowd, mut done) = (Vec::from_iter((0..40).map(|_| copy(budget.clone()))), 0);
    while done < crowd.len() {
        tokio::task::yield_now().await;
        assert!(budget.await_turn(1_000).now_or_never().is_some());
        let before = std::mem::replace(&mut done, crowd.iter().filter(|it| it.is_finished()).count());
        assert!(done - before <= 8, "{before}, then {done}");
    }
}

//! The order of things: who is started when, and whose turn it is.
//!
//! At most two clusters run at a time, Balsa's and one peer's, and only one of them is loaded. Both are new for each
//! peer. A failure ends only the row in which it happens; one at the start ends only the comparison with that peer.

use crate::command_line::Options;
use crate::failover;
use crate::failure::Failure;
use crate::ground::Ground;
use crate::load::{Measured, Timing};
use crate::machine::Times;
use crate::outcome::{Failover, Outcome, Pairing, Round, Who};
use crate::peers::{self, Balsa, Peer};
use crate::reads;
use crate::rows::{Row, ROWS};
use crate::studies::{self, Link};
use crate::table::grouped;
use std::time::Duration;

/// A JVM warms up in passes of this length, whose rates show whether it still gets faster.
const WARMUP_PASS: Duration = Duration::from_secs(15);

/// Fills in `outcome` as it goes, so that an interrupted run has something to show. When the future is dropped,
/// everything is stopped and removed.
///
/// # Errors
/// Only what makes any comparison impossible: no Balsa, no place for data. What befalls a peer is told in `outcome`.
pub async fn run(options: &Options, link: Option<&Link>, outcome: &mut Outcome) -> Result<(), Failure> {
    let dir = options.dir.clone().unwrap_or_else(std::env::temp_dir);
    // First, so that it goes last: what still runs when it is removed would write into it.
    let ground = Ground::new(&dir, options.keep)?;
    let mut balsa = Balsa::new(options);
    outcome.balsa_version = balsa.find()?;
    if options.study.is_some() {
        studies::run(options, &ground, link, outcome).await;
        return Ok(());
    }
    if options.reads {
        let measured = reads::measure(options, &ground, &mut balsa, outcome).await;
        balsa.stop();
        return measured;
    }
    let mut chosen: Vec<Box<dyn Peer>> =
        peers::all(options).into_iter().filter(|peer| options.wants_peer(peer.key())).collect();
    if options.failover {
        chosen.retain(|peer| peer.elects());
        chosen.insert(0, Box::new(Balsa::new(options)));
    }
    for peer in &mut chosen {
        let result = with_peer(options, &ground, &mut balsa, peer.as_mut(), outcome).await;
        for one in [&mut balsa as &mut dyn Peer, peer.as_mut()] {
            one.stop();
            ground.clear(one.key());
        }
        let title = peer.title().to_string();
        match result {
            Ok(()) => {}
            Err(Failure::Absent(why)) => {
                eprintln!("{title} is skipped: {why}");
                outcome.skipped.push((title, why));
            }
            Err(failure) => {
                eprintln!("all with {title} failed: {}", failure.told());
                outcome.failed.push((format!("all with {title}"), failure.told()));
            }
        }
    }
    Ok(())
}

async fn with_peer(
    options: &Options,
    ground: &Ground,
    balsa: &mut Balsa,
    peer: &mut dyn Peer,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let version = peer.find()?;
    let who = Who { key: peer.key(), title: peer.title(), version, syncs: peer.syncs() };
    if options.failover {
        return kill_leaders(options, ground, peer, who, outcome).await;
    }
    let rows: Vec<&'static Row> =
        ROWS.iter().filter(|row| options.wants_row(row.key) && row.is_for(peer.key())).collect();
    if rows.is_empty() {
        return Ok(());
    }
    eprintln!("{}: starting it, and three nodes of Balsa", who.label());
    peer.start(ground).await?;
    balsa.start(ground).await?;
    for (at, row) in rows.into_iter().enumerate() {
        if peer.runs_on_jvm() && options.jvm_warmup > 0 {
            // Later rows run mostly code that is compiled already.
            let seconds = if at == 0 { options.jvm_warmup } else { options.jvm_warmup.div_ceil(4) };
            warm_up(peer, row, Duration::from_secs(seconds.into())).await;
            warm_up(balsa, row, options.timing().measured).await;
        }
        outcome.pairings.push(Pairing { row, peer: who.clone(), rounds: Vec::new() });
        for number in 0..options.rounds {
            let round = match play(options, ground, row, number, balsa, peer).await {
                Ok(round) => round,
                Err(failure) => {
                    let what = format!("{} with {}", row.key, who.title);
                    eprintln!("  {what} failed: {}", failure.told());
                    outcome.failed.push((what, failure.told()));
                    break;
                }
            };
            let (ours, theirs) = (grouped(round.balsa.records_per_s), grouped(round.peer.records_per_s));
            let of = options.rounds;
            eprintln!("  {} {}/{of}: Balsa {ours}/s, {} {theirs}/s", row.key, number + 1, who.title);
            if let Some(pairing) = outcome.pairings.last_mut() {
                pairing.rounds.push(round);
            }
        }
    }
    Ok(())
}

/// Runs the row's load and discards the result. A failure is only logged: if it lasts, the first round reports it.
async fn warm_up(one: &mut dyn Peer, row: &Row, length: Duration) {
    let timing = Timing { warmup: Duration::from_secs(1), measured: length.min(WARMUP_PASS) };
    for _ in 0..length.as_secs().div_ceil(WARMUP_PASS.as_secs()) {
        match one.load(&row.load, timing).await {
            Ok(pass) => {
                let (rate, cpu) = (grouped(pass.records_per_s), pass.cpu_us_per_record());
                eprintln!("  {} warm-up: {} {rate}/s, {cpu:.2} µs of CPU per record", row.key, one.title());
            }
            Err(failure) => eprintln!("  {} warm-up of {} failed: {}", row.key, one.title(), failure.told()),
        }
    }
}

/// One round. Who begins changes with each, so that neither always follows the other's dirty pages.
async fn play(
    options: &Options,
    ground: &Ground,
    row: &Row,
    number: u32,
    balsa: &mut Balsa,
    peer: &mut dyn Peer,
) -> Result<Round, Failure> {
    let timing = options.timing();
    if number.is_multiple_of(2) {
        let balsa = load(ground, balsa, row, timing).await?;
        Ok(Round { balsa, peer: load(ground, peer, row, timing).await? })
    } else {
        let peer = load(ground, peer, row, timing).await?;
        Ok(Round { balsa: load(ground, balsa, row, timing).await?, peer })
    }
}

async fn load(ground: &Ground, one: &mut dyn Peer, row: &Row, timing: Timing) -> Result<Measured, Failure> {
    ground.sync()?;
    let before = Times::now();
    let measured = one.load(&row.load, timing).await?;
    Ok(Measured { stolen_part: Times::now().stolen_part_since(before), ..measured })
}

async fn kill_leaders(
    options: &Options,
    ground: &Ground,
    peer: &mut dyn Peer,
    who: Who,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    outcome.failovers.push(Failover { who: who.clone(), seconds: Vec::new() });
    for number in 0..options.rounds {
        eprintln!("{}: starting three nodes", who.label());
        let took = failover::measure(peer, ground).await?.as_secs_f64();
        peer.stop();
        eprintln!("  kill {}/{}: {took:.2} s", number + 1, options.rounds);
        if let Some(failover) = outcome.failovers.last_mut() {
            failover.seconds.push(took);
        }
    }
    Ok(())
}

//! The phases of a run: bootstrap a cluster, create topics, start clients, inject faults, end them, and check the
//! outcome.
//!
//! Each run has at least one calm period. Its only fault is a partial network partition or a leader that cannot reach
//! its followers, and the other nodes must still make progress.

use super::aims::Aims;
use super::bank;
use super::by_key;
use super::clients::{self, administrator, Clients, Log, Shared};
use super::compacted;
use super::ending::{self, LIVENESS_BOUND};
use super::forgery;
use super::idle;
use super::machine::{client_address, End, Happened, Machine, Process, Watch};
use super::maintenance;
use super::new_keys;
use super::options::Options;
use super::queues;
use super::recovery::{self, Cast};
use super::sleeper;
use super::stage::{now_us, Stage};
use super::status;
use super::strikes::{Machines, Stricken, Strikes};
use super::trials::{self, Fared, Trial};
use super::under_load;
use super::upgrades;
use crate::faults::FaultClass;
use crate::history::PartitionKey;
use crate::rule;
use crate::rules::log_time;
use balsa::client::{Client, NewTopic};
use balsa::ids::GroupId;
use balsa::server::arrival::{simulated::certify, Proof};
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use uuid::Uuid;

const DESK_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1));
/// In this time after all is healed nodes have found each other again.
const LINKS_MADE_US: u64 = 4_000_000;
/// In this time all nodes of a healed cluster hear that its level has risen.
const LEVEL_HEARD_OF: Duration = Duration::from_secs(3);
/// Where long elections left clients little time they go on, after all was healed, until they have done so much.
const OPERATIONS_LEAST: u64 = 300;
/// Nothing takes longer than this.
const LONGEST_US: u64 = 600_000_000;

/// Returns the simulated milliseconds that it took.
pub async fn run(options: Arc<Options>, stage: Stage, seed: u64) -> u64 {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x3a11_d0e5);
    let (tell, mut told) = mpsc::unbounded_channel::<Happened>();
    let aims = Arc::new(Aims::new(stage.clone(), tell.clone()));
    let watch: Arc<dyn Watch> = aims.clone();
    let machines: Machines = (1..=options.machines())
        .map(|id| Arc::new(Machine::new(id, &options, &stage, tell.clone(), rng.gen())))
        .collect();
    if options.archives_by_key {
        let store = maintenance::SimStore::new(seed);
        machines.iter().for_each(|machine| machine.set_stores(store.for_machine(machine.id)));
    }
    for machine in &machines[..options.nodes as usize] {
        machine.start(&watch);
    }
    // What the world itself asks of the cluster it asks from a machine like a client's.
    let desk = Handle::current().create_node().name("desk").ip(DESK_ADDRESS).build();
    let desk_client = clients::patient(clients::servers(&options), rng.gen());
    if options.keys && seed % 3 == 0 {
        let _ = desk.spawn(new_keys::ask_at_once(stage.clone(), options.nodes)).await;
    }
    let making = make_topics(options.clone(), stage.clone(), desk_client.clone(), seed);
    let Ok(Some(logs)) = desk.spawn(making).await else {
        stage.broke(rule::LIVENESS, "no topic could be made, though nothing was wrong".to_owned(), &[]);
        return now_us() / 1_000;
    };
    let shared = Arc::new(Shared::new(options.clone(), stage.clone(), logs, tell.clone()));
    if options.rights && !switch_rights_on(&shared, &desk).await {
        stage.broke(rule::LIVENESS, "rights could not be switched on, though nothing was wrong".to_owned(), &[]);
        return now_us() / 1_000;
    }
    let mut clients = Clients::start(&shared, rng.gen());
    let backups = options.backups.then(|| recovery::take_backups(&shared, seed));
    let mut strikes = Strikes::new(Stricken {
        options: options.clone(),
        stage: stage.clone(),
        machines: machines.clone(),
        clients: clients.machines.iter().map(|machine| machine.id()).collect(),
        desk: desk.clone(),
        desk_client: desk_client.clone(),
        logs: shared.all_logs().cloned().collect(),
        aims,
        rng: StdRng::seed_from_u64(rng.gen()),
        tell,
    });
    let mut end_us = now_us() + options.run_us;
    let is_mixed = options.focus.is_none();
    if is_mixed && rng.gen_bool(0.6) && strikes.may_calm() {
        let calm_us = now_us() + rng.gen_range(options.run_us / 5..options.run_us * 3 / 5);
        if rng.gen_bool(0.5) {
            strikes.spare();
        }
        strikes.until(calm_us, &mut told).await;
        let calm_us = now_us();
        calm(&mut strikes, &mut told, &shared, &desk, &desk_client).await;
        end_us += now_us() - calm_us;
        strikes.go_on();
    }
    strikes.until(end_us, &mut told).await;
    strikes.heal();
    let resuming = desk.spawn(ending::resumes(shared.clone(), desk_client.clone()));
    let resumed = wait(&mut strikes, &mut told, resuming).await;
    let within_budget = !options.over_budget;
    if within_budget {
        judge(&stage, "after all was healed", resumed);
    }
    if is_mixed {
        let enough = desk.spawn(until_enough(stage.clone()));
        wait(&mut strikes, &mut told, enough).await;
    }
    if options.settles_under_load && within_budget {
        settle(&mut strikes, &mut told, &shared, &desk, &desk_client).await;
        settle_in_trouble(&mut strikes, &mut told, &shared, &desk, &desk_client).await;
    }
    shared.stop();
    let ended = desk.spawn(clients.ended());
    wait(&mut strikes, &mut told, ended).await;
    let archive = match backups {
        Some(backups) => wait(&mut strikes, &mut told, backups).await.flatten(),
        None => None,
    };
    if options.has(FaultClass::ClockStep) && within_budget && rng.gen_bool(0.1) {
        // With nothing else wrong the same leaders have to make up for the time that passed.
        let text = strikes.suspend();
        stage.event(0, "clock", &[], || text);
        strikes.until(now_us() + log_time::known_after_us(options.tick_ms), &mut told).await;
        let resuming = desk.spawn(ending::resumes(shared.clone(), desk_client.clone()));
        let resumed = wait(&mut strikes, &mut told, resuming).await;
        judge(&stage, "after all machines were suspended", resumed);
    }
    if within_budget {
        settle(&mut strikes, &mut told, &shared, &desk, &desk_client).await;
        if options.asks_status && !stage.is_broken() {
            ask_status(&mut strikes, &mut told, &shared, &desk, &desk_client).await;
        }
    }
    if options.retention_ms.is_some() {
        let expiring = desk.spawn(ending::expires(shared.clone(), desk_client.clone()));
        let expired = wait(&mut strikes, &mut told, expiring).await;
        if within_budget {
            judge(&stage, "after all was healed", expired);
        }
    }
    let is_up = |machine: &&Arc<Machine>| !matches!(machine.process(), Process::Refusing(_));
    let up = machines.iter().filter(is_up).map(|machine| machine.id).filter(|node| strikes.stays(*node));
    let may_refuse = if within_budget { BTreeSet::new() } else { strikes.damaged().clone() };
    let nodes = up.collect();
    let converging = desk.spawn(ending::converge(shared.clone(), desk_client.clone(), nodes, may_refuse));
    let converged = wait(&mut strikes, &mut told, converging).await;
    if within_budget {
        judge(&stage, "after all was healed", converged);
        if let Some(log) = shared.compacted.clone() {
            let client = clients::Client::new(ending::DESK, seed, &shared);
            let checking = desk.spawn(compacted::ending::check(client, log, machines.clone()));
            if let Some(Err((rule, what))) = wait(&mut strikes, &mut told, checking).await {
                stage.broke(rule, what, &[]);
            }
        }
        if options.bank {
            let checking = desk.spawn(bank::ending::check(shared.clone(), desk_client.clone()));
            if let Some(Err((rule, what))) = wait(&mut strikes, &mut told, checking).await {
                stage.broke(rule, what, &[]);
            }
        }
        if options.workers {
            let client = clients::Client::new(ending::DESK, seed, &shared);
            wait(&mut strikes, &mut told, desk.spawn(queues::native::drain(client))).await;
        }
        // The keys have three replicas while one of five nodes is drained, so a minority of the nodes may have had two.
        if options.keys && options.nodes == 3 {
            let ending = desk.spawn(clients::locks::ends(options.machines(), LIVENESS_BOUND));
            let ended = wait(&mut strikes, &mut told, ending).await;
            judge(&stage, "after all was healed", ended);
        }
        // So have the committed offsets.
        if options.subscribers && options.nodes == 3 {
            let client = clients::Client::new(ending::DESK, seed, &shared);
            wait(&mut strikes, &mut told, desk.spawn(clients::kafka::subscribers::settles(client))).await;
        }
        if options.members && options.nodes == 3 {
            let client = clients::Client::new(ending::DESK, seed, &shared);
            let ending = desk.spawn(clients::kafka::groups::ends(client, LIVENESS_BOUND));
            let ended = wait(&mut strikes, &mut told, ending).await;
            judge(&stage, "after all was healed", ended);
        }
    }
    if options.has(FaultClass::Upgrade) && (within_budget || strikes.damaged().is_empty()) {
        let rising = desk.spawn(upgrades::rises(desk_client.clone(), stage.clone(), strikes.still_old()));
        let risen = wait(&mut strikes, &mut told, rising).await;
        judge(&stage, "after all nodes were upgraded", risen);
    }
    if !stage.is_broken() {
        let history = stage.lock().history.clone();
        if let Err(broken) = history.check() {
            stage.broke(broken.rule, broken.what, &[]);
        }
        stage.lock().checked_history = history;
    }
    if options.has(FaultClass::Upgrade) && !options.has(FaultClass::Membership) && within_budget && !stage.is_broken() {
        // All nodes hear of the new level first. This ends the run: the node that comes back has lost what it promised.
        madsim::time::sleep(LEVEL_HEARD_OF).await;
        if strikes.starts_older_program() {
            madsim::time::sleep(Duration::from_micros(LINKS_MADE_US)).await;
        }
    }
    let may_forge = is_mixed && options.disaster.is_none() && !options.has(FaultClass::Upgrade);
    if may_forge && within_budget && !stage.is_broken() {
        let forging = desk.spawn(forgery::strike(shared.clone(), machines.clone(), watch, seed));
        if let Some(Err(what)) = wait(&mut strikes, &mut told, forging).await {
            stage.broke(rule::FORGED_MADE_ANEW, what, &[]);
        }
        let resuming = desk.spawn(ending::resumes(shared.clone(), desk_client.clone()));
        let resumed = wait(&mut strikes, &mut told, resuming).await;
        judge(&stage, "after a replica was made anew", resumed);
        if options.keys && options.nodes == 3 {
            let deleting = desk.spawn(new_keys::delete_and_ask_again(stage.clone(), desk_client.clone()));
            wait(&mut strikes, &mut told, deleting).await;
        }
        if options.nodes == 3 && !stage.is_broken() {
            wait(&mut strikes, &mut told, desk.spawn(sleeper::run(shared.clone(), seed))).await;
            wait(&mut strikes, &mut told, desk.spawn(idle::run(shared.clone(), seed))).await;
        }
    }
    if let Some(disaster) = options.disaster.filter(|_| !stage.is_broken()) {
        end_clients(&clients, &desk);
        recovery::strike(disaster, Cast { shared, machines: machines.clone(), told, seed }, archive).await;
    }
    let took_ms = now_us() / 1_000;
    end_all(&machines, &clients, &desk);
    if is_mixed {
        machines.iter().for_each(|machine| machine.wipe());
        maintenance::run(&options, &stage, seed).await;
    }
    madsim::time::sleep(Duration::from_millis(5)).await;
    took_ms
}

/// The nodes have their certificates from now on, and the desk has the administrator's.
async fn switch_rights_on(shared: &Arc<Shared>, desk: &NodeHandle) -> bool {
    (1..=shared.options.machines()).for_each(|node| certify(client_address(node).ip(), Proof::Node));
    certify(DESK_ADDRESS, Proof::Client(administrator::ADMINISTRATOR.to_owned()));
    certify(sleeper::ADDRESS, Proof::Client(administrator::WORKER.to_owned()));
    let shared = shared.clone();
    let switching = async move {
        administrator::switch_on(shared.clone()).await
            && (!shared.options.workers || queues::operator::set_up_group(&shared.stage).await.is_some())
    };
    desk.spawn(switching).await.unwrap_or(false)
}

async fn until_enough(stage: Stage) {
    while !stage.is_broken() && stage.lock().operations < OPERATIONS_LEAST && now_us() < LONGEST_US {
        madsim::time::sleep(Duration::from_millis(50)).await;
    }
}

/// All is healed but for one thing, and what was promised for that is judged; then for nothing.
async fn calm(
    strikes: &mut Strikes,
    told: &mut mpsc::UnboundedReceiver<Happened>,
    shared: &Arc<Shared>,
    desk: &NodeHandle,
    desk_client: &Client,
) {
    let resumes = || desk.spawn(ending::resumes(shared.clone(), desk_client.clone()));
    let stage = &shared.stage;
    let trial = strikes.calm();
    if matches!(trial, Some((Trial::Cut, _))) {
        // A madsim server takes one connection after the other, and waits for what each says first: if the cut held
        // that up, nobody else would be let in until it is mended. So nodes have their links by then.
        strikes.until(now_us() + LINKS_MADE_US, told).await;
        strikes.cut_in_calm();
    }
    let resumed = wait(strikes, told, resumes()).await;
    judge(stage, "while a majority was connected", resumed);
    let (rule, trying, node) = match trial {
        Some((Trial::Full, node)) if !stage.is_broken() => {
            wait(strikes, told, desk.spawn(trials::prepare(desk_client.clone()))).await;
            strikes.fill(true);
            (rule::REFUSED_FULL, desk.spawn(trials::full(shared.clone(), desk_client.clone(), node)), node)
        }
        Some((Trial::Alone, node)) if !stage.is_broken() => {
            strikes.isolate(node);
            (rule::REFUSED_ALONE, desk.spawn(trials::alone(shared.clone(), node)), node)
        }
        _ => return,
    };
    let lives = strikes.lives();
    match wait(strikes, told, trying).await {
        // A journal that has to grow beyond what is left ends its node, as it says when it starts: such a one refuses
        // nothing.
        Some(Err(_) | Ok(Fared::Taken(_))) if rule == rule::REFUSED_FULL && strikes.lives() != lives => {
            stage.hit("calm.full-no-more");
        }
        Some(Ok(Fared::Taken(_))) if strikes.majority_has_room() => stage.hit("calm.full-no-more"),
        Some(Err(what) | Ok(Fared::Taken(what))) => stage.broke(rule, what, &[node]),
        None if !stage.is_broken() => stage.broke(rule, "no end in sight".to_owned(), &[node]),
        _ => {}
    }
    strikes.repair();
    if rule == rule::REFUSED_FULL {
        strikes.fill(false);
    }
    let resumed = wait(strikes, told, resumes()).await;
    judge(stage, "after what was wrong had passed", resumed);
}

/// Waits until damaged nodes hold all again, leaving ones are empty, and nothing moves.
async fn settle(
    strikes: &mut Strikes,
    told: &mut mpsc::UnboundedReceiver<Happened>,
    shared: &Arc<Shared>,
    desk: &NodeHandle,
    client: &Client,
) {
    let (leaves, damaged) = (strikes.leaving(), strikes.damaged().clone());
    let settling = desk.spawn(ending::settles(shared.clone(), client.clone(), leaves, damaged));
    if let Some(Err(what)) = wait(strikes, told, settling).await {
        shared.stage.broke(rule::REPLICAS_KEPT, what, &[]);
    }
}

/// One node is struck again and again, and the others have to get on with their work.
async fn settle_in_trouble(
    strikes: &mut Strikes,
    told: &mut mpsc::UnboundedReceiver<Happened>,
    shared: &Arc<Shared>,
    desk: &NodeHandle,
    client: &Client,
) {
    let Some(roles) = strikes.begin_troubles() else { return };
    let asking = desk.spawn(under_load::settles(shared.clone(), client.clone(), roles));
    if let Some(Err(what)) = wait(strikes, told, asking).await {
        shared.stage.broke(rule::SETTLES_UNDER_LOAD, what, &[]);
    }
    strikes.heal();
    settle(strikes, told, shared, desk, client).await;
}

/// One thing is wrong after the other, and the status has to tell.
async fn ask_status(
    strikes: &mut Strikes,
    told: &mut mpsc::UnboundedReceiver<Happened>,
    shared: &Arc<Shared>,
    desk: &NodeHandle,
    client: &Client,
) {
    let Some(Some(paired)) = wait(strikes, told, desk.spawn(status::prepare(shared.clone(), client.clone()))).await
    else {
        return;
    };
    strikes.part(paired.on);
    let asking = desk.spawn(status::of_leaderless(shared.clone(), client.clone(), paired.clone()));
    let leaderless = wait(strikes, told, asking).await;
    strikes.repair();
    let asking = desk.spawn(status::of_moving(shared.clone(), client.clone(), paired));
    let moving = wait(strikes, told, asking).await;
    for what in [leaderless, moving].into_iter().flatten().filter_map(Result::err) {
        shared.stage.broke(rule::STATUS_TRUE, what, &[]);
    }
}

/// Lets things happen until a task has ended.
async fn wait<T: Send + 'static>(
    strikes: &mut Strikes,
    told: &mut mpsc::UnboundedReceiver<Happened>,
    mut task: JoinHandle<T>,
) -> Option<T> {
    tokio::select! {
        biased;
        ended = &mut task => ended.ok(),
        () = strikes.until(now_us() + LONGEST_US, told) => {
            task.abort();
            None
        }
    }
}

fn judge(stage: &Stage, when: &str, came: Option<Result<(), String>>) {
    match came {
        Some(Ok(())) => {}
        Some(Err(what)) => stage.broke(rule::LIVENESS, format!("{when}: {what}"), &[]),
        None if stage.is_broken() => {}
        None => stage.broke(rule::LIVENESS, format!("{when}: no end in sight, {LIVENESS_BOUND:?} were allowed"), &[]),
    }
}

/// Ends what still runs, so that nothing of the run outlives it.
fn end_all(machines: &Machines, clients: &Clients, desk: &NodeHandle) {
    for machine in machines {
        machine.end(End::Kill);
    }
    end_clients(clients, desk);
}

fn end_clients(clients: &Clients, desk: &NodeHandle) {
    for client in clients.machines.iter().chain([desk]) {
        Handle::current().kill(client.id());
    }
}

async fn make_topics(options: Arc<Options>, stage: Stage, client: Client, seed: u64) -> Option<Vec<Log>> {
    if options.workers {
        queues::operator::configure(&options, &stage, &client).await?;
    }
    let mut logs = Vec::new();
    for (number, partitions) in options.topics.iter().enumerate() {
        let name = format!("events{number}");
        let new = NewTopic { partitions: Some(*partitions), replication: Some(options.nodes), ..NewTopic::default() };
        let topic = loop {
            if let Err(error) = client.create_topic(&name, &new).await {
                stage.event(0, "topic", &[], || format!("{name}: {error}"));
            }
            if let Ok(topic) = client.describe_topic(&name).await {
                break topic;
            }
            if now_us() > 2 * LIVENESS_BOUND.as_micros() as u64 {
                return None;
            }
            madsim::time::sleep(Duration::from_millis(100)).await;
        };
        if let Some(retention_ms) = options.retention_ms {
            ending::keep(&client, &name, Some(retention_ms)).await.ok()?;
        }
        let id = Uuid::parse_str(&topic.id).expect("a topic's id is a UUID").as_u128();
        logs.extend(topic.partitions.iter().map(|partition| Log {
            topic: name.clone(),
            partition: partition.partition,
            group: partition.group.0,
            key: PartitionKey { topic: id, partition: u64::from(partition.partition) },
        }));
    }
    if let Some(retention_ms) = options.retention_ms {
        logs.iter().for_each(|log| stage.keeps(GroupId(log.group), log.key, retention_ms));
    }
    if options.compacted {
        compacted::operator::create(&options, &stage, &client, seed).await?;
    }
    if options.bank {
        bank::operator::create(&options, &stage, &client).await?;
    }
    if options.by_key {
        by_key::operator::create(&options, &stage, &client).await?;
    }
    if options.workers {
        queues::operator::open(&stage, logs.last()?).await?;
    }
    Some(logs)
}

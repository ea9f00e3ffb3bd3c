//! The bank in backups and disasters. A restore keeps every transfer whole. An unsafe recovery may tear those that were
//! decided, but exposes no aborted one, and lets no open one commit without its lost records.

use super::super::bank::book::Leg;
use super::super::bank::native::NativeProducer;
use super::super::bank::raw::{self, Fate};
use super::super::bank::statement::Statement;
use super::super::bank::tellers::{self, Producer};
use super::super::bank::{ending, name_of};
use super::super::clients::{Client, Shared};
use super::scene::Scene;
use super::Judged;
use crate::rule;
use balsa::ids::{GroupId, ProducerId};
use balsa::state::consumers::{Consumers, Phase};
use balsa::state::partition::PartitionView;
use std::future::Future;

/// No client of the run has these numbers.
const SURVIVOR: u32 = 100;
const BUSY_TELLER: u32 = 101;
const SURVIVOR_TIMEOUT_MS: u32 = 600_000;

/// A teller whose transfer is open when the disaster strikes.
pub struct Survivor {
    client: Client,
    producer: NativeProducer,
    legs: Option<Vec<Leg>>,
}

fn teller(scene: &Scene, id: u32, timeout_ms: u32) -> Option<(Client, NativeProducer)> {
    scene.shared.bank.first()?;
    let producer = NativeProducer::new(scene.nodes.values().copied().collect(), timeout_ms);
    Some((Client::new(id, scene.draw(0..u64::MAX), &scene.shared), producer))
}

/// Makes transfers until the work is done.
pub async fn during<T>(scene: &Scene, work: impl Future<Output = T>) -> T {
    let Some((mut client, mut producer)) = teller(scene, BUSY_TELLER, tellers::TIMEOUT_MS) else { return work.await };
    let transfers = async {
        loop {
            tellers::transfer(&mut client, &mut producer).await;
            client.pause().await;
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        never = transfers => never,
    }
}

impl Survivor {
    pub async fn open(scene: &Scene) -> Option<Survivor> {
        let (mut client, mut producer) = teller(scene, SURVIVOR, SURVIVOR_TIMEOUT_MS)?;
        let legs = tellers::open(&mut client, &mut producer).await;
        Some(Survivor { client, producer, legs })
    }

    /// One that has appended all its legs.
    pub async fn ready(scene: &Scene) -> Option<Survivor> {
        let mut survivor = Survivor::open(scene).await?;
        survivor.advance().await;
        Some(survivor)
    }

    /// Appends the other legs.
    pub async fn advance(&mut self) {
        for leg in self.legs.clone().iter().flatten().skip(1) {
            if tellers::append(&mut self.client, &mut self.producer, leg).await.is_none() {
                self.legs = None;
            }
        }
    }

    /// Tries to commit. Returns the legs that are then owed.
    async fn commit(mut self, scene: &Scene) -> Judged<Vec<Leg>> {
        self.producer.machines = scene.nodes.values().copied().collect();
        if let Some(legs) = self.legs {
            scene.shared.stage.lock().bank.transfer(legs[0].number).may_commit = true;
            if self.producer.end(&mut self.client, true).await.is_some() {
                return Ok(scene.shared.stage.lock().bank.transfer(legs[0].number).legs.clone());
            }
        }
        let begin = async || self.producer.begin(&mut self.client).await.ok_or_else(|| "it fails".to_owned());
        scene.until("a teller gets a new epoch", begin).await.map(|()| Vec::new())
    }
}

/// `restored_us` is the time at which the restored backup began.
pub async fn judge(scene: &Scene, survivor: Option<Survivor>, restored_us: Option<u64>) -> Judged {
    let Some(survivor) = survivor else { return Ok(()) };
    let owed = survivor.commit(scene).await?;
    for machine in scene.nodes.values().copied() {
        let read = async || ending::read_all(&scene.shared, &scene.client, machine).await;
        let read = scene.until("the bank is stable", read).await;
        let (statement, _) = read.map_err(|(_, what)| (rule::TRANSACTIONS_END, what))?;
        let broken = |what| (rule::TRANSFER_WHOLE, format!("after the disaster, machine {machine} {what}"));
        restored_us.map_or(Ok(()), |us| statement.check(&scene.shared, us)).map_err(broken)?;
        let book = &scene.shared.stage.lock().bank;
        statement.check_none_aborted(book).map_err(broken)?;
        if let Some(leg) = owed.iter().find(|leg| !statement.accounts_for(book, leg)) {
            return Err(broken(format!("lacks {leg:?}, which was committed since")));
        }
    }
    scene.shared.stage.hit("disaster.bank-checked");
    Ok(())
}

/// Checks restored states, whose records are a prefix of the old history. Their coordinator would finish the commits that
/// it has decided, and all other open transactions would be aborted.
pub fn judge_restored(
    shared: &Shared,
    views: &[PartitionView],
    consumers: Option<&Consumers>,
    owed_us: u64,
) -> Result<(), String> {
    let (mut statement, kept) = (Statement::default(), shared.stage.lock());
    for teller in kept.bank.tellers() {
        let offset = consumers.and_then(|it| Some(it.group(&name_of(teller))?.offsets().next()?.1.offset.0));
        statement.offsets.extend(offset.map(|offset| (teller, offset)));
    }
    for (log, view) in shared.bank.iter().zip(views) {
        let phase = |producer: ProducerId| {
            let number = view.transactions.as_ref()?.open.get(&producer)?.number;
            Some(consumers?.transactions.find(producer, number)?.1.phase)
        };
        let commits = |fate: Fate| match fate {
            Fate::Open { producer } => {
                matches!(phase(ProducerId(producer as u64)), Some(Phase::Ending { commit: Some(_) }))
            }
            fate => fate == Fate::Committed,
        };
        let raw = &kept.ledger.of(GroupId(log.group))[..view.tail.0 as usize];
        let committed = raw.iter().zip(raw::fates(raw)).filter(|(_, fate)| commits(*fate));
        statement.legs.extend(committed.map(|(record, _)| record.content.timestamp));
        statement.starts.push(view.start.0);
    }
    drop(kept);
    statement.check(shared, owed_us).map_err(|what| format!("the bank {what}"))
}

//! The copies of the user's machine, which start, crash, stall, lose their files and restart.

use super::judge::{Broken, Watched};
use super::post::{File, Post};
use super::run::Stage;
use balsa_client::machine::surroundings::Setting;
use balsa_client::machine::{Machine, MachineOptions, StateMachine};
use futures::future::{self, Either};
use futures::FutureExt;
use std::rc::Rc;
use std::sync::PoisonError;
use std::time::Duration;

pub const COPIES: usize = 3;
/// Small, so that a snapshot has several pieces.
const BATCH_BYTES: usize = 1 << 10;
/// What the simulated journals are made for.
const COMMAND_BYTES_MAX: usize = 30 << 10;
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// All lives of one copy.
pub async fn live<M: StateMachine>(stage: Rc<Stage<M>>, number: usize) {
    let (desk, file, mut folders) = (&stage.desk, File::default(), 0);
    let options = MachineOptions::default()
        .checkpoint_every(Duration::from_millis(desk.within(500..3_000)))
        .trim_log(Duration::from_millis(desk.within(0..1_500)));
    loop {
        let copy = format!("{}{}", number + 1, "'".repeat(folders));
        let (topic_id, life, timeout) = ("log".into(), desk.within(0..1 << 32) as u32, CALL_TIMEOUT);
        let setting =
            Setting { copy, life, topic_id, batch_bytes: BATCH_BYTES, command_bytes_max: COMMAND_BYTES_MAX, timeout };
        let post = Post { desk: desk.clone(), setting, file: file.clone() };
        let (machine, life) = Machine::<Watched<M>>::start(Box::new(post), options.clone());
        let mut life = life.boxed_local();
        stage.copies.borrow_mut()[number] = Some(machine.clone());
        loop {
            if let Either::Left(_) = future::select(&mut life, fault(&stage).boxed_local()).await {
                let why = machine.stopped().await;
                return stage.fail(Broken::Stopped(why.kind()), format!("copy {} stops: {why}", number + 1));
            }
            if !desk.one_in(4) {
                break;
            }
            // Others may trim what it has yet to read.
            stage.struck(format!("copy {} stalls", number + 1));
            desk.pause(200_000..5_000_000).await;
        }
        stage.copies.borrow_mut()[number] = None;
        drop(life);
        let damage = {
            let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
            match (desk.within(0..6), file.take()) {
                (0 | 1, _) => {
                    folders += 1;
                    ", and loses its directory"
                }
                (2, Some(whole)) => {
                    *file = Some(whole.slice(..desk.within(0..whole.len() as u64) as usize));
                    ", and its snapshot is corrupted"
                }
                (_, whole) => {
                    *file = whole;
                    ""
                }
            }
        };
        stage.struck(format!("copy {} crashes{damage}", number + 1));
        desk.pause(10_000..2_000_000).await;
    }
}

/// Ends when the next fault strikes a copy.
async fn fault<M: StateMachine>(stage: &Stage<M>) {
    stage.desk.pause(1_000_000..9_000_000).await;
    if !stage.strikes_copies() {
        future::pending::<()>().await;
    }
}

/// The log begins in the oldest version that the program knows, and goes through the others while clients call.
pub async fn upgrade<M: StateMachine>(stage: Rc<Stage<M>>) {
    let first = if stage.desk.one_in(4) { M::VERSION } else { M::OLDEST_VERSION };
    for version in first..=M::VERSION {
        while stage.any_copy().await.begin_version(version).await.is_err() {}
        stage.has_begun.set(true);
        stage.desk.pause(0..6_000_000).await;
    }
}

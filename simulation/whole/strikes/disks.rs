//! Disks that fail, fill up, slow down or hang, and operations worth testing meanwhile: trimming a log during slow
//! reads, and creating a topic on a full disk.

use super::super::clients::stubs::{self, Wanted};
use super::{Action, FaultClass, Log, Strikes, Struck};
use balsa::client::NewTopic;
use balsa::common::wire::{self, read_request::From};
use balsa::storage::disk::sim::{Fault, FaultEffect, OperationKind};
use rand::seq::SliceRandom;
use rand::Rng;
use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

/// So long somebody waits for records that may be trimmed under way.
const READ_PATIENCE: Duration = Duration::from_secs(3);

impl Strikes {
    pub(super) fn fails_disk(&mut self, class: FaultClass) -> Option<Struck> {
        let node = self.running()?;
        let kind = if class == FaultClass::WriteFails { OperationKind::Write } else { OperationKind::Sync };
        let path = *["/journal/", "/groups/", ""].choose(&mut self.rng)?;
        let skip = self.rng.gen_range(0..8);
        let effect = FaultEffect::Fail(ErrorKind::Other);
        self.machine(node).disk().inject(Fault { kind, path_contains: path.to_owned(), skip, effect });
        self.may_end.insert(node);
        Some((node, format!("{kind:?} of {path:?} after {skip}")))
    }

    pub(super) fn fills_disks(&mut self) -> Option<Struck> {
        let node = self.running()?;
        let nodes = if self.rng.gen_bool(0.4) { self.others(0) } else { vec![node] };
        // Hardly anything at times, and a new group all the same: it has no files yet.
        let share = match self.rng.gen_range(0..8) {
            0 => 0.0,
            1 => self.rng.gen_range(0.0..0.1),
            // Space for a part of a compaction pass: above the reserve, or above what a pass may borrow.
            2 | 3 => [1.0, 0.625][self.rng.gen_range(0..2)] + self.rng.gen_range(0.0..0.004),
            _ => self.rng.gen_range(0.3..1.1),
        };
        if share == 0.0 {
            self.make_topic();
        }
        for node in &nodes {
            let disk = self.machine(*node).disk();
            let free = (self.options.reserve_bytes() as f64 * share) as u64;
            disk.set_capacity(Some(disk.bytes_used() + free));
            self.may_end.insert(*node);
            self.full.insert(*node);
            let ms = self.rng.gen_range(1_500..7_000);
            self.later(ms, Action::Room { node: *node });
        }
        Some((node, format!("{nodes:?}, {share:.2} of the reserve is left")))
    }

    /// What is read alone: files go under whoever is about to open them.
    pub(super) fn slows_reads(&mut self) -> Option<Struck> {
        let node = self.running().filter(|node| !self.hung.contains(node))?;
        let machine = self.machine(node);
        let longest = Duration::from_millis(self.rng.gen_range(500..4_000));
        machine.disk().set_delays(OperationKind::Read, Duration::ZERO..=longest);
        let ms = self.rng.gen_range(3_000..10_000);
        self.later(ms, Action::UsualDisk { node, life: machine.life() });
        self.trim_what_is_read(node);
        Some((node, format!("reads, up to {longest:?} for {ms} ms")))
    }

    /// For `ms`, each read takes up to that long.
    pub(super) fn delay_reads(&mut self, node: u32, ms: u64) {
        let machine = self.machine(node);
        if !self.healing && machine.is_running() {
            self.event(node, "arranged", || format!("reads slowly for {ms} ms"));
            machine.disk().set_delays(OperationKind::Read, Duration::ZERO..=Duration::from_millis(ms));
            self.later(ms, Action::UsualDisk { node, life: machine.life() });
        }
    }

    pub(super) fn slows_disk(&mut self, node: u32, ms: Range<u64>) -> Option<Struck> {
        let machine = self.machine(node);
        let longest = Duration::from_millis(self.rng.gen_range(20..1_500));
        for kind in [OperationKind::Sync, OperationKind::Write, OperationKind::Read] {
            machine.disk().set_delays(kind, Duration::ZERO..=longest);
        }
        let ms = self.rng.gen_range(ms);
        self.aims.disk_is_slow(node, ms);
        self.later(ms, Action::UsualDisk { node, life: machine.life() });
        Some((node, format!("up to {longest:?} for {ms} ms")))
    }

    pub(super) fn hangs_disk(&mut self) -> Option<Struck> {
        let node = self.running()?;
        let machine = self.machine(node);
        for kind in [OperationKind::Sync, OperationKind::Write, OperationKind::SyncDir, OperationKind::Rename] {
            machine.disk().set_delay(kind, Duration::from_secs(3_600));
        }
        self.aims.disk_hangs(node);
        self.hung.insert(node);
        self.may_end.insert(node);
        if self.rng.gen_bool(0.7) {
            let ms = self.rng.gen_range(3_000..12_000);
            self.later(ms, Action::EndHung { node, life: machine.life() });
        }
        Some((node, String::new()))
    }

    /// Some read a log from its beginning on a node, and it is trimmed meanwhile. What they get nobody looks at:
    /// clients do that.
    fn trim_what_is_read(&mut self, node: u32) {
        let Some(log) = self.logs.choose(&mut self.rng).cloned() else { return };
        for _ in 0..3 {
            let log = log.clone();
            self.desk.spawn(async move {
                for _ in 0..4 {
                    let _ = stubs::read(&log, node, Wanted::all(From::Earliest(true), true), READ_PATIENCE).await;
                }
            });
        }
        let late = Duration::from_millis(self.rng.gen_range(300..3_000));
        self.trims_later(log, node, late);
    }

    /// All records of a log are trimmed after a while, through this node.
    pub(super) fn trims_later(&self, log: Log, node: u32, late: Duration) {
        let (client, stage) = (self.desk_client.clone(), self.stage.clone());
        self.desk.spawn(async move {
            madsim::time::sleep(late).await;
            if let Ok(tail) = client.tail(&log.topic, log.partition, false).await {
                stage.trims(log.key, tail.tail.0);
                let request = wire::TrimRequest { topic: log.topic, partition: log.partition, offset: tail.tail.0 };
                let _ = stubs::log(node).trim(request).await;
            }
        });
    }

    /// A topic more, which is deleted a while later.
    fn make_topic(&mut self) {
        let (client, name) = (self.desk_client.clone(), format!("crowded-{}", self.agenda_next));
        let late = Duration::from_millis(self.rng.gen_range(500..5_000));
        self.desk.spawn(async move {
            let _ = client.create_topic(&name, &NewTopic::default()).await;
            madsim::time::sleep(late).await;
            let _ = client.delete_topic(&name).await;
        });
    }
}

//! An object store that fails, hangs, damages what it is sent, and completes puts and deletions late.

use crate::whole::stage::now_us;
use balsa::storage::disk::BoxFuture;
use balsa::storage::store::{Listing, OpenStore, Store, StoreError};
use bytes::Bytes;
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub const LOCATION: &str = "s3://simulated";
pub const LATE_US_MAX: u64 = 12_000_000;
const LISTED_AT_ONCE: usize = 20;

/// One machine's connection to the store.
#[derive(Clone)]
pub struct SimStore {
    state: Arc<Mutex<State>>,
    machine: u32,
}

pub struct State {
    pub objects: BTreeMap<String, Bytes>,
    /// The share of requests that go wrong.
    pub fault_rate: f64,
    /// Only puts and deletions go wrong.
    pub spares_reads: bool,
    /// The machine whose listing has begun last.
    pub lister: Option<u32>,
    /// While this is set, the response to a read of a whole object stays on its way.
    pub delays_read_back: bool,
    /// The machine and the key of the last such read.
    pub delayed: Option<(u32, String)>,
    last_upload: Option<(u32, String)>,
    /// The next puts and deletions report a failure, but take effect after these delays.
    pub next_writes_late_us: VecDeque<u64>,
    /// Puts and deletions by the time at which they take effect.
    late: BTreeMap<u64, (String, Option<Bytes>)>,
    rng: StdRng,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Fails,
    Hangs,
    /// A put changes a bit, and other requests fail.
    Damages,
}

impl State {
    fn set(&mut self, key: String, contents: Option<Bytes>) {
        match contents {
            Some(contents) => self.objects.insert(key, contents),
            None => self.objects.remove(&key),
        };
    }

    fn read_fault(&mut self) -> Option<Fault> {
        self.fault().filter(|_| !self.spares_reads)
    }

    fn fault(&mut self) -> Option<Fault> {
        let kind = [Fault::Fails, Fault::Fails, Fault::Fails, Fault::Hangs, Fault::Damages][self.rng.gen_range(0..5)];
        self.rng.gen_bool(self.fault_rate).then_some(kind)
    }
}

impl SimStore {
    pub fn new(seed: u64) -> SimStore {
        let (objects, late, rng) = (BTreeMap::new(), BTreeMap::new(), StdRng::seed_from_u64(seed));
        SimStore {
            state: Arc::new(Mutex::new(State {
                objects,
                fault_rate: 0.0,
                spares_reads: false,
                lister: None,
                delays_read_back: false,
                delayed: None,
                last_upload: None,
                next_writes_late_us: VecDeque::new(),
                late,
                rng,
            })),
            machine: 0,
        }
    }

    pub fn for_machine(&self, machine: u32) -> OpenStore {
        let store = SimStore { machine, ..self.clone() };
        Arc::new(move |_| Ok(Arc::new(store.clone())))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(due) = state.late.first_entry().filter(|first| *first.key() <= now_us()) {
            let (key, contents) = due.remove();
            state.set(key, contents);
        }
        state
    }

    /// The keys of objects and pages.
    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.contains('.')).cloned().collect()
    }

    fn respond<T>(
        &self,
        fault: Option<Fault>,
        work: impl FnOnce(&mut State) -> Result<T, StoreError> + Send + 'static,
    ) -> BoxFuture<Result<T, StoreError>> {
        let (store, ms) = (self.clone(), self.state().rng.gen_range(5..30));
        Box::pin(async move {
            sleep(Duration::from_millis(ms)).await;
            match fault {
                None => work(&mut store.state()),
                Some(Fault::Hangs) => std::future::pending().await,
                Some(_) => Err(StoreError::Failed("the simulated store fails".into())),
            }
        })
    }

    fn write(&self, key: &str, mut contents: Option<Vec<u8>>) -> BoxFuture<Result<(), StoreError>> {
        let (key, mut state) = (key.to_owned(), self.state());
        let mut fault = state.fault();
        if let (Some(contents), Some(Fault::Damages)) = (&mut contents, fault) {
            let at = state.rng.gen_range(0..contents.len());
            (contents[at], fault) = (contents[at] ^ 1, None);
        }
        let contents = contents.map(Bytes::from);
        if let Some(delay_us) = state.next_writes_late_us.pop_front() {
            fault = Some(Fault::Fails);
            state.late.insert(now_us() + delay_us, (key.clone(), contents.clone()));
        } else if fault.is_some() && state.rng.gen_bool(0.8) {
            let is_prompt = contents.is_some() && state.rng.gen();
            let at = now_us() + if is_prompt { 0 } else { state.rng.gen_range(0..LATE_US_MAX) };
            state.late.insert(at, (key.clone(), contents.clone()));
        }
        drop(state);
        self.respond(fault, move |state| {
            state.set(key, contents);
            Ok(())
        })
    }
}

impl Store for SimStore {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BoxFuture<Result<(), StoreError>> {
        if key.ends_with(".seg") {
            self.state().last_upload = Some((self.machine, key.to_owned()));
        }
        self.write(key, Some(parts.concat()))
    }

    fn delete(&self, key: &str) -> BoxFuture<Result<(), StoreError>> {
        self.write(key, None)
    }

    fn get(&self, key: &str, Range { start, end }: Range<u64>) -> BoxFuture<Result<Bytes, StoreError>> {
        let (key, fault) = (key.to_owned(), self.state().read_fault());
        let (store, machine) = (self.clone(), self.machine);
        let is_read_back = start == 0 && self.state().last_upload == Some((machine, key.clone()));
        let is_delayed = is_read_back && self.state().delays_read_back;
        let response = self.respond(fault, move |state| {
            if is_delayed {
                state.delayed = Some((machine, key.clone()));
            }
            let contents = state.objects.get(&key).filter(|it| start < it.len() as u64).ok_or(StoreError::Missing)?;
            Ok(contents.slice(start as usize..contents.len().min(end as usize)))
        });
        Box::pin(async move {
            let response = response.await;
            while is_delayed && store.state().delays_read_back {
                sleep(Duration::from_millis(10)).await;
            }
            response
        })
    }

    fn list(&self, prefix: &str, token: Option<String>) -> BoxFuture<Result<Listing, StoreError>> {
        let (prefix, fault) = (prefix.to_owned(), self.state().read_fault());
        self.state().lister = Some(self.machine);
        self.respond(fault, move |state| {
            let keys = state.objects.keys().filter(|key| key.starts_with(&prefix) && Some(*key) > token.as_ref());
            let keys = Vec::from_iter(keys.take(LISTED_AT_ONCE).cloned());
            let objects = keys.iter().map(|key| (key.clone(), state.objects[key].len() as u64)).collect();
            Ok(Listing { token: keys.get(LISTED_AT_ONCE - 1).cloned(), objects })
        })
    }
}

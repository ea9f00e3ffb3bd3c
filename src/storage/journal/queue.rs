//! Decides which waiting writes form the next group commit, so that small writes do not wait behind a bulk load. Pure.
//!
//! Usually a group commit takes all of them. With more than one *portion* waiting, it takes the oldest portion, and the Raft
//! groups with little to write get a group commit of their own before each. A portion is as large as the disk writes in the
//! time of a few syncs, so the extra syncs cost the bulk load little.
//!
//! A write with entries [in place](super::in_place) is *held* until those are synced, and so are the later writes of its Raft
//! group. Other Raft groups go ahead meanwhile.
//!
//! Invariant: the writes of one Raft group keep their order.

use super::split::split_write;
use super::task::JournalReport;
use super::GroupWrite;
use balsa_common::ids::GroupId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The largest portion, divided by the smallest.
const PORTION_RANGE: u64 = 32;
/// The largest portion, divided by the most that a Raft group may have waiting and still go ahead.
const SMALL_RANGE: u64 = 128;
/// A portion may take as long as this many small group commits.
const SYNCS_PER_PORTION: u32 = 4;
/// On a fast disk, it may take this long in any case.
const PORTION_TIME_MIN: Duration = Duration::from_millis(4);
/// After this many slow syncs in a row, they count as the usual ones.
const SYNC_TIME_INERTIA: u32 = 64;
/// A segment's sync must save the journal as much as the largest portion per this time. Where syncs are slow, fewer of them are
/// worth more than writing once.
const SYNC_TIME_PER_PORTION: Duration = Duration::from_millis(160);
/// The largest portion, divided by the bytes after which a segment is synced if more wait.
const IN_PLACE_RANGE: u64 = 4;

struct Waiting {
    handle: usize,
    number: u64,
    bytes: u64,
    write: GroupWrite,
}

impl Waiting {
    fn new(handle: usize, number: u64, write: GroupWrite) -> Waiting {
        Waiting { handle, number, bytes: write.entry_bytes(), write }
    }
}

/// The writes of one group commit.
#[derive(Default)]
pub(super) struct Round {
    pub writes: Vec<GroupWrite>,
    pub bytes: u64,
    /// What to tell which handle once the writes are durable.
    pub reports: Vec<(usize, JournalReport)>,
}

pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    /// Invariant: no queue is empty. The first writes are only placeholders while they are being written in place.
    held: BTreeMap<GroupId, VecDeque<Waiting>>,
    /// The Raft groups in `held` that are not being written, the longest waiting first.
    turns: VecDeque<GroupId>,
    /// For each handle, the numbers that were submitted and not reported, ascending.
    unreported: Vec<VecDeque<u64>>,
    portion_bytes: u64,
    portion_bytes_max: u64,
    /// How long a small group commit takes. It rises slowly, because a busy disk delays some of them.
    sync_time: Option<Duration>,
    /// The last round took only small writes, so the oldest are next.
    has_overtaken: bool,
}

impl Queue {
    pub fn new(handles: usize, portion_bytes_max: u64) -> Queue {
        Queue {
            waiting: VecDeque::new(),
            held: BTreeMap::new(),
            turns: VecDeque::new(),
            unreported: vec![VecDeque::new(); handles],
            portion_bytes: portion_bytes_max,
            portion_bytes_max,
            sync_time: None,
            has_overtaken: false,
        }
    }

    pub fn push(&mut self, handle: usize, number: u64, writes: Vec<GroupWrite>) {
        self.unreported[handle].push_back(number);
        writes.into_iter().for_each(|write| self.enqueue(Waiting::new(handle, number, write)));
    }

    fn enqueue(&mut self, next: Waiting) {
        let group = next.write.group;
        if let Some(held) = self.held.get_mut(&group) {
            held.push_back(next);
        } else if next.write.in_place.is_some() {
            self.held.insert(group, [next].into());
            self.turns.push_back(group);
        } else {
            self.waiting.push_back(next);
        }
    }

    /// The next writes of one Raft group that are to be written in place. They go to [`Queue::release`] afterwards.
    pub fn take_held(&mut self) -> Option<Vec<GroupWrite>> {
        while let Some(group) = self.turns.pop_front() {
            let (mut writes, mut bytes) = (Vec::new(), 0);
            for next in self.held.get_mut(&group).expect("a Raft group has a turn only while it has held writes") {
                if bytes >= self.portion_bytes_max / IN_PLACE_RANGE && !writes.is_empty() {
                    break;
                }
                bytes += next.write.bytes_in_place();
                writes.push(std::mem::take(&mut next.write));
            }
            let portions = self.sync_time.unwrap_or_default().div_duration_f64(SYNC_TIME_PER_PORTION);
            if bytes as f64 >= portions * self.portion_bytes_max as f64 {
                return Some(writes);
            }
            writes.iter_mut().for_each(|write| write.in_place = None);
            self.release(writes);
        }
        None
    }

    /// Takes back the writes of [`Queue::take_held`], which may now join a group commit.
    pub fn release(&mut self, writes: Vec<GroupWrite>) {
        let mut held = self.held.remove(&writes[0].group).expect("the writes were held");
        for (placeholder, write) in held.drain(..writes.len()).zip(writes) {
            self.waiting.push_back(Waiting::new(placeholder.handle, placeholder.number, write));
        }
        held.into_iter().for_each(|next| self.enqueue(next));
    }

    /// Whether only held writes remain.
    pub fn is_blocked(&self) -> bool {
        self.waiting.is_empty() && !self.held.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.unreported.iter().all(VecDeque::is_empty)
    }

    pub fn take(&mut self) -> Round {
        let fits = self.waiting.iter().map(|it| it.bytes).sum::<u64>() <= self.portion_bytes;
        // On a disk whose syncs are slow, another sync would cost more than the largest portion.
        let may_overtake = !fits && !self.has_overtaken && self.portion_bytes < self.portion_bytes_max;
        let mut taken = if may_overtake { self.take_small() } else { Vec::new() };
        self.has_overtaken = !taken.is_empty();
        if taken.is_empty() {
            taken = self.take_oldest();
        }
        let (reports, bytes) = (self.reports_after(&taken), taken.iter().map(|it| it.bytes).sum());
        Round { writes: taken.into_iter().map(|it| it.write).collect(), bytes, reports }
    }

    /// All writes of the Raft groups that have the least waiting.
    fn take_small(&mut self) -> Vec<Waiting> {
        let mut sizes = BTreeMap::<GroupId, u64>::new();
        self.waiting.iter().for_each(|it| *sizes.entry(it.write.group).or_default() += it.bytes);
        let mut small = Vec::from_iter(sizes.into_iter().filter(|(_, bytes)| *bytes <= self.small_bytes()));
        small.sort_by_key(|(_, bytes)| *bytes);
        let mut total = 0;
        small.retain(|(_, bytes)| {
            total += bytes;
            total <= self.portion_bytes
        });
        let small = BTreeMap::from_iter(small);
        let (taken, rest): (Vec<_>, Vec<_>) =
            self.waiting.drain(..).partition(|it| small.contains_key(&it.write.group));
        self.waiting = rest.into();
        taken
    }

    fn take_oldest(&mut self) -> Vec<Waiting> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(mut next) = self.waiting.pop_front() {
            if next.bytes > self.portion_bytes {
                let (handle, number) = (next.handle, next.number);
                let mut pieces = split_write(next.write, self.portion_bytes).into_iter();
                next = Waiting::new(handle, number, pieces.next().expect("a write has at least one piece"));
                pieces.rev().for_each(|piece| self.waiting.push_front(Waiting::new(handle, number, piece)));
            }
            bytes += next.bytes;
            if bytes > self.portion_bytes && bytes - next.bytes > self.small_bytes() {
                self.waiting.push_front(next);
                break;
            }
            taken.push(next);
        }
        taken
    }

    fn reports_after(&mut self, taken: &[Waiting]) -> Vec<(usize, JournalReport)> {
        let mut reports = Vec::new();
        let mut first_waiting = BTreeMap::new();
        let mut first_incomplete = vec![u64::MAX; self.unreported.len()];
        let held = self.held.iter().map(|(group, held)| (*group, &held[0]));
        for (group, it) in self.waiting.iter().map(|it| (it.write.group, it)).chain(held) {
            first_waiting.entry(group).or_insert(it.number);
            first_incomplete[it.handle] = first_incomplete[it.handle].min(it.number);
        }
        for (handle, unreported) in self.unreported.iter_mut().enumerate() {
            let incomplete = first_incomplete[handle];
            let complete = unreported.partition_point(|number| *number < incomplete);
            reports.extend(
                unreported.drain(..complete).next_back().map(|through| (handle, JournalReport::Synced { through })),
            );
            let ahead = taken.iter().filter(|it| it.handle == handle && it.number >= incomplete);
            let ahead = ahead.filter(|it| first_waiting.get(&it.write.group).is_none_or(|first| it.number < *first));
            let groups = Vec::from_iter(ahead.map(|it| (it.write.group, it.number)));
            reports.extend((!groups.is_empty()).then_some((handle, JournalReport::SyncedAhead { groups })));
        }
        reports
    }

    /// Adapts the portion to a group commit that wrote `bytes` in this time.
    pub fn measured(&mut self, bytes: u64, took: Duration) {
        if bytes <= self.small_bytes() {
            self.sync_time = Some(self.sync_time.map_or(took, |before| took.min(before + took / SYNC_TIME_INERTIA)));
        } else if let Some(sync_time) = self.sync_time.filter(|_| !took.is_zero()) {
            let factor = (SYNCS_PER_PORTION * sync_time).max(PORTION_TIME_MIN).div_duration_f64(took);
            let fitting = (bytes as f64 * factor) as u64;
            let adapted = if factor < 1.0 { self.portion_bytes.min(fitting) } else { self.portion_bytes.max(fitting) };
            self.portion_bytes = adapted.clamp(self.portion_bytes_max / PORTION_RANGE, self.portion_bytes_max);
        }
    }

    fn small_bytes(&self) -> u64 {
        self.portion_bytes_max / SMALL_RANGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    const MB: usize = 1 << 20;
    const SYNC: Duration = Duration::from_millis(1);

    fn write(group: u64, first: u64, sizes: &[usize]) -> GroupWrite {
        let entry = |(index, bytes): (u64, &usize)| Entry { index, data: vec![0; *bytes].into(), ..Entry::default() };
        GroupWrite {
            group: GroupId(group),
            entries: (first..).zip(sizes).map(entry).collect(),
            ..GroupWrite::default()
        }
    }

    /// The Raft groups in each round, after one has written a megabyte in 10 ms plus a sync.
    fn rounds(sync_time: Duration, mut arrivals: Vec<Vec<GroupWrite>>) -> Vec<Vec<u64>> {
        let (mut queue, mut rounds) = (Queue::new(1, 8 << 20), Vec::new());
        queue.measured(100, sync_time);
        queue.measured(1 << 20, sync_time + 10 * SYNC);
        while !arrivals.is_empty() || !queue.is_empty() {
            if !arrivals.is_empty() {
                queue.push(0, rounds.len() as u64, arrivals.remove(0));
            }
            rounds.push(queue.take().writes.iter().map(|write| write.group.0).collect());
        }
        rounds
    }

    #[test]
    fn small_writes_and_portions_of_a_bulk_load_take_turns() {
        let small = |index| vec![write(2, index, &[100])];
        let arrivals = vec![vec![write(1, 1, &[MB; 3])], small(1), small(2), small(3)];
        assert_eq!(rounds(SYNC, arrivals), [vec![1], vec![2], vec![1], vec![2, 2], vec![1]]);
    }

    #[test]
    fn a_disk_with_slow_syncs_gets_no_more_of_them() {
        let arrivals = vec![vec![write(1, 1, &[MB; 3]), write(2, 1, &[100])]];
        assert_eq!(rounds(500 * SYNC, arrivals), [[1, 2]]);
    }

    #[test]
    fn writes_keep_their_order_and_are_reported_once_they_are_taken_and_not_before() {
        for seed in 0..200 {
            let (mut rng, mut queue) = (StdRng::seed_from_u64(seed), Queue::new(2, 8 << 10));
            // For each Raft group: the number that each entry was submitted with, the entries taken, and those reported.
            let (mut numbers, mut taken, mut reported) = (vec![Vec::new(); 6], [0; 6], [0; 6]);
            for number in 0.. {
                let handle = rng.gen_range(0..2);
                if number < 40 {
                    let writes = Vec::from_iter((0..rng.gen_range(0..4)).map(|_| {
                        let group = 2 * rng.gen_range(0..3) + handle;
                        let sizes = vec![[0, 0, 3_000][rng.gen_range(0..3_usize)]; rng.gen_range(1..3)];
                        let first = numbers[group].len() as u64 + 1;
                        numbers[group].extend(sizes.iter().map(|_| number));
                        write(group as u64, first, &sizes)
                    }));
                    queue.push(handle, number, writes);
                } else if queue.is_empty() {
                    break;
                }
                let round = queue.take();
                queue.measured(round.bytes, SYNC * (1 + round.bytes as u32 / 100));
                for write in round.writes {
                    let taken = &mut taken[write.group.0 as usize];
                    assert_eq!(write.entries[0].index, *taken as u64 + 1, "seed {seed}");
                    *taken += write.entries.len();
                }
                for (group, through) in round.reports.into_iter().flat_map(|(handle, report)| match report {
                    JournalReport::Synced { through } => {
                        vec![(handle, through), (handle + 2, through), (handle + 4, through)]
                    }
                    JournalReport::SyncedAhead { groups } => {
                        groups.iter().map(|(id, at)| (id.0 as usize, *at)).collect()
                    }
                    other => panic!("{other:?}"),
                }) {
                    reported[group] = reported[group].max(numbers[group].partition_point(|it| *it <= through));
                }
                for (group, numbers) in numbers.iter().enumerate() {
                    let incomplete = numbers.get(taken[group]).unwrap_or(&u64::MAX);
                    assert_eq!(reported[group], numbers.partition_point(|it| it < incomplete), "seed {seed}");
                }
            }
            assert!(numbers.iter().map(Vec::len).eq(reported), "seed {seed}");
        }
    }
}

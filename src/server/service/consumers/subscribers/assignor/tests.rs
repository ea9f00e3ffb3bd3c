//! Properties of the assignors, on random groups.

use super::*;
use rand::{rngs::StdRng, Rng, SeedableRng};

/// Members subscribe to each topic with this probability. Some own partitions that they don't want or that don't exist.
fn any_group(seed: u64, subscribes: f64) -> Vec<Candidate> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut members = vec![Candidate::default(); rng.gen_range(1..7)];
    for topic in (0..4).map(|id| TopicId([id; 16])) {
        let (count, owners) = (rng.gen_range(1..10), rng.gen_range(1..9_usize));
        for member in members.iter_mut().filter(|_| rng.gen_bool(subscribes)) {
            member.topics.insert(topic, count);
        }
        for number in 0..=count {
            if let Some(member) = members.get_mut(rng.gen_range(0..owners)) {
                member.owned.push((topic, number));
            }
        }
    }
    members
}

fn wanted(member: &Candidate) -> BTreeSet<TopicPartition> {
    member.topics.iter().flat_map(|(topic, count)| (0..*count).map(move |number| (*topic, number))).collect()
}

fn kept(members: &[Candidate]) -> usize {
    let pairs = members.iter().zip(uniform(members));
    pairs.map(|(member, target)| target.iter().filter(|it| member.owned.contains(it)).count()).sum()
}

#[test]
fn each_partition_goes_to_exactly_one_of_its_subscribers() {
    assert!(uniform(&[]).is_empty() && range(&[]).is_empty());
    for seed in 0..200 {
        let members = any_group(seed, 0.6);
        for targets in [uniform(&members), range(&members)] {
            let mut left = BTreeSet::from_iter(members.iter().flat_map(wanted));
            for (member, target) in members.iter().zip(targets) {
                assert!(target.iter().all(|it| member.topics.contains_key(&it.0) && left.remove(it)), "seed {seed}");
            }
            assert!(left.is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn uniform_is_balanced_and_keeps_its_own_result_in_any_order() {
    for seed in 0..500 {
        let mut members = any_group(seed, 0.5);
        uniform(&members).into_iter().zip(&mut members).for_each(|(target, member)| member.owned = target);
        for owner in &members {
            for other in members.iter().filter(|other| other.owned.len() + 1 < owner.owned.len()) {
                assert!(owner.owned.iter().all(|it| !other.topics.contains_key(&it.0)), "seed {seed}");
            }
        }
        members.reverse();
        assert_eq!(kept(&members), members.iter().map(|it| it.owned.len()).sum::<usize>(), "seed {seed}");
    }
}

#[test]
fn uniform_moves_as_few_partitions_as_possible_if_all_want_the_same() {
    for seed in 0..200 {
        let members = any_group(seed, 1.0);
        let all = wanted(&members[0]);
        let (share, extra) = (all.len() / members.len(), all.len() % members.len());
        let loads = members.iter().map(|member| member.owned.iter().filter(|it| all.contains(*it)).count());
        let extras = loads.clone().filter(|load| *load > share).count().min(extra);
        assert_eq!(kept(&members), loads.map(|load| load.min(share)).sum::<usize>() + extras, "seed {seed}");
    }
}

#[test]
fn range_divides_equal_topics_alike_and_gives_earlier_members_the_remainder() {
    let [t, u] = [1, 2].map(|id| TopicId([id; 16]));
    let members = vec![Candidate { topics: [(t, 4), (u, 4)].into(), owned: Vec::new() }; 3];
    assert_eq!(range(&members), [vec![(t, 0), (t, 1), (u, 0), (u, 1)], vec![(t, 2), (u, 2)], vec![(t, 3), (u, 3)]]);
}

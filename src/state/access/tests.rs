//! Judgement against a model that looks at every name, and what changes may and may not do.

use super::*;
use crate::codec::Reader;
use balsa_access::AccessChange::*;
use balsa_access::{AccessChange, Names};
use balsa_common::level::Level;
use balsa_common::limits::{ACCESS_BYTES_MAX, RIGHT_NAME_BYTES_MAX, USER_NAME_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

/// Through the bytes of a command, as replicas do.
pub(super) fn change(access: &mut Access, changes: &[AccessChange]) -> Result<(), (AccessFault, usize)> {
    change_at(LEVEL_OF_ORDER, access, changes)
}

fn change_at(level: Level, access: &mut Access, changes: &[AccessChange]) -> Result<(), (AccessFault, usize)> {
    let revision = access.revision.next();
    let command = AccessCommand { secret: [revision.0 as u8; 32], changes: changes.to_vec() }.change().command;
    let next = access.after(AccessCommand::decode(&command).unwrap(), revision, level);
    if let Some(next) = next.map_err(|rejection| AccessFault::from_rejection(rejection).unwrap())? {
        *access = next;
    }
    Ok(())
}

pub(super) fn snapshot(access: &Access) -> Bytes {
    let mut bytes = BytesMut::new();
    access.encode(&mut bytes);
    bytes.freeze()
}

pub(super) fn assign(user: &str, role: &str) -> AccessChange {
    Assign { user: user.into(), role: role.into() }
}

pub(super) fn topic(operation: Operation, name: &str) -> Permission {
    Permission { kind: Kind::Topic, names: Names::one(name), operation }
}

pub(super) fn right(subject: &str, permission: Permission, denies: bool) -> Right {
    Right { subject: subject.parse().unwrap(), permission, denies }
}

/// All words of up to so many of these letters.
fn words(letters: &[u8], longest: usize) -> Vec<Vec<u8>> {
    let shorter = if longest == 1 { Vec::new() } else { words(letters, longest - 1) };
    let stems = shorter.into_iter().chain([Vec::new()]);
    stems.flat_map(|stem| letters.iter().map(move |letter| [&stem[..], &[*letter]].concat())).collect()
}

#[test]
fn a_range_is_permitted_exactly_if_each_key_in_it_is() {
    // Every border of a range is among the keys.
    let (borders, keys) = (words(&[1, 2, 255], 2), words(&[0, 1, 2, 3, 255], 3));
    let has = |(start, end): &(Vec<u8>, Vec<u8>), key: &Vec<u8>| match end[..] {
        [] => key == start,
        [0] => key >= start,
        _ => key >= start && key < end,
    };
    let mut verdicts = [0, 0];
    for seed in 0..300 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let range = |rng: &mut StdRng| {
            let mut two: Vec<Vec<u8>> = borders.choose_multiple(rng, 2).cloned().collect();
            two.sort();
            let behind = Names::Prefix(two[0].clone().into()).to_range().1.to_vec();
            (two[0].clone(), [vec![], vec![0], behind, two[1].clone()].choose(rng).unwrap().clone())
        };
        let reading =
            |(start, end): &(Vec<u8>, Vec<u8>)| Permission::keys(Operation::Read, Names::from_range(start, end));
        let (mut access, mut rows) = (Access::default(), Vec::new());
        change(&mut access, &[AddUser("u".into()), AddRole("r".into()), AddRole("u".into()), assign("u", "r")])
            .unwrap();
        for _ in 0..8 {
            let (subject, range, denies) = (rng.gen_range(0..5), range(rng), rng.gen_bool(0.2));
            let name = ["User:u", "Role:r", "User:*", "User:r", "Role:u"][subject];
            change(&mut access, &[Grant(right(name, reading(&range), denies))]).unwrap();
            rows.extend((subject < 3).then_some((range, denies)));
        }
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(&access))).as_ref(), Ok(&access));
        for _ in 0..20 {
            let wanted = range(rng);
            let says = |key, denial| rows.iter().any(|(range, denies)| *denies == denial && has(range, key));
            let expected = keys.iter().filter(|key| has(&wanted, key)).all(|key| says(key, false) && !says(key, true));
            assert_eq!(access.permits(&"u".into(), &reading(&wanted)), expected, "seed {seed}: {wanted:?} by {rows:?}");
            verdicts[usize::from(expected)] += 1;
        }
    }
    assert!(verdicts.iter().all(|count| *count > 1_000), "{verdicts:?}");
}

#[test]
fn ranges_from_the_first_key_on_cover_all_keys_together() {
    let parts = [Names::from_range(&[0], b"m"), Names::from_range(b"m", &[0])];
    assert!(Names::ALL.is_covered_by(parts.iter()) && !Names::ALL.is_covered_by(parts[1..].iter()));
}

#[test]
fn reading_includes_describing_and_a_denial_beats_all_but_the_administrator() {
    let (mut access, ann) = (Access::default(), Arc::from("ann"));
    change(&mut access, &[AddUser("ann".into()), Grant(right("User:ann", topic(Operation::Read, "a"), false))])
        .unwrap();
    let may = |access: &Access| {
        [Operation::Read, Operation::Describe, Operation::Write].map(|wanted| access.permits(&ann, &topic(wanted, "a")))
    };
    assert_eq!(may(&access), [true, true, false]);
    assert!(!access.permits(&ann, &Permission { kind: Kind::Group, ..topic(Operation::Read, "a") }));
    change(&mut access, &[Grant(right("User:*", topic(Operation::Read, "a"), true))]).unwrap();
    assert_eq!(may(&access), [false, true, false]);
    change(&mut access, &[Grant(right("User:*", topic(Operation::All, "a"), true))]).unwrap();
    assert_eq!(may(&access), [false; 3]);
    change(&mut access, &[assign("ann", ROOT)]).unwrap();
    assert_eq!(may(&access), [true; 3]);
}

#[test]
fn a_user_or_role_that_is_made_again_inherits_nothing() {
    let mut access = Access::default();
    let made = [AddUser("ann".into()), AddRole("r".into())];
    change(&mut access, &made).unwrap();
    let [own, roles] = ["User:ann", "Role:r"].map(|subject| Grant(right(subject, topic(Operation::Read, "a"), false)));
    change(&mut access, &[own, roles, AddUser("bob".into()), assign("bob", "r")]).unwrap();
    change(&mut access, &[RemoveUser("ann".into()), RemoveRole("r".into())]).unwrap();
    change(&mut access, &made).unwrap();
    assert_eq!((access.rights().count(), access.users["bob"].roles.len()), (0, 0));
    assert_eq!((access.users["ann"].password_revision, access.secret), (Revision(4), [1; 32]));
}

#[test]
fn the_last_administrator_stays_while_rights_are_on() {
    let mut access = Access::default();
    assert_eq!(change(&mut access, &[SwitchRest(true)]), Err((AccessFault::NoAdministrator, 0)));
    change(&mut access, &[AddUser("ann".into()), AddRole(ROOT.into()), assign("ann", ROOT), SwitchKeys(true)]).unwrap();
    for last in [RemoveUser("ann".into()), RemoveRole(ROOT.into()), Unassign { user: "ann".into(), role: ROOT.into() }]
    {
        assert_eq!(change(&mut access, &[last]), Err((AccessFault::NoAdministrator, 0)));
    }
    change(&mut access, &[RemoveUser("ann".into()), AddUser("bob".into()), assign("bob", ROOT)]).unwrap();
}

#[test]
fn a_refused_command_names_its_change_and_the_state_is_bounded() {
    let mut access = Access::default();
    assert_eq!(change(&mut access, &[AddUser("ann".into()), assign("ann", "r")]), Err((AccessFault::NoSuchRole, 1)));
    let long = |number| Grant(right("User:a", topic(Operation::Read, &format!("{number:01000}")), false));
    assert_eq!(change(&mut access, &(0..2_000).map(long).collect::<Vec<_>>()), Err((AccessFault::Full, 1_999)));
    change(&mut access, &[SwitchKeys(false)]).unwrap();
    assert!(snapshot(&access).is_empty(), "programs of the level before can read the catalog");
}

#[test]
fn a_snapshot_has_these_bytes_and_none_that_is_cut_short_is_read() {
    let mut access = Access::default();
    change(&mut access, &[AddUser("a".into()), Grant(right("User:a", topic(Operation::Read, "t"), true))]).unwrap();
    let golden: [&[u8]; 6] = [
        &[100],
        &[1; 32],
        b"\x04\0\0\0\x03\0\0\0\x0a\x01a",
        b"\x15\0\0\0\x42\x13\x0a\x06User:a\x12\x07\x08\x02\x10\x03\x1a\x01t\x18\x01",
        b"\x02\0\0\0\x50\0\x02\0\0\0\x58\0",
        b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0",
    ];
    let bytes = snapshot(&access);
    assert_eq!(bytes, golden.concat());
    assert!((1..bytes.len()).all(|len| Access::decode(&mut Reader::new(&bytes.slice(..len))).is_err()));
}

#[test]
fn a_password_that_is_set_or_removed_ends_what_the_old_one_proved() {
    let mut access = Access::default();
    let of_password = |access: &Access| (access.users["ann"].password_revision.0, access.users["ann"].verifiers.len());
    change(&mut access, &[AddUser("ann".into())]).unwrap();
    change(&mut access, &AccessChange::set_password("ann", b"secret", [1; 16])).unwrap();
    change(&mut access, &[assign("ann", ROOT)]).unwrap();
    assert_eq!(of_password(&access), (2, 2));
    assert_eq!(Access::decode(&mut Reader::new(&snapshot(&access))).as_ref(), Ok(&access));
    change(&mut access, &[RemoveVerifier("ann".into(), Mechanism::Sha256)]).unwrap();
    assert_eq!(of_password(&access), (4, 1));
}

fn set(mechanism: Mechanism, salt: &str) -> AccessChange {
    SetVerifier("ann".into(), Verifier::from_salted_password(mechanism, b"", salt.as_bytes(), 4_096))
}

#[test]
fn from_level_4_on_the_verifier_that_was_set_last_checks_clear_passwords() {
    use Mechanism::{Sha256, Sha512};
    let remove = |mechanism| RemoveVerifier("ann".into(), mechanism);
    for (level, changes, newest, kind) in [
        (4, vec![set(Sha256, "a"), set(Sha512, "b")], Sha512, 108),
        (3, vec![set(Sha256, "a"), set(Sha512, "b")], Sha256, 100),
        (4, vec![set(Sha256, "a"), set(Sha512, "a")], Sha256, 100),
        (4, vec![set(Sha512, "a"), set(Sha256, "b")], Sha256, 100),
        (4, vec![set(Sha512, "a")], Sha512, 100),
        (4, vec![set(Sha256, "a"), set(Sha512, "b"), set(Sha256, "c")], Sha256, 100),
        (4, vec![set(Sha256, "a"), set(Sha512, "b"), remove(Sha512)], Sha256, 100),
    ] {
        let mut access = Access::default();
        change(&mut access, &[AddUser("ann".into()), AddUser("bob".into())]).unwrap();
        change_at(Level(level), &mut access, &changes).unwrap();
        assert_eq!(access.users["ann"].newest_verifier().unwrap().mechanism, newest, "{level}: {changes:?}");
        assert_eq!(snapshot(&access)[0], kind, "{level}: {changes:?}");
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(&access))).as_ref(), Ok(&access));
    }
}

#[test]
fn the_order_of_verifiers_is_one_byte_for_each_user_and_has_no_other_form() {
    let [before, ordered] = [LEVEL_OF_ACCESS, LEVEL_OF_ORDER].map(|level| {
        let (mut access, users) = (Access::default(), [AddUser("ann".into()), AddUser("bob".into())]);
        let changes = [users, [set(Mechanism::Sha256, "a"), set(Mechanism::Sha512, "b")]].concat();
        change_at(level, &mut access, &changes).unwrap();
        snapshot(&access)
    });
    let with = |order: [u8; 2]| Bytes::from([&[108], &before[1..], &order].concat());
    assert_eq!(ordered, with([1, 0]));
    for order in [[0, 0], [1, 1], [2, 0]] {
        assert!(Access::decode(&mut Reader::new(&with(order))).is_err(), "{order:?}");
    }
}

#[test]
fn a_right_is_revoked_alone_and_what_names_nothing_is_refused() {
    let mut access = Access::default();
    let [a, b] = ["a", "b"].map(|name| right("Role:r", topic(Operation::Read, name), false));
    assert_eq!(change(&mut access, &[Grant(a.clone())]), Err((AccessFault::NoSuchRole, 0)));
    assert_eq!(change(&mut access, &[Revoke(a.clone())]), Err((AccessFault::NoSuchRole, 0)));
    change(&mut access, &[AddRole("r".into()), Grant(a.clone()), Grant(b.clone()), Revoke(a.clone())]).unwrap();
    assert!(access.rights().eq([&b]));
    assert_eq!(change(&mut access, &[Revoke(a)]), Err((AccessFault::NoSuchRight, 0)));
    change(&mut access, &[Revoke(b)]).unwrap();
    assert_eq!(Access::decode(&mut Reader::new(&snapshot(&access))).as_ref(), Ok(&access));
}

#[test]
fn a_user_may_do_something_only_if_a_right_of_that_kind_is_not_denied() {
    let (mut access, ann) = (Access::default(), Arc::from("ann"));
    let reading = |name, denies| Grant(right("User:ann", topic(Operation::Read, name), denies));
    let may = |access: &Access| {
        let wishes = [(Operation::Read, Kind::Topic), (Operation::Write, Kind::Topic), (Operation::Read, Kind::Group)];
        wishes.map(|(operation, kind)| access.permits_some(&ann, &[], operation, kind))
    };
    change(&mut access, &[AddUser("ann".into()), reading("a", false), reading("b", true)]).unwrap();
    assert_eq!(may(&access), [true, false, false]);
    change(&mut access, &[reading("a", true)]).unwrap();
    assert_eq!(may(&access), [false; 3]);
    change(&mut access, &[assign("ann", ROOT)]).unwrap();
    assert_eq!(may(&access), [true; 3]);
}

#[test]
fn a_user_is_shown_its_own_part_and_nothing_else() {
    let mut access = Access::default();
    let [own, other] = ["Role:r", "Role:s"].map(|subject| right(subject, topic(Operation::Read, "a"), false));
    change(&mut access, &[AddUser("ann".into()), AddUser("bob".into()), AddRole("r".into()), AddRole("s".into())])
        .unwrap();
    change(&mut access, &[assign("ann", "r"), Grant(own.clone()), Grant(other)]).unwrap();
    let shown = access.of_user(&"ann".into(), &[]);
    assert!(shown.users().keys().eq([&Arc::from("ann")]) && shown.roles().iter().eq([&Arc::from("r")]));
    assert!(shown.rights().eq([&own]) && shown.secret == [0; 32]);
}

#[test]
fn each_switch_covers_its_own_kinds_comes_back_alone_and_is_shown_to_users() {
    for (switch, is_on) in
        [(SwitchKeys(true), [true, false, false, false]), (SwitchRest(true), [false, true, true, true])]
    {
        let mut access = Access::default();
        assert_eq!(access.secret(), None);
        change(&mut access, &[AddUser("ann".into()), assign("ann", ROOT), switch]).unwrap();
        for access in
            [Access::decode(&mut Reader::new(&snapshot(&access))).unwrap(), access.of_user(&"bob".into(), &[])]
        {
            assert_eq!([Kind::Keys, Kind::Topic, Kind::Group, Kind::Cluster].map(|kind| access.is_on_for(kind)), is_on);
            assert_eq!((access.is_on(), access.revision()), (true, Revision(1)));
        }
    }
}

#[test]
fn each_change_that_does_not_fit_is_refused_with_its_own_fault() {
    use AccessFault::*;
    let mut access = Access::default();
    change(&mut access, &[AddUser("ann".into()), AddRole("r".into())]).unwrap();
    let [password, _] = AccessChange::set_password("bob", b"secret", [1; 16]);
    for (refused, fault) in [
        (AddUser("ann".into()), UserExists),
        (RemoveUser("bob".into()), NoSuchUser),
        (password, NoSuchUser),
        (assign("bob", "s"), NoSuchUser),
        (Unassign { user: "bob".into(), role: "r".into() }, NoSuchUser),
        (AddRole("r".into()), RoleExists),
        (RemoveRole("s".into()), NoSuchRole),
        (Unassign { user: "ann".into(), role: "r".into() }, NotAssigned),
        (Revoke(right("User:ann", topic(Operation::Read, "a"), false)), NoSuchRight),
        (RemoveVerifier("ann".into(), Mechanism::Sha512), NoSuchVerifier),
    ] {
        assert_eq!(change(&mut access, &[AddRole("t".into()), refused, AddRole("u".into())]), Err((fault, 1)));
    }
}

#[test]
fn rights_that_fill_their_room_to_the_last_byte_come_back_with_the_longest_names() {
    let (mut access, name) = (Access::default(), "n".repeat(USER_NAME_BYTES_MAX));
    let verifier = Verifier::from_salted_password(Mechanism::Sha512, b"salted", &[1; 128], 16_384);
    let (user, role) = (AddUser(name.as_str().into()), AddRole(name.as_str().into()));
    change(&mut access, &[user, role, assign(&name, &name), SetVerifier(name.as_str().into(), verifier)]).unwrap();
    let grant = |number: usize, bytes: usize| {
        Grant(right(&format!("Role:{name}"), topic(Operation::Read, &format!("{number:0bytes$}")), false))
    };
    let mut add =
        |changes: &[AccessChange]| change(&mut access, changes).map(|()| ACCESS_BYTES_MAX - snapshot(&access).len());
    let before = add(&[]).unwrap();
    let longest = before - add(&[grant(0, RIGHT_NAME_BYTES_MAX)]).unwrap();
    let left =
        add(&Vec::from_iter((1..before / longest - 1).map(|number| grant(number, RIGHT_NAME_BYTES_MAX)))).unwrap();
    // Two shorter ones share what is left.
    let names = left - 2 * (longest - RIGHT_NAME_BYTES_MAX);
    let last = |more| [grant(0, names / 2), grant(1, names - names / 2 + more)];
    assert_eq!([add(&last(1)), add(&last(0))], [Err((AccessFault::Full, 1)), Ok(0)]);
    assert!(Access::decode(&mut Reader::new(&snapshot(&access))) == Ok(access));
}

#[test]
fn a_permission_on_transactional_ids_needs_level_4_in_commands_and_snapshots() {
    for (kind, level, first_byte) in
        [(Kind::Group, 3, KIND), (Kind::TransactionalId, 4, KIND_WITH_ORDER), (Kind::Subject, 4, KIND_WITH_ORDER)]
    {
        let granted = right("User:ann", Permission { kind, ..topic(Operation::Write, "a") }, false);
        for one in [Grant(granted.clone()), Revoke(granted.clone())] {
            let command = AccessCommand { secret: [0; 32], changes: vec![AddUser("ann".into()), one] };
            assert_eq!(AccessCommand::level(&command.change().command), Level(level));
        }
        let mut access = Access::default();
        change(&mut access, &[AddUser("ann".into()), Grant(granted)]).unwrap();
        assert_eq!(snapshot(&access)[0], first_byte);
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(&access))).as_ref(), Ok(&access));
    }
}

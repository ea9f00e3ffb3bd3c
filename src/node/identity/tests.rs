//! What a directory remembers of its lives, its level and its place. `tests/in_process/bootstrap.rs` has its first start.

use super::*;
use crate::stub::stored::genesis;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival};

const JOINED: Joined = Joined { revision: Revision(712), replica: ReplicaId(5) };

fn life(number: u8) -> Incarnation {
    Incarnation([number; 16])
}

async fn open(disk: &SimDisk, node: u32) -> Result<DataDir, IdentityError> {
    DataDir::open(Arc::new(disk.clone()), Path::new("/data"), NodeId(node), life(1), Level::NEWEST).await
}

/// The directory after a loss of power.
async fn reopened(disk: &SimDisk) -> DataDir {
    open(&disk.fork().crash_with(&mut |_| Survival::Lost), 0).await.unwrap()
}

async fn create_journal(disk: &SimDisk, dir: &mut DataDir) {
    disk.create_dir_all(&dir.journal_path()).await.unwrap();
    dir.record_journal_created().await.unwrap();
}

/// Node 1, which has a journal.
async fn founder(disk: &SimDisk) -> DataDir {
    let mut dir = open(disk, 1).await.unwrap();
    dir.record_genesis(genesis(1), Level::NEWEST).await.unwrap();
    create_journal(disk, &mut dir).await;
    dir
}

#[test]
fn an_identity_has_its_golden_text() {
    let identity = NodeIdentity {
        level: Level(3),
        life: 2,
        former: Some(life(3)),
        next: Some(life(4)),
        joined: Some(JOINED),
        others: vec!["a:1".into(), "b:1".into()],
        is_tls_only: true,
        genesis: Some(Genesis { cluster_id: ClusterId([7; 16]), ..genesis(1) }),
        journal_created: true,
        ..NodeIdentity::fresh(NodeId(2), life(2))
    };
    let [one, two, three, four, seven] = ["01", "02", "03", "04", "07"].map(|byte| byte.repeat(16));
    let golden = format!(
        "balsa identity 3\nnode 2\nincarnation {two}\nlife 2\nformer {three}\nnext {four}\njoined 712 5\nother a:1\n\
         other b:1\ntls only\ncluster {seven}\nfounder 1 {one} host1:1 host1:2\njournal created\ncrc32c "
    );
    assert!(identity.encode().starts_with(golden.as_bytes()), "{:?}", identity.encode());
    let read_back = |identity: &NodeIdentity| NodeIdentity::decode(&identity.encode(), Level(3)).ok().unwrap();
    assert_eq!(read_back(&identity), identity);
}

#[tokio::test]
async fn the_level_only_rises_and_a_directory_may_rejoin_if_others_can_decide_without_it() {
    let (disk, others) = (SimDisk::new(), || vec!["a:1".to_owned()]);
    let mut dir = founder(&disk).await;
    for (level, others, expected) in
        [(7, others(), (7, 1, true)), (6, others(), (7, 1, true)), (7, Vec::new(), (7, 0, false))]
    {
        dir.keep_up(Level(level), others).await.unwrap();
        dir.raise_level(Level(level)).await.unwrap();
        let kept = reopened(&disk).await;
        assert_eq!((kept.level().0, kept.others().len(), kept.can_rejoin()), expected);
    }
}

#[tokio::test]
async fn a_missing_journal_is_waited_for_only_where_others_can_decide_without_this_node() {
    let disk = SimDisk::new();
    let mut dir = founder(&disk).await;
    let journal = dir.journal_path();
    disk.create_dir_all(&journal.join("lost+found")).await.unwrap();
    assert!(dir.journal_is_away().await);
    disk::replace_file(&disk, &journal.join("file"), "".into()).await.unwrap();
    assert!(!dir.journal_is_away().await);
    disk.remove_dir_all(&journal).await.unwrap();
    dir.raise_level(Level(3)).await.unwrap();
    assert!(matches!(open(&disk.fork(), 1).await, Err(IdentityError::JournalMissing { .. })));
    dir.keep_up(Level(3), vec!["a:1".into()]).await.unwrap();
    assert!(open(&disk.fork(), 1).await.unwrap().journal_is_away().await);
}

#[tokio::test]
async fn each_life_has_a_journal_of_its_own_and_the_one_before_stays_as_evidence() {
    let disk = SimDisk::new();
    let mut dir = founder(&disk).await;
    let mut journals = vec![dir.journal_path()];
    for number in [2, 3] {
        dir.record_next(life(number)).await.unwrap();
        assert_eq!(reopened(&disk).await.next(), Some(life(number)));
        dir.start_new_incarnation(life(number)).await.unwrap();
        let anew = reopened(&disk).await;
        assert_eq!((anew.incarnation(), anew.former(), anew.next()), (life(number), Some(life(number - 1)), None));
        assert_eq!(
            (anew.joined(), anew.journal_created(), anew.claims(), anew.may_have_copies()),
            (None, false, false, false)
        );

        dir.record_joined(NodeId(1), JOINED, vec!["a:1".into()], genesis(1)).await.unwrap();
        create_journal(&disk, &mut dir).await;
        journals.push(dir.journal_path());
        let placed = reopened(&disk).await;
        assert_eq!((placed.former(), placed.joined(), placed.others()), (None, Some(JOINED), &["a:1".to_owned()][..]));
        let names = disk.list(Path::new("/data")).await.unwrap();
        let there = journals.iter().filter(|journal| names.contains(journal));
        assert!(there.eq(&journals[journals.len() - 2..]), "{names:?}");
    }
}

#[tokio::test]
async fn a_directory_that_may_have_been_copied_claims_its_place_under_an_incarnation_of_its_own() {
    let disk = SimDisk::new();
    assert!(!open(&disk, 0).await.unwrap().may_have_copies());
    let mut dir = open(&disk, 4).await.unwrap();
    assert_eq!((dir.may_have_copies(), dir.claims()), (true, false));
    dir.claim(NodeId(4), life(2)).await.unwrap();
    let claiming = reopened(&disk).await;
    assert_eq!((claiming.node(), claiming.incarnation(), claiming.former()), (NodeId(4), life(2), Some(life(1))));
    assert_eq!((claiming.may_have_copies(), claiming.claims()), (false, true));
    dir.record_joined(NodeId(4), JOINED, Vec::new(), genesis(1)).await.unwrap();
    let placed = reopened(&disk).await;
    assert_eq!((placed.may_have_copies(), placed.claims(), placed.genesis()), (false, false, Some(&genesis(1))));
}

#[tokio::test]
async fn a_fresh_file_system_and_a_first_start_that_broke_off_count_as_empty() {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data/lost+found")).await.unwrap();
    disk::replace_file(&disk, Path::new("/data/IDENTITY.new"), "half".into()).await.unwrap();
    assert_eq!(open(&disk, 1).await.unwrap().incarnation(), life(1));
}

#[tokio::test]
async fn a_missing_journal_names_the_directorys_node_also_where_the_configuration_names_none() {
    let disk = SimDisk::new();
    let mut dir = open(&disk, 0).await.unwrap();
    dir.record_joined(NodeId(4), JOINED, Vec::new(), genesis(1)).await.unwrap();
    assert_eq!(owner_of(&disk, dir.path(), Level::NEWEST).await.unwrap(), NodeId(4), "it has had no journal yet");
    dir.record_journal_created().await.unwrap();
    let refusal = open(&disk.fork(), 0).await.map(drop).unwrap_err().to_string();
    assert!(refusal.contains("`balsa node replace 4`"), "{refusal}");
}

#[tokio::test]
async fn an_identity_that_is_too_large_is_damaged_and_one_that_can_not_be_read_is_not() {
    let disk = SimDisk::new();
    drop(founder(&disk).await);
    let effect = FaultEffect::Fail(io::ErrorKind::PermissionDenied);
    disk.inject(Fault { kind: OperationKind::Read, path_contains: "IDENTITY".into(), skip: 0, effect });
    assert!(matches!(open(&disk, 1).await, Err(IdentityError::Disk { action: "read", .. })));
    disk::replace_file(&disk, Path::new("/data/IDENTITY"), vec![b'x'; 1 << 20].into()).await.unwrap();
    assert!(matches!(open(&disk, 1).await, Err(IdentityError::Damaged { what: "it is too large", .. })));
}

#[tokio::test]
async fn the_identity_of_the_largest_cluster_with_the_longest_addresses_is_read_back() {
    let (disk, address) = (SimDisk::new(), || "h".repeat(300));
    let founder = || InitialMember { incarnation: life(1), client_address: address(), peer_address: address() };
    let genesis = Genesis::new((1..=64).map(|node| (NodeId(node), founder())).collect());
    let mut dir = open(&disk, 1).await.unwrap();
    dir.record_genesis(genesis.clone(), Level::NEWEST).await.unwrap();
    dir.keep_up(Level::NEWEST, vec![address(); 64]).await.unwrap();
    let kept = reopened(&disk).await;
    assert_eq!((kept.genesis(), kept.others().len()), (Some(&genesis), 64));
}

/// Founders that run different versions must come to the same one.
#[test]
fn a_cluster_id_is_the_hash_of_numbers_incarnations_and_addresses_with_their_lengths() {
    let founder = |node: u8| {
        let [client, peer] = [1, 2].map(|port| format!("\x07\0\0\0host{node}:{port}").into_bytes());
        [vec![node, 0, 0, 0], vec![node; 16], client, peer].concat()
    };
    let hash = blake3::derive_key("balsa 2026 cluster id from founders", &[founder(1), founder(2)].concat());
    assert_eq!(genesis(2).cluster_id.0, hash[..16]);
}

#[tokio::test]
async fn a_refusal_names_the_directory_and_what_is_wrong_with_it() {
    let (disk, other) = (SimDisk::new(), SimDisk::new());
    let refusal = async |disk: &SimDisk, node| open(disk, node).await.map(drop).unwrap_err().to_string();
    let mut dir = founder(&disk).await;
    assert!(refusal(&disk, 1).await.starts_with("/data is in use by another process;"));
    let operations = disk.operations();
    dir.record_genesis(genesis(1), Level::NEWEST).await.unwrap();
    dir.raise_level(Level::FIRST).await.unwrap();
    let [found, wanted] = [1, 2].map(|nodes| genesis(nodes).cluster_id);
    let another = dir.record_genesis(genesis(2), Level::NEWEST).await.unwrap_err().to_string();
    assert!(another.starts_with(&format!("/data belongs to cluster {found}, not to cluster {wanted};")));
    assert_eq!(disk.operations(), operations, "nothing is written");
    drop(dir);
    assert!(refusal(&disk, 2).await.starts_with("/data is the directory of node 1, and this is node 2;"));

    for name in ["a", "b", "c", "d", "e"] {
        other.create_dir_all(&Path::new("/data").join(name)).await.unwrap();
    }
    let strangers = refusal(&other, 1).await;
    assert!(strangers.starts_with("/data contains a, b, c and 2 more but no IDENTITY file;"), "{strangers}");
    assert_eq!(other.files(), [Path::new("/data/LOCK")]);
}

#[tokio::test]
async fn what_the_disk_refuses_is_named_with_its_step() {
    for (kind, path, expected) in [
        (OperationKind::Create, "/data", "/data cannot be created"),
        (OperationKind::Read, "LOCK", "/data cannot be locked"),
        (OperationKind::Write, "IDENTITY", "/data/IDENTITY cannot be written"),
    ] {
        let (disk, effect) = (SimDisk::new(), FaultEffect::Fail(io::ErrorKind::PermissionDenied));
        disk.inject(Fault { kind, path_contains: path.into(), skip: 0, effect });
        assert_eq!(open(&disk, 1).await.map(drop).unwrap_err().to_string(), expected);
    }
}

#[tokio::test]
async fn a_journal_of_an_earlier_life_that_can_not_be_removed_is_named_and_the_new_life_has_begun() {
    let (disk, effect) = (SimDisk::new(), FaultEffect::Fail(io::ErrorKind::PermissionDenied));
    let mut dir = founder(&disk).await;
    dir.start_new_incarnation(life(2)).await.unwrap();
    disk.inject(Fault { kind: OperationKind::Remove, path_contains: "journal".into(), skip: 0, effect });
    assert_eq!(dir.start_new_incarnation(life(3)).await.unwrap_err().to_string(), "/data/journal cannot be removed");
    assert_eq!(reopened(&disk).await.incarnation(), life(3));
}

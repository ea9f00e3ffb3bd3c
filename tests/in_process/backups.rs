//! What a backup makes of the folder that it finds: of earlier lists, of a run that broke off, and of another writer.

use crate::faults::{append_large, serving_alone, TOPIC};
use balsa::backup::{backups_in, check, take, List, ListedLog};
use balsa::client::Client;
use balsa::ids::Offset;
use balsa::node::log_copy::{Copier, CopySizes, RecoveryError};
use balsa::storage::disk::sim::{SimDisk, Survival};
use balsa::storage::disk::Disk;
use std::future::{poll_fn, Future};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

const FOLDER: &str = "/backups";

/// A record that is large gets a file of its own.
fn copier(disk: &SimDisk) -> Copier {
    Copier::new(Arc::new(disk.clone()), CopySizes { newest_bytes_max: 50_000, ..CopySizes::default() })
}

/// The list, what it says of the topic, and how many large records were copied. The backup outlives a loss of power.
async fn back_up(client: &Client, disk: &SimDisk) -> (List, ListedLog, u64) {
    let writer = copier(disk);
    let (backup, list) = take(client, &writer, Path::new(FOLDER)).await.expect("it is taken");
    let checked = check(&copier(&disk.fork().crash_with(&mut |_| Survival::Lost)), Path::new(FOLDER)).await;
    let newest = checked.expect("the folder is there").pop().expect("a backup");
    assert_eq!((newest.backup, newest.damage), (backup, vec![]));
    let log = list.logs.iter().find(|log| log.name == format!("{TOPIC}/0")).expect("it is named").clone();
    (list, log, writer.bytes() / 100_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_builds_on_the_files_that_are_there_and_is_always_the_newest() {
    let ((node, client), disk) = (serving_alone().await, SimDisk::new());
    let append = || append_large(client.clone(), 1, Arc::default());
    let (_, empty, _) = back_up(&client, &disk).await;
    assert_eq!((empty.since_ms, empty.ends.offset), (None, 0));
    append().await;
    let (_, first, _) = back_up(&client, &disk).await;
    append().await;
    let (list, second, _) = back_up(&client, &disk).await;
    assert_eq!((second.since_ms, second.begins.offset, second.ends.offset), (Some(first.ends.time_ms), 0, 2));
    assert!(second.files[0] == first.files[0] && second.bytes / 100_000 == 2, "{second:?}");

    let (again, same, copied) = back_up(&client, &disk).await;
    assert!(again.time_ms > list.time_ms);
    assert_eq!((same, copied), (second.clone(), 0));

    let backups = || async { backups_in(&disk, Path::new(FOLDER)).await.expect("the folder is there") };
    assert!(disk.flip(&backups().await.last().expect("a backup").path, 30, 1));
    let (_, same, copied) = back_up(&client, &disk).await;
    assert_eq!((same, copied), (second.clone(), 0), "without the last list the files tell");

    // A run that broke off has left no list, and has lost the log's first file.
    backups().await.iter().for_each(|backup| assert!(disk.lose_file(&backup.path)));
    let begins_log = format!("/{}/{:012}-", second.group, second.files[0].0);
    for file in disk.files().iter().filter(|file| file.to_string_lossy().contains(&begins_log)) {
        assert!(disk.lose_file(file));
    }
    let (_, whole, copied) = back_up(&client, &disk).await;
    assert_eq!((whole.begins, whole.ends, copied), (second.begins, second.ends, 2));

    client.trim(TOPIC, 0, Offset(1)).await.expect("it is trimmed");
    assert_eq!(back_up(&client, &disk).await.1.start, 1);
    let _writing = disk.lock(&Path::new(FOLDER).join("LOCK")).await.expect("it is free");
    let refused = take(&client, &copier(&disk), Path::new(FOLDER)).await;
    assert!(matches!(refused, Err(RecoveryError::Refused(_))), "{refused:?}");
    node.stop().await;
}

/// On one thread, so that the backup stands still while it is not polled.
#[tokio::test]
async fn a_topic_that_is_deleted_while_a_backup_is_taken_is_named_and_the_backup_is_whole() {
    let ((node, client), disk) = (serving_alone().await, SimDisk::new());
    append_large(client.clone(), 1, Arc::default()).await;
    let writer = copier(&disk);
    let mut taking = pin!(take(&client, &writer, Path::new(FOLDER)));
    let has_catalog = || disk.files().iter().any(|file| file.extension().is_some_and(|it| it == "seg"));
    poll_fn(|context| {
        assert!(taking.as_mut().poll(context).is_pending());
        if has_catalog() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    client.delete_topic(TOPIC).await.expect("it is there");
    let (_, list) = taking.await.expect("it is taken");
    assert_eq!((list.deleted, list.logs.len()), (vec![TOPIC.to_owned()], 1));
    assert_eq!(check(&writer, Path::new(FOLDER)).await.expect("the folder is there")[0].damage, [""; 0]);
    node.stop().await;
}

//! `balsa archive release`: shows or deletes the objects that no partition lists, and that no node deletes by itself.

use balsa_common::wire::internal::{change_archive_request::Change, ReleasedObjects};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted};
use balsa_terminal::Common;
use serde_json::json;

pub(super) async fn run(common: &Common, named: Option<&str>, is_dry_run: bool) -> Result<(), Failure> {
    let (client, mut out, mut found) = (super::patient_client(common)?, common.out(), Vec::new());
    let state = super::archived(&client, named).await?;
    for (topic, partition) in state.topics.iter().flat_map(|it| (0..it.partitions).map(|number| (&it.name, number))) {
        let ReleasedObjects { objects, bytes, trimmed_objects, is_forked } =
            client.release_objects(topic, partition, None).await?;
        if objects == 0 && !is_forked {
            continue;
        }
        let (untrimmed, is_kept) = (objects - trimmed_objects, is_forked && named.is_none());
        let mut text = format!("{topic}/{partition}: {}, {}", counted(objects, "unlisted object"), bytes_text(bytes));
        if untrimmed > 0 {
            text += &format!("; {untrimmed} may have records that this cluster lacks");
        }
        if is_forked {
            text += "; a cluster with another history may need them, so they stay unless you name the topic";
        }
        let line = json!({
            "topic": topic, "partition": partition, "objects": objects, "bytes": bytes, "untrimmed_objects": untrimmed,
            "other_history": is_forked,
        });
        out.print(line, &text)?;
        out.flush()?;
        found.extend((!is_kept).then_some((topic, partition, objects)));
    }
    let objects = counted(found.iter().map(|it| it.2).sum(), "object");
    if is_dry_run {
        eprintln!("would delete {objects}; nothing was changed");
        return Ok(());
    }
    client.change_archive(named.map_or(Change::Release(true), |topic| Change::ReleaseTopic(topic.to_owned()))).await?;
    for (topic, partition, objects) in found {
        client.release_objects(topic, partition, Some(objects)).await?;
    }
    eprintln!(
        "deleted {objects}; others from before the recoveries so far will be deleted once no partition lists them"
    );
    Ok(())
}

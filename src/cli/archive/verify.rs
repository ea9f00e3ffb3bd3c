//! `balsa verify --archive` and `balsa archive repair`: the leaders read every object, and this command rebuilds damaged ones.

use crate::backup_location::StoreArgs;
use balsa_archive::Bucket;
use balsa_backup::copying::copy_failed;
use balsa_backup::rebuild_object;
use balsa_client::Client;
use balsa_common::wire::internal::VerifiedObject;
use balsa_node::log_copy::Copier;
use balsa_state::partition::Row;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, clear, counted, show};
use balsa_terminal::Common;
use serde_json::json;
use std::path::Path;

struct Repairing<'a> {
    copier: Copier,
    backups: &'a Path,
    bucket: Bucket,
}

#[derive(Default)]
struct Verified {
    objects: u64,
    bytes: u64,
    repaired: u64,
    damaged: Vec<(Row, VerifiedObject)>,
}

/// Repairs what it can if it is given backups.
pub(crate) async fn run(
    common: &Common,
    topic: Option<&str>,
    backups: Option<(&StoreArgs, &Path)>,
) -> Result<(), Failure> {
    let (client, mut out, mut damaged) = (super::patient_client(common)?, common.out(), 0);
    let state = super::archived(&client, topic).await?;
    let repairing = match backups {
        Some((store, backups)) => {
            Some(Repairing { copier: store.copier(backups)?, backups, bucket: store.archive(&state.location)? })
        }
        None => None,
    };
    for (topic, partition) in state.topics.iter().flat_map(|it| (0..it.partitions).map(|number| (&it.name, number))) {
        let verified = verify(&client, topic, partition, repairing.as_ref()).await?;
        match out.is_json() {
            true => out.json(&verified.json(topic, partition))?,
            false => out.line(&verified.text(&format!("{topic}/{partition}")))?,
        }
        out.flush()?;
        damaged += verified.damaged.len() as u64;
    }
    let advice =
        if backups.is_some() { "these backups cannot repair that" } else { "see `balsa archive repair --help`" };
    match damaged {
        0 => Ok(()),
        _ => Err(Failure::corruption(format!("the archive has {}; {advice}", counted(damaged, "damaged object")))),
    }
}

async fn verify(
    client: &Client,
    topic: &str,
    partition: u32,
    repairing: Option<&Repairing<'_>>,
) -> Result<Verified, Failure> {
    let (name, mut verified, mut after, mut shown) = (format!("{topic}/{partition}"), Verified::default(), 0, None);
    loop {
        let mut object = client.verify_object(topic, partition, after).await.inspect_err(|_| clear(&mut shown))?;
        let Some(row) = Row::all_in(&object.row).and_then(|mut rows| rows.pop()) else { break };
        if let Some(Repairing { copier, backups, bucket }) = repairing.filter(|_| !object.damage.is_empty()) {
            if let Some(parts) = rebuild_object(copier, backups, &name, &row).await.map_err(copy_failed)? {
                bucket.upload(&object.key, parts).await.map_err(|error| Failure::unavailable(error.to_string()))?;
                object = client.verify_object(topic, partition, after).await?;
                verified.repaired += u64::from(object.damage.is_empty());
            }
        }
        if object.damage.is_empty() {
            verified.objects += 1;
            verified.bytes += row.to.bytes - row.from.bytes;
        } else {
            verified.damaged.push((row, object));
        }
        after = row.to.index.0;
        show(&mut shown, || format!("{name}: {} read, at offset {}", bytes_text(verified.bytes), row.to.offset));
    }
    clear(&mut shown);
    Ok(verified)
}

impl Verified {
    fn json(&self, topic: &str, partition: u32) -> serde_json::Value {
        let damaged = self.damaged.iter().map(|(row, object)| {
            json!({"key": object.key, "start": row.from.offset.0, "end": row.to.offset.0, "reason": object.damage})
        });
        json!({
            "topic": topic, "partition": partition, "objects": self.objects, "bytes": self.bytes,
            "repaired": self.repaired, "damaged": Vec::from_iter(damaged),
        })
    }

    fn text(&self, name: &str) -> String {
        let mut text = format!("{name}: {}, {}", counted(self.objects, "intact object"), bytes_text(self.bytes));
        if self.repaired > 0 {
            text += &format!("; repaired {}", self.repaired);
        }
        for (row, object) in &self.damaged {
            text +=
                &format!("\n! {name}: from offset {} and before {}: {}", row.from.offset, row.to.offset, object.damage);
        }
        text
    }
}

//! Shows how much of a topic is on the local disks and in the archive, for `archive status` and `topic describe`.

use balsa_client::{Client, ClientError};
use balsa_common::wire::internal::{archive_state::Topic, Tiers};
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, Table};
use balsa_terminal::Common;
use futures::future::join_all;
use serde_json::{json, Value};

pub(crate) struct TopicTiers {
    topic: Topic,
    partitions: Vec<Result<Tiers, ClientError>>,
}

pub(super) async fn status(common: &Common, client: &Client, topic: Option<&str>) -> Result<(), Failure> {
    let (state, mut out, mut failure) = (super::archived(client, topic).await?, common.out(), None);
    if !out.is_json() && !state.location.is_empty() {
        let delay = state.deletion_delay_ms.map(|ms| format!("; deletions wait {}", duration_text(ms)));
        out.line(&format!("archive {}{}", state.location, delay.unwrap_or_default()))?;
    }
    if state.topics.is_empty() {
        eprintln!("no topic is archived; `balsa topic alter TOPIC --local-retention 1d` opts one in");
    }
    for topic in state.topics {
        let tiers = TopicTiers::ask(client, topic).await;
        match out.is_json() {
            true => {
                out.json(&json!({"topic": tiers.topic.name, "location": state.location, "archive": tiers.json()}))?
            }
            false => out.line(&format!("\n{}", tiers.text()))?,
        }
        failure = failure.or(tiers.partitions.into_iter().find_map(Result::err));
    }
    out.flush()?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

impl TopicTiers {
    /// `None` if the topic is not archived.
    pub async fn of(client: &Client, name: &str) -> Option<TopicTiers> {
        let topic = client.archive(true).await.ok()?.topics.into_iter().find(|topic| topic.name == name)?;
        Some(TopicTiers::ask(client, topic).await)
    }

    async fn ask(client: &Client, topic: Topic) -> TopicTiers {
        let partitions = join_all((0..topic.partitions).map(|partition| client.tiers(&topic.name, partition))).await;
        TopicTiers { topic, partitions }
    }

    pub fn json(&self) -> Value {
        let partitions = self.partitions.iter().enumerate().map(|(number, tiers)| match tiers {
            Ok(it) => json!({
                "partition": number, "start": it.start, "local_start": it.local_start, "archived_end": it.archived_end,
                "end": it.end, "local_bytes": it.local_bytes, "archived_bytes": it.archived_bytes, "objects": it.objects,
                "pending_bytes": it.pending_bytes, "problem": Some(&it.problem).filter(|problem| !problem.is_empty()),
            }),
            Err(error) => json!({"partition": number, "problem": error.to_string()}),
        });
        json!({
            "paused": self.topic.is_paused, "local_retention_ms": self.topic.local_ms,
            "local_retention_bytes": self.topic.local_bytes, "partitions": Vec::from_iter(partitions),
        })
    }

    pub fn text(&self) -> String {
        let Topic { name, is_paused, local_ms, local_bytes, .. } = &self.topic;
        let limits = [local_ms.map(duration_text), local_bytes.map(|it| format!("{} a partition", bytes_text(it)))];
        let limits = Some(Vec::from_iter(limits.into_iter().flatten()).join(" or ")).filter(|text| !text.is_empty());
        let head = match is_paused {
            true => format!("{name} is archived, but its uploads are paused"),
            false => format!("{name} is archived; local retention: {}", limits.as_deref().unwrap_or("no limit")),
        };
        let heads = ["PARTITION", "LOCAL-START", "ARCHIVED-END", "LOCAL", "ARCHIVED", "OBJECTS", "PENDING"];
        let (mut table, mut problems) = (Table::new(&heads), String::new());
        for (number, tiers) in self.partitions.iter().enumerate() {
            let Ok(it) = tiers else {
                table.row(&[&number, &"?", &"?", &"?", &"?", &"?", &"?"]);
                continue;
            };
            let [local, archived, pending] = [it.local_bytes, it.archived_bytes, it.pending_bytes].map(bytes_text);
            table.row(&[&number, &it.local_start, &it.archived_end, &local, &archived, &it.objects, &pending]);
            if !it.problem.is_empty() {
                problems += &format!("\n! {name}/{number}: {}", it.problem);
            }
        }
        format!("{head}\n{}{problems}", table.text())
    }
}

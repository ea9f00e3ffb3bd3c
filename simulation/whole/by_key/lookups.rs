//! Reads a key's newest record or its history from any node.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client};
use super::model::{moment, parse, Model};
use super::{draw_key, Key, TOPIC};
use crate::rule;
use balsa::common::wire;
use balsa::ids::KeyVersion;
use rand::Rng;

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.pause().await;
        let key = draw_key(&mut client);
        if client.rng.gen_bool(0.7) {
            newest(&mut client, &key).await;
        } else {
            history(&mut client, &key).await;
        }
    }
}

async fn read(client: &mut Client, key: &Key, history_from: Option<u64>) -> Option<wire::ReadKeyResponse> {
    client.began("operation.read-key", &[key.log.group]);
    let request = sent(wire::ReadKeyRequest { topic: TOPIC.into(), key: key.name.clone(), history_from });
    let node = client.node();
    let response = ask(client, stubs::records(node).read_key(request)).await;
    client.told(&[response.is_ok().into()], || format!("{:?} on node {node}: {response:?}", key.name));
    response.ok()
}

/// The key's version, or `Some(None)` if it is absent.
pub(super) async fn newest(client: &mut Client, key: &Key) -> Option<Option<KeyVersion>> {
    let began = moment(client, key);
    let found = read(client, key, None).await?.records.pop();
    let (model, version) = (Model::now(client, key), found.as_ref().map(|it| parse(&it.version)));
    let is_that_record = |it: wire::Record| model.offsets_of(it.time_ms.unwrap_or_default()).contains(&it.offset);
    let is_right = model.had_since(version, began) && found.and_then(|it| it.record).is_none_or(is_that_record);
    client.expect(rule::KEY_LINEARIZABLE, is_right, || {
        format!("reads {version:?} for {:?}, which it never had from offset {began} on", key.name)
    });
    client.shared.stage.hit(if version.is_some() { "by-key.found" } else { "by-key.absent" });
    Some(version)
}

async fn history(client: &mut Client, key: &Key) -> Option<()> {
    let began = moment(client, key);
    let found = read(client, key, Some(0)).await.filter(|found| found.next_offset.is_none())?;
    let offsets = Vec::from_iter(found.records.iter().map(|it| parse(&it.version).offset.0));
    let is_right = Model::now(client, key).had_history_since(&offsets, began, client.shared.options.compacts_by_key);
    client.expect(rule::KEY_LINEARIZABLE, is_right, || {
        format!("reads the history {offsets:?} for {:?}, which it never had from offset {began} on", key.name)
    });
    client.shared.stage.hit("by-key.history");
    Some(())
}

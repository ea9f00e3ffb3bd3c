//! `balsa clients`: who is connected, how much they transfer, and what they hold.

use balsa_common::telemetry::listed;
use balsa_common::wire::internal::{ClientUsage, HeldResource};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, cell, Format, Table};
use balsa_terminal::Common;
use clap::Args;
use serde_json::{json, Map, Value};
use std::cmp::Reverse;

/// List connected clients, with their rates and what they hold
#[derive(Debug, Args)]
#[command(after_help = "\
Each row sums the connections to one node that have the same user, client id,
address and protocol. The heaviest come first. IN and OUT are measured for one
second. STALLED is how long the node has been waiting for the client to read a
response or finish a request. You need describe on the cluster.

Example:
  balsa clients")]
pub(super) struct ClientsArgs {}

const HEADS: [&str; 10] =
    ["NODE", "USER", "CLIENT ID", "ADDRESS", "PROTOCOL", "CONNECTIONS", "IN", "OUT", "STALLED", "HOLDS"];
/// The weight of a connection in the order of rows, so that a leak is near the top.
const CONNECTION_BYTES: u64 = 64 << 10;

pub(super) async fn run(common: &Common) -> Result<(), Failure> {
    let mut response = common.client()?.list_clients().await?;
    if !response.missing_nodes.is_empty() {
        eprintln!("these nodes are not listed, because they are unreachable: {}", listed(&response.missing_nodes));
    }
    if response.clients.is_empty() && common.output != Format::Json {
        eprintln!("no clients found");
        return Ok(());
    }
    response.clients.sort_by_key(|client| (Reverse(weight(client)), client.node));
    let mut table = Table::new(&HEADS);
    response.clients.iter().for_each(|client| add_row(&mut table, client));
    common.print_list(Vec::from_iter(response.clients.iter().map(to_json)), &table)
}

fn weight(client: &ClientUsage) -> u64 {
    let held: u64 = client.held.iter().map(|held| held.amount).sum();
    held + client.received_bytes_per_second
        + client.sent_bytes_per_second
        + u64::from(client.connections) * CONNECTION_BYTES
}

fn known(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn add_row(table: &mut Table, client: &ClientUsage) {
    // Clients choose their ids, which must not control the terminal.
    let text = |text: &str| cell(known(text).map(str::escape_debug), "-");
    let rate = |bytes: u64| cell((bytes > 0).then(|| format!("{}/s", bytes_text(bytes))), "-");
    let held = client.held.iter().map(|HeldResource { resource, amount, is_bytes }| match is_bytes {
        true => format!("{resource} {}", bytes_text(*amount)),
        false => format!("{resource} {amount}"),
    });
    table.row(&[
        &client.node,
        &text(&client.user),
        &text(&client.client_id),
        &text(&client.address),
        &(text(&client.protocol) + if client.forwarded { " (forwarded)" } else { "" }),
        &client.connections,
        &rate(client.received_bytes_per_second),
        &rate(client.sent_bytes_per_second),
        &cell((client.stalled_ms >= 1_000).then(|| format!("{} s", client.stalled_ms / 1_000)), "-"),
        &text(&Vec::from_iter(held).join(", ")),
    ]);
}

fn to_json(client: &ClientUsage) -> Value {
    json!({
        "node": client.node, "user": known(&client.user), "client_id": known(&client.client_id),
        "address": client.address, "protocol": known(&client.protocol), "forwarded": client.forwarded,
        "connections": client.connections, "stalled_ms": client.stalled_ms,
        "received_bytes_per_second": client.received_bytes_per_second,
        "sent_bytes_per_second": client.sent_bytes_per_second,
        "held": Map::from_iter(client.held.iter().map(|held| (held.resource.clone(), held.amount.into()))),
    })
}

//! `balsa quota`: limits how fast users and client ids produce and consume.

use balsa_client::{ClientQuota, QuotaEntity, QuotaKind, QuotaName};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, Format, Table};
use balsa_terminal::values::{self, Limit};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};

/// Limit how fast users and clients produce and consume
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Quotas are in bytes per second, on each node. The most specific one applies: the
user matters before the client id, and a name before a default. A client without
a login is the user ANONYMOUS. For the size of the keys, see `balsa kv quota`.

Examples:
  balsa quota set shop --produce 10MiB --consume 20MiB
  balsa quota list
  balsa quota delete shop")]
pub(super) struct QuotaArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Set the quotas of a user, a client id or a pair of both
    #[command(after_help = "\
A rate that you leave out stays as it is.

Examples:
  balsa quota set shop --produce 10MiB --consume 20MiB
  balsa quota set --default-user --produce 1MiB
  balsa quota set shop --client-id import --produce none")]
    #[command(override_usage = "balsa quota set [OPTIONS] [USER] <--produce <RATE>|--consume <RATE>>")]
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        #[command(flatten)]
        rates: RateArgs,
    },
    /// List the quotas
    #[command(after_help = "\
To see the quotas of other users, you need describe-configs on the cluster.

Example:
  balsa quota list")]
    List,
    /// Delete the quotas of a user, a client id or a pair of both
    #[command(after_help = "Example:\n  balsa quota delete shop --client-id import")]
    #[command(override_usage = "balsa quota delete [OPTIONS] [USER]")]
    Delete {
        #[command(flatten)]
        entity: EntityArgs,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct EntityArgs {
    /// The user that the quota applies to
    #[arg(value_name = "USER")]
    name: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "name")]
    default_user: bool,
    /// The client id that the quota applies to
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct RateArgs {
    /// Bytes appended per second: 500kB, 10MiB or none
    #[arg(long, value_name = "RATE", value_parser = rate)]
    produce: Option<Limit>,
    /// Bytes read per second: 500kB, 10MiB or none
    #[arg(long, value_name = "RATE", value_parser = rate)]
    consume: Option<Limit>,
}

impl EntityArgs {
    fn into_entity(self) -> QuotaEntity {
        let part = |name: Option<String>, is_default: bool| {
            name.map(|name| QuotaName::Named(name.into())).or(is_default.then_some(QuotaName::Default))
        };
        QuotaEntity::new(part(self.name, self.default_user), part(self.client_id, self.default_client))
    }
}

pub(super) fn rate(text: &str) -> Result<Limit, String> {
    let limit = values::bytes(text.strip_suffix("/s").unwrap_or(text)).ok().filter(|limit| limit.0 != Some(0));
    limit.ok_or_else(|| "expected none, or a whole number above zero and its unit, as in 500kB or 10MiB".to_owned())
}

/// The exact rate, in a form that [`rate`] accepts.
pub(super) fn rate_text(bytes: u64) -> String {
    let units =
        [(1 << 30, "GiB"), (1_000_000_000, "GB"), (1 << 20, "MiB"), (1_000_000, "MB"), (1 << 10, "KiB"), (1_000, "kB")];
    let (scale, unit) = units.into_iter().find(|unit| bytes.is_multiple_of(unit.0)).unwrap_or((1, "B"));
    format!("{}{unit}/s", bytes / scale)
}

pub(super) async fn run(common: &Common, args: QuotaArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::List => list(common, &client.list_quotas().await?),
        Verb::Set { entity, rates: RateArgs { produce, consume } } => {
            let entity = entity.into_entity();
            let (mut changes, mut json, mut texts) = (Vec::new(), to_json(&entity), Vec::new());
            for (kind, name, limit) in
                [(QuotaKind::Produce, "produce", produce), (QuotaKind::Consume, "consume", consume)]
            {
                let Some(rate) = limit.map(|limit| limit.0) else { continue };
                changes.push((kind, rate));
                json[format!("{name}_bytes_per_second")] = json!(rate);
                texts.push(format!("{name} {}", cell(rate.map(rate_text), "none")));
            }
            client.set_quotas(&entity, &changes).await?;
            common.print(json, &format!("set the quotas of {entity} on each node: {}", texts.join(", ")))
        }
        Verb::Delete { entity } => {
            let entity = entity.into_entity();
            let existed = client.list_quotas().await?.iter().any(|quota| quota.entity == entity);
            // Sent either way, so that a user who may not see the quota is told about the missing permission.
            client.set_quotas(&entity, &[(QuotaKind::Produce, None), (QuotaKind::Consume, None)]).await?;
            if !existed {
                return Err(Failure::not_found(format!("{entity} has no quota; see `balsa quota list`")));
            }
            common.print(to_json(&entity), &format!("deleted the quotas of {entity}"))
        }
    }
}

fn list(common: &Common, quotas: &[ClientQuota]) -> Result<(), Failure> {
    if quotas.is_empty() && common.output != Format::Json {
        eprintln!("no quotas found");
        return Ok(());
    }
    let (mut table, mut lines) = (Table::new(&["USER", "CLIENT ID", "PRODUCE", "CONSUME"]), Vec::new());
    for ClientQuota { entity, produce_bytes_per_second: produce, consume_bytes_per_second: consume, .. } in quotas {
        let [user, client_id] = entity.parts().map(|part| part.map_or("-", |name| name.unwrap_or("(default)")));
        table.row(&[&user, &client_id, &cell(produce.map(rate_text), "-"), &cell(consume.map(rate_text), "-")]);
        let mut line = to_json(entity);
        line["produce_bytes_per_second"] = json!(produce);
        line["consume_bytes_per_second"] = json!(consume);
        lines.push(line);
    }
    common.print_list(lines, &table)
}

fn to_json(entity: &QuotaEntity) -> Value {
    let [user, client_id] = entity.parts();
    json!({
        "user": user.flatten(), "default_user": user == Some(None),
        "client_id": client_id.flatten(), "default_client": client_id == Some(None),
    })
}

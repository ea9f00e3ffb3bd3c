//! `balsa rights`: lists permissions, and turns access control on and off.

use super::{change, or_dash};
use balsa_access::{AccessChange, Permission, Refusals, Right, ROOT};
use balsa_client::Client;
use balsa_common::telemetry::listed;
use balsa_common::wire::AccessRules;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{grouped, Out, Table};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};

/// List permissions, or turn access control on or off
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  balsa rights
  balsa rights on --dry-run
  balsa rights on")]
pub struct RightsArgs {
    #[command(subcommand)]
    command: Option<RightsCommand>,
}

impl RightsArgs {
    pub fn is_list(&self) -> bool {
        self.command.is_none()
    }
}

#[derive(Debug, Subcommand)]
enum RightsCommand {
    /// Turn access control on. Requires permission to alter the cluster
    #[command(after_help = "Example:\n  balsa rights on --dry-run")]
    On {
        /// Only list the requests of the last 24 hours that would have been denied
        #[arg(long)]
        dry_run: bool,
    },
    /// Turn access control off. Users and permissions are kept
    #[command(after_help = "Example:\n  balsa rights off")]
    Off,
    /// Exit with 0 if every node has the latest permissions, or else 8
    #[command(after_help = "Example:\n  balsa rights check")]
    Check,
}

pub(crate) async fn run(common: &Common, args: RightsArgs) -> Result<(), Failure> {
    let (client, mut out) = (common.client()?, common.out());
    let switch = |on| [AccessChange::SwitchKeys(on), AccessChange::SwitchRest(on)];
    match args.command {
        None => show(&mut out, &client.describe_access().await?)?,
        Some(RightsCommand::On { dry_run: true }) => show_refusals(&mut out, &client.refusals().await?)?,
        Some(RightsCommand::On { dry_run: false }) => {
            // Until now anybody could make one.
            let done = format!(
                "access control is on; administrators: {}",
                listed(administrators(&client.describe_access().await?))
            );
            change(common, &client, &switch(true), &done).await?;
        }
        Some(RightsCommand::Off) => change(common, &client, &switch(false), "access control is off").await?,
        Some(RightsCommand::Check) => check(&client).await?,
    }
    Ok(out.flush()?)
}

async fn check(client: &Client) -> Result<(), Failure> {
    match &client.change_access(&[]).await?.lagging_nodes[..] {
        [] => Ok(()),
        nodes => {
            Err(Failure::not_well(format!("these nodes have not applied the latest permissions: {}", listed(nodes))))
        }
    }
}

fn administrators(rules: &AccessRules) -> Vec<String> {
    let users = rules.users.iter().filter(|user| user.roles.iter().any(|role| role == ROOT));
    users.map(|user| user.name.clone()).chain(super::groups_with(rules, ROOT)).collect()
}

/// A row of JSON with a permission's fields.
fn with(mut row: Value, Permission { kind, names, operation }: &Permission) -> Value {
    (row["operation"], row["kind"]) = (json!(operation.to_string()), json!(kind.to_string()));
    row["names"] = json!(names.to_string());
    if names.is_ambiguous() {
        row["literal"] = json!(true);
    }
    row
}

fn show(out: &mut Out, rules: &AccessRules) -> Result<(), Failure> {
    let rights: Result<Vec<Right>, _> = rules.rights.iter().cloned().map(Right::try_from).collect();
    let rights = rights.map_err(|why| Failure::failed(format!("this version cannot decode a permission: {why}")))?;
    if out.is_json() {
        let row =
            |one: &Right| with(json!({ "subject": one.subject.to_string(), "denies": one.denies }), &one.permission);
        return Ok(out.json(&json!({
            "on_for_keys": rules.is_on_for_keys,
            "on_for_rest": rules.is_on_for_rest,
            "caller": Some(&rules.caller).filter(|name| !name.is_empty()),
            "nodes_without_tls": rules.nodes_without_tls,
            "administrators": administrators(rules),
            "rights": rights.iter().map(row).collect::<Vec<_>>(),
        }))?);
    }
    let state = match (rules.is_on_for_keys, rules.is_on_for_rest) {
        (true, true) => "on",
        (true, false) => "on for keys only",
        (false, true) => "on, but not for keys",
        (false, false) => "off: all requests are allowed",
    };
    let caller = if rules.caller.is_empty() { "not logged in" } else { &rules.caller };
    out.line(&format!(
        "access control is {state}; you are {caller}; administrators: {}",
        or_dash(&administrators(rules))
    ))?;
    if !rules.nodes_without_tls.is_empty() {
        eprintln!(
            "Access control requires tls_nodes = \"only\", which is not set on these nodes: {}",
            listed(&rules.nodes_without_tls)
        );
    }
    Ok(rights.iter().try_for_each(|right| out.line(&right.to_string()))?)
}

fn show_refusals(out: &mut Out, refusals: &Refusals) -> Result<(), Failure> {
    let Refusals { counts, unlisted, silent_nodes } = refusals;
    let silent: Vec<u32> = silent_nodes.iter().map(|node| node.0).collect();
    if out.is_json() {
        let rows = counts.iter().map(|(one, count)| {
            with(json!({ "user": one.user.as_deref(), "host": &*one.host, "count": count }), &one.permission)
        });
        return Ok(
            out.json(&json!({ "refusals": rows.collect::<Vec<_>>(), "unlisted": unlisted, "silent_nodes": silent }))?
        );
    }
    let mut table = Table::new(&["USER", "HOST", "TIMES", "LACKS"]);
    for (one, count) in counts {
        table.row(&[&one.user.as_deref().unwrap_or("(anonymous)"), &one.host, &grouped(*count), &one.permission]);
    }
    out.line(&if counts.is_empty() { "no request would have been denied".to_owned() } else { table.text() })?;
    out.flush()?;
    eprintln!(
        "Each node reports the last 24 hours, but nothing from before it started or before the first user was added."
    );
    if *unlisted > 0 {
        eprintln!(
            "{} more requests did not fit in the list: grant the missing permissions, and run this again.",
            grouped(*unlisted)
        );
    }
    if !silent.is_empty() {
        eprintln!("These nodes did not respond, so their requests are not listed: {}", listed(silent));
    }
    Ok(())
}

//! `balsa role`: named sets of permissions that several users share.

use super::{change, denials_of, or_dash};
use balsa_access::{check_name, AccessChange, Subject, ROOT};
use balsa_client::Client;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Table;
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Manage roles and assign them to users
#[derive(Debug, Args)]
#[command(after_help = "\
The built-in role root has all permissions.

Examples:
  balsa role add readers
  balsa grant role:readers read topic 'orders.*'
  balsa role assign readers billing")]
pub struct RoleArgs {
    #[command(subcommand)]
    command: RoleCommand,
}

impl RoleArgs {
    pub fn is_list(&self) -> bool {
        matches!(self.command, RoleCommand::List)
    }
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Add a role
    #[command(after_help = "Example:\n  balsa role add readers")]
    Add(Named),
    /// Remove a role and its permissions
    #[command(alias = "delete")]
    #[command(after_help = "Example:\n  balsa role remove readers")]
    Remove(Named),
    /// Assign a role to a user
    #[command(after_help = "Example:\n  balsa role assign readers billing")]
    Assign(Membership),
    /// Remove a role from a user
    #[command(after_help = "Example:\n  balsa role unassign readers billing")]
    Unassign(Membership),
    /// List roles and their users
    #[command(after_help = "Example:\n  balsa role list -o json")]
    List,
}

#[derive(Debug, Args)]
struct Named {
    /// The role's name
    #[arg(value_parser = check_name)]
    role: Arc<str>,
}

#[derive(Debug, Args)]
struct Membership {
    /// The role's name
    #[arg(value_parser = check_name)]
    role: Arc<str>,
    /// The user's name
    #[arg(value_name = "USER", value_parser = check_name)]
    member: Arc<str>,
}

pub(crate) async fn run(common: &Common, args: RoleArgs) -> Result<(), Failure> {
    let client = common.client()?;
    let (done, wanted) = match args.command {
        RoleCommand::Add(Named { role }) => (format!("added role {role}"), AccessChange::AddRole(role)),
        RoleCommand::Remove(Named { role }) => {
            let denials = denials_of(&client, &Subject::Role(role.clone())).await?;
            change(common, &client, &[AccessChange::RemoveRole(role.clone())], &format!("removed role {role}")).await?;
            denials.iter().for_each(|denial| eprintln!("balsa: also removed the role's deny rule: {denial}"));
            return Ok(());
        }
        RoleCommand::Assign(Membership { role, member: user }) => {
            (format!("{user} has the role {role}"), AccessChange::Assign { user, role })
        }
        RoleCommand::Unassign(Membership { role, member: user }) => {
            (format!("{user} no longer has the role {role}"), AccessChange::Unassign { user, role })
        }
        RoleCommand::List => return list(common, &client).await,
    };
    change(common, &client, &[wanted], &done).await
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let rules = client.describe_access().await?;
    let names = rules.roles.iter().map(String::as_str).chain([ROOT]);
    let mut roles: BTreeMap<&str, Vec<&str>> = names.map(|role| (role, Vec::new())).collect();
    for user in &rules.users {
        user.roles.iter().for_each(|role| roles.entry(role).or_default().push(&user.name));
    }
    let mut table = Table::new(&["ROLE", "USERS"]);
    roles.iter().for_each(|(name, users)| table.row(&[name, &or_dash(users)]));
    let groups = roles.keys().map(|role| super::groups_with(&rules, role));
    table.optional_column(2, "GROUPS", groups.map(|it| (!it.is_empty()).then(|| or_dash(&it))).collect());
    let roles: Vec<_> = roles.iter().map(|(name, users)| json!({ "name": name, "users": users })).collect();
    common.print(json!({ "roles": roles }), &table.text())
}

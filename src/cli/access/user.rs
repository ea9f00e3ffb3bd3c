//! `balsa user`: users, their passwords and tokens. A new password stays on this machine: the cluster gets its verifiers.

use super::{change, or_dash};
use balsa_access::{check_name, AccessChange, Subject};
use balsa_client::Client;
use balsa_common::telemetry::listed;
use balsa_terminal::credentials::read_secret;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Table;
use balsa_terminal::{values, Common};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Manage users, passwords and tokens
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  balsa user add billing --password-file -\n  balsa user add ann --role root --password-file \
 ann.txt   # an administrator\n  balsa user add shop --role readers   # authenticates with a certificate"
)]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

impl UserArgs {
    pub fn is_list(&self) -> bool {
        matches!(self.command, UserCommand::List)
    }
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user, initially without permissions
    #[command(after_help = "Example:\n  balsa user add billing --password-file -")]
    Add {
        /// The user's name
        #[arg(value_parser = check_name)]
        name: Arc<str>,
        /// Read the password from this file, or - for standard input [default: no password]
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Assign this role; root has all permissions
        #[arg(long, value_parser = check_name)]
        role: Vec<Arc<str>>,
    },
    /// Set a user's password, which invalidates their tokens and logins
    #[command(after_help = "Example:\n  balsa user password billing --password-file new.txt")]
    Password {
        /// The user's name
        #[arg(value_parser = check_name)]
        name: Arc<str>,
        /// Read the password from this file, or - for standard input
        #[arg(long, value_name = "FILE", default_value = "-")]
        password_file: PathBuf,
    },
    /// Remove a user and their permissions, and end their access
    ///
    /// Their password, tokens and certificate are refused until you add the user again. Deny rules are kept.
    #[command(alias = "delete")]
    #[command(after_help = "Example:\n  balsa user remove billing")]
    Remove {
        /// The user's name
        #[arg(value_parser = check_name)]
        name: Arc<str>,
    },
    /// Forget removed users, so that their certificates and providers' tokens count again
    ///
    /// This frees the space that their names take. `balsa user list -o json` lists them.
    #[command(after_help = "Example:\n  balsa user forget billing")]
    Forget {
        /// The users' names
        #[arg(value_parser = check_name, required = true)]
        names: Vec<Arc<str>>,
    },
    /// List users and their roles
    #[command(after_help = "Example:\n  balsa user list -o json")]
    List,
    /// Print a token to use instead of your name and password
    #[command(after_help = "Example:\n  balsa user token --for 1h")]
    Token {
        /// How long the token is valid, unless it is an identity provider's
        #[arg(long = "for", value_name = "TIME", default_value = "24h", value_parser = values::duration)]
        lasts: Duration,
    },
}

pub(crate) async fn run(common: &Common, args: UserArgs) -> Result<(), Failure> {
    let client = common.client()?;
    let (changes, done) = match args.command {
        UserCommand::Add { name, password_file, role } => {
            let mut changes = vec![AccessChange::AddUser(name.clone())];
            changes.extend(role.into_iter().map(|role| AccessChange::Assign { user: name.clone(), role }));
            let needs_certificate = password_file.is_none()
                && !(name.contains(':')
                    && super::is_external(&client.describe_access().await.unwrap_or_default(), &name));
            let note = if needs_certificate { ", without a password: it needs a certificate" } else { "" };
            changes.extend(password_file.map(|file| set_password(&name, &file)).transpose()?.into_iter().flatten());
            (changes, format!("added user {name}{note}"))
        }
        UserCommand::Password { name, password_file } => {
            (set_password(&name, &password_file)?.into(), format!("{name} has a new password"))
        }
        UserCommand::Remove { name } => return remove(common, &client, name).await,
        UserCommand::Forget { names } => {
            let done = format!("forgot the removal of {}", listed(&names));
            (names.into_iter().map(AccessChange::UnblockName).collect(), done)
        }
        UserCommand::List => return list(common, &client).await,
        UserCommand::Token { lasts } => return token(common, &client, lasts).await,
    };
    change(common, &client, &changes, &done).await
}

async fn remove(common: &Common, client: &Client, name: Arc<str>) -> Result<(), Failure> {
    let rules = client.describe_access().await.unwrap_or_default();
    let subject = Subject::User(name.clone());
    // A certificate or a provider's token proves a name that was never added.
    let is_known = super::is_external(&rules, &name) || rules.rights.iter().any(|it| it.subject == subject.to_string());
    let is_listed = rules.users.iter().map(|user| &user.name).chain(&rules.removed_users).any(|it| *it == *name);
    let mut changes = Vec::from_iter((is_known && !is_listed).then(|| AccessChange::AddUser(name.clone())));
    changes.push(AccessChange::RemoveUser(name.clone()));
    change(common, client, &changes, &format!("removed user {name}")).await?;
    // An administrator who has removed itself can't ask any more.
    let Ok(rules) = client.describe_access().await else { return Ok(()) };
    if rules.removed_users.iter().any(|it| *it == *name) {
        return Ok(());
    }
    if let Some((issuer, user)) = name.split_once(':').filter(|_| super::is_external(&rules, &name)) {
        return Err(Failure::precondition(format!(
            "below feature level 7, {name} can still log in; run `balsa issuer alter {issuer} --lock-out {user}`"
        )));
    }
    eprintln!("balsa: below feature level 7, a certificate for {name} still counts; after the upgrade, add and remove the user");
    Ok(())
}

fn set_password(name: &str, file: &Path) -> Result<[AccessChange; 2], Failure> {
    if name.contains(':') {
        return Err(Failure::usage(
            "the name of a user with a password cannot contain a colon, which HTTP basic authentication uses as a \
         separator",
        ));
    }
    let password = read_secret(file, &format!("new password of {name}"))?;
    Ok(AccessChange::set_password(name, password.as_bytes(), rand::random()))
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let (mut table, mut users) = (Table::new(&["USER", "PASSWORD", "ROLES"]), Vec::new());
    let rules = client.describe_access().await?;
    for user in rules.users {
        table.row(&[&user.name, &if user.has_password { "yes" } else { "no" }, &or_dash(&user.roles)]);
        users.push(json!({ "name": user.name, "roles": user.roles, "has_password": user.has_password }));
    }
    common.print(json!({ "users": users, "removed_users": rules.removed_users }), &table.text())
}

async fn token(common: &Common, client: &Client, lasts: Duration) -> Result<(), Failure> {
    let issued = client.issue_token((lasts.as_millis() as u64).max(1)).await?;
    common.print(json!({ "token": issued.token, "ends_ms": issued.ends_ms }), &issued.token)
}

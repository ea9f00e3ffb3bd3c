//! `balsa issuer`: the identity providers whose tokens the cluster accepts.

use super::or_dash;
use crate::credentials::read_token;
use crate::exit::Failure;
use crate::output::Table;
use crate::Common;
use balsa_client::Client;
use balsa_common::access::{AccessChange, GroupRole, Issuer, Subject, ROOT};
use balsa_common::clock::utc_text;
use balsa_common::ids::TimestampMs;
use balsa_common::{tls, wire};
use base64::prelude::{Engine, BASE64_STANDARD};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Accept the tokens of identity providers (OpenID Connect)
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  balsa issuer add corp --url https://login.example.org --audience balsa --role platform=root
  balsa issuer check token.jwt")]
pub struct IssuerArgs {
    #[command(subcommand)]
    command: IssuerCommand,
}

impl IssuerArgs {
    pub fn is_list(&self) -> bool {
        matches!(self.command, IssuerCommand::List)
    }
}

#[derive(Debug, Subcommand)]
enum IssuerCommand {
    /// Add an identity provider
    #[command(after_help = "Example:\n  balsa issuer add corp --url https://login.example.org --audience balsa")]
    #[command(mut_arg("url", |it| it.required(true)), mut_arg("audience", |it| it.required(true)))]
    Add(Settings),
    /// Change the given settings of an issuer. An empty value clears an optional one
    #[command(after_help = "Example:\n  balsa issuer alter corp --role analysts=readers")]
    Alter {
        #[command(flatten)]
        settings: Settings,
        /// Take a role from a group
        #[arg(long, value_name = "GROUP=ROLE", value_parser = group_role)]
        remove_role: Vec<GroupRole>,
    },
    /// Remove an issuer, with the roles and permissions of its users
    #[command(alias = "delete", after_help = "Example:\n  balsa issuer remove corp")]
    Remove {
        /// The issuer's name
        name: String,
    },
    /// List the issuers
    #[command(after_help = "Example:\n  balsa issuer list -o json")]
    List,
    /// Show a token's user and permissions, or why it is refused. This needs no login
    #[command(after_help = "Example:\n  balsa issuer check token.jwt")]
    Check {
        /// The file with the token, or - for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// A short name for the issuer. Its users are named NAME:USER
    name: String,
    /// The issuer's URL, exactly as in the claim iss
    #[arg(long)]
    url: Option<String>,
    /// Accept tokens for this audience; repeat it for all that apply
    #[arg(long, value_delimiter = ',')]
    audience: Vec<String>,
    /// The claim that names the user [default: sub]
    #[arg(long, value_name = "CLAIM")]
    user_claim: Option<String>,
    /// The claim with groups, such as realm_access.roles [default: groups]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Give a role to the members of a group; can be repeated
    #[arg(long, value_name = "GROUP=ROLE", value_parser = group_role)]
    role: Vec<GroupRole>,
    /// Fetch the signing keys (JWKS) here [default: found by discovery]
    #[arg(long, value_name = "URL")]
    keys_url: Option<String>,
    /// Verify the provider with this CA (PEM) [default: the public CAs]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Offer single sign-on in the web page, as this public client
    #[arg(long, value_name = "ID")]
    page_client_id: Option<String>,
    /// A parameter of the page's login requests; repeat it for all that apply [default: scope=openid profile email]
    #[arg(long, value_name = "NAME=VALUE")]
    page_parameter: Vec<String>,
}

/// LDAP's groups have equals signs in their names.
fn group_role(text: &str) -> Result<GroupRole, &'static str> {
    let (group, role) = text.rsplit_once('=').ok_or("expected GROUP=ROLE")?;
    Ok(GroupRole { group: group.into(), role: role.into() })
}

impl Settings {
    fn applied_to(self, old: wire::Issuer) -> Result<Issuer, Failure> {
        let list = |new: Vec<String>, old| match new.is_empty() {
            true => old,
            false => new.into_iter().filter(|it| !it.is_empty()).collect(),
        };
        let new = wire::Issuer {
            name: self.name,
            url: self.url.unwrap_or(old.url),
            audiences: list(self.audience, old.audiences),
            user_claim: self.user_claim.unwrap_or(old.user_claim),
            groups_claim: self.groups_claim.unwrap_or(old.groups_claim),
            roles: [old.roles, self.role].concat(),
            keys_url: self.keys_url.unwrap_or(old.keys_url),
            ca: self.ca.as_deref().map_or(Ok(old.ca), read_ca)?,
            page_client_id: self.page_client_id.unwrap_or(old.page_client_id),
            page_parameters: list(self.page_parameter, old.page_parameters),
            published: None,
            revision: old.revision,
        };
        new.try_into().map_err(Failure::usage)
    }
}

/// Only the certificates: the file may also contain a private key.
fn read_ca(file: &str) -> Result<String, Failure> {
    if file.is_empty() {
        return Ok(String::new());
    }
    let unusable = |why: &dyn std::fmt::Display| Failure::usage(format!("cannot read the CA in {file}: {why}"));
    let pem = std::fs::read(file).map_err(|error| unusable(&error))?;
    let block =
        |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(der));
    Ok(tls::certificates(&pem).map_err(|error| unusable(&error))?.into_iter().map(block).collect())
}

pub(crate) async fn run(common: &Common, args: IssuerArgs) -> Result<(), Failure> {
    let client = &common.client()?;
    match args.command {
        IssuerCommand::Add(settings) => add(common, client, settings).await,
        IssuerCommand::Alter { settings, remove_role } => alter(common, client, settings, &remove_role).await,
        IssuerCommand::Remove { name } => {
            let done = format!("removed issuer {name}");
            change(common, client, &[AccessChange::RemoveIssuer(name.into())], &done).await
        }
        IssuerCommand::List => list(common, client).await,
        IssuerCommand::Check { file } => check(common, client, &file).await,
    }
}

/// Release 0.4.0 drops the fields that it does not know, and has no error code for that.
async fn change(common: &Common, client: &Client, changes: &[AccessChange], done: &str) -> Result<(), Failure> {
    super::change(common, client, changes, done).await.map_err(|failure| match failure.message() {
        "a change is empty" => Failure::usage("issuers need Balsa 0.5.0 or later on every node"),
        _ => failure,
    })
}

async fn add(common: &Common, client: &Client, settings: Settings) -> Result<(), Failure> {
    let defaults = wire::Issuer { user_claim: "sub".into(), groups_claim: "groups".into(), ..Default::default() };
    let (issuer, rules) = (settings.applied_to(defaults)?, client.describe_access().await?);
    let done =
        format!("added issuer {0}; its users are named {0}:USER, after the claim {1}", issuer.name, issuer.user_claim);
    change(common, client, &[AccessChange::AddIssuer(issuer)], &done).await?;
    if !(rules.is_on_for_keys && rules.is_on_for_rest) {
        eprintln!("balsa: clients need no login until you run `balsa rights on`");
    }
    if rules.rights.iter().any(|right| !right.denies && right.subject == Subject::AllUsers.to_string()) {
        eprintln!("balsa: the permissions granted to '*' now also apply to every user of this issuer");
    }
    Ok(())
}

async fn alter(common: &Common, client: &Client, settings: Settings, removed: &[GroupRole]) -> Result<(), Failure> {
    let name = settings.name.clone();
    let old = client.describe_access().await?.issuers.into_iter().find(|issuer| issuer.name == name);
    let mut old = old.ok_or_else(|| Failure::not_found(format!("there is no issuer {name}, or you may not see it")))?;
    if let Some(GroupRole { group, role }) = removed.iter().find(|it| !old.roles.contains(it)) {
        return Err(Failure::not_found(format!("group {group} of issuer {name} does not have role {role}")));
    }
    old.roles.retain(|it| !removed.contains(it));
    change(common, client, &[AccessChange::ReplaceIssuer(settings.applied_to(old)?)], &format!("changed issuer {name}"))
        .await
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let mut table = Table::new(&["ISSUER", "URL", "AUDIENCES", "USER CLAIM", "GROUPS CLAIM", "ROLES"]);
    let mut issuers = Vec::new();
    for it in client.describe_access().await?.issuers {
        let roles = Vec::from_iter(it.roles.iter().map(|it| format!("{}={}", it.group, it.role)));
        table.row(&[&it.name, &it.url, &or_dash(&it.audiences), &it.user_claim, &it.groups_claim, &or_dash(&roles)]);
        issuers.push(json!({
            "name": it.name, "url": it.url, "audiences": it.audiences, "user_claim": it.user_claim,
            "groups_claim": it.groups_claim, "keys_url": it.keys_url, "ca": it.ca,
            "page_client_id": it.page_client_id, "page_parameters": it.page_parameters,
            "roles": Vec::from_iter(it.roles.iter().map(|it| json!({"group": it.group, "role": it.role}))),
        }));
    }
    common.print(json!({ "issuers": issuers }), &table.text())
}

async fn check(common: &Common, client: &Client, file: &Path) -> Result<(), Failure> {
    if !common.uses_tls()? {
        return Err(Failure::usage("passwords and tokens require TLS: add --tls-ca FILE"));
    }
    let it = client.check_token(read_token(file)?).await?;
    if !it.refusal.is_empty() {
        return Err(Failure::denied(it.refusal));
    }
    let rights = match &it.rights[..] {
        _ if it.roles.iter().any(|role| role == ROOT) => "it is an administrator, and may do everything".into(),
        [] if it.groups.is_empty() => "it has no permissions, and no groups; check the issuer's --groups-claim".into(),
        [] => "it has no permissions; see `balsa issuer alter --role` and `balsa grant`".into(),
        rights => rights.join("\n"),
    };
    let groups = or_dash(&Vec::from_iter(it.groups.iter().map(|group| group.replace(char::is_control, "?"))));
    let (expires, roles) = (utc_text(TimestampMs(it.expires_ms)), or_dash(&it.roles));
    common.print(
        json!({"user": it.user, "expires_ms": it.expires_ms, "groups": it.groups, "roles": it.roles, "rights": it.rights}),
        &format!("user:    {}\nexpires: {expires}\ngroups:  {groups}\nroles:   {roles}\n{rights}", it.user),
    )
}

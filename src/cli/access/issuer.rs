//! `balsa issuer`: the identity providers whose tokens the cluster accepts.

use super::{change, or_dash};
use balsa_access::{issuer_of, AccessChange, GroupRole, Issuer, IssuerOptions, Right, Subject, ROOT};
use balsa_client::Client;
use balsa_common::clock::utc_text;
use balsa_common::ids::TimestampMs;
use balsa_common::telemetry::listed;
use balsa_common::wire;
use balsa_net::tls;
use balsa_terminal::credentials::read_token;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Table;
use balsa_terminal::Common;
use base64::prelude::{Engine, BASE64_STANDARD};
use clap::{Args, Subcommand};
use serde_json::json;
use std::collections::BTreeSet;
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
    #[command(
        after_help = "Examples:\n  balsa issuer alter corp --role analysts=readers\n  balsa issuer alter corp --lock-out ann"
    )]
    Alter {
        #[command(flatten)]
        settings: Settings,
        /// Take a role from a group
        #[arg(long, value_name = "GROUP=ROLE", value_parser = group_role)]
        remove_role: Vec<GroupRole>,
        /// Accept this user's tokens again
        #[arg(long, value_name = "USER")]
        unlock: Vec<String>,
        #[arg(long, hide_short_help = true)]
        #[arg(long_help = "Change --user-claim even though deny rules or lock-outs use the old names")]
        force: bool,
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

#[derive(Clone, Debug, Args)]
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
    /// Accept only tokens with this claim; repeat it for all that apply
    ///
    /// A final * matches any rest. Of several values for one claim, one must match. They replace that claim's earlier
    /// values, and CLAIM= removes them. A public provider, such as GitHub, GitLab or Google, needs one.
    #[arg(long, value_name = "CLAIM=VALUE")]
    require: Vec<String>,
    /// Refuse this user, or '*' for all, at once; can be repeated
    #[arg(long, value_name = "USER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    lock_out: Vec<String>,
    /// What a token without the groups claim means [default: unknown]
    ///
    /// With unknown, it gets nothing that one of the issuer's roles is denied. With none, it has no groups.
    #[arg(long, value_name = "MEANING", value_parser = ["unknown", "none"], hide_short_help = true)]
    absent_groups: Option<String>,
    #[arg(long, value_name = "CLAIM", hide_short_help = true)]
    #[arg(long_help = "The claim that stands in for a missing aud, such as Cognito's client_id")]
    audience_claim: Option<String>,
    #[arg(long, value_name = "URL", hide_short_help = true)]
    #[arg(long_help = "Fetch the signing keys (JWKS) here [default: found by discovery]")]
    keys_url: Option<String>,
    /// Verify the provider with this CA (PEM) [default: the public CAs and the system's]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    #[arg(long, value_name = "ID", hide_short_help = true)]
    #[arg(long_help = "Offer single sign-on in the web console, as this public client")]
    page_client_id: Option<String>,
    #[arg(long, value_name = "SECRET", hide_short_help = true)]
    #[arg(long_help = "For providers that want one from a public client, as Google does. Anybody can read it")]
    page_client_secret: Option<String>,
    #[arg(long, value_name = "NAME=VALUE", hide_short_help = true)]
    #[arg(
        long_help = "A parameter of the page's login requests; repeat it for all that apply [default: scope=openid profile email]"
    )]
    page_parameter: Vec<String>,
}

/// LDAP's groups have equals signs in their names.
fn group_role(text: &str) -> Result<GroupRole, &'static str> {
    let (group, role) = text.rsplit_once('=').ok_or("expected GROUP=ROLE")?;
    Ok(GroupRole { group: group.into(), role: role.into() })
}

fn without_issuer<'a>(issuer: &str, user: &'a str) -> &'a str {
    user.strip_prefix(issuer).and_then(|rest| rest.strip_prefix(':')).unwrap_or(user)
}

/// Requiring one claim must not drop the requirement of another.
fn requirements(new: Vec<String>, mut old: Vec<String>) -> Vec<String> {
    let claim = |it: &str| it.split('=').next().unwrap_or_default().to_owned();
    old.retain(|old| new.iter().all(|new| !new.is_empty() && claim(new) != claim(old)));
    old.extend(new.into_iter().filter(|it| !it.is_empty() && *it != claim(it) + "="));
    old
}

impl Settings {
    fn applied_to(self, old: wire::Issuer) -> Result<Issuer, Failure> {
        let list = |new: Vec<String>, old| match new.is_empty() {
            true => old,
            false => new.into_iter().filter(|it| !it.is_empty()).collect(),
        };
        let (old_options, absent_groups) = (old.options.unwrap_or_default(), self.absent_groups.as_deref());
        let locked = self.lock_out.iter().map(|user| without_issuer(&self.name, user).to_owned());
        let options = IssuerOptions {
            required_claims: requirements(self.require, old_options.required_claims),
            locked_users: BTreeSet::from_iter(locked.chain(old_options.locked_users)).into_iter().collect(),
            absent_groups_are_none: absent_groups.map_or(old_options.absent_groups_are_none, |it| it == "none"),
            absent_groups_keep_own_grants: Some(false),
            audience_claim: self.audience_claim.unwrap_or(old_options.audience_claim),
            page_client_secret: self.page_client_secret.unwrap_or(old_options.page_client_secret),
        };
        let new = wire::Issuer {
            options: Some(options),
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
        IssuerCommand::Alter { settings, remove_role, unlock, force } => {
            alter(common, client, &settings, &remove_role, &unlock, force).await
        }
        IssuerCommand::Remove { name } => remove(common, client, &name).await,
        IssuerCommand::List => list(common, client).await,
        IssuerCommand::Check { file } => check(common, client, &file).await,
    }
}

async fn remove(common: &Common, client: &Client, name: &str) -> Result<(), Failure> {
    let rules = client.describe_access().await.unwrap_or_default();
    change(common, client, &[AccessChange::RemoveIssuer(name.into())], &format!("removed issuer {name}")).await?;
    let options = rules.issuers.iter().filter(|it| it.name == name).flat_map(|it| &it.options);
    let locked_out = options.flat_map(|it| &it.locked_users);
    let denials = rules.rights.iter().filter(|it| it.denies).filter_map(|it| Right::try_from(it.clone()).ok());
    let denials = denials.filter(|it| matches!(&it.subject, Subject::User(user) if issuer_of(user) == Some(name)));
    for rule in locked_out.map(|user| format!("--lock-out {user}")).chain(denials.map(|it| it.to_string())) {
        eprintln!("balsa: warning: if you add the issuer again, this no longer applies: {rule}");
    }
    Ok(())
}

async fn add(common: &Common, client: &Client, settings: Settings) -> Result<(), Failure> {
    let defaults = wire::Issuer { user_claim: "sub".into(), groups_claim: "groups".into(), ..Default::default() };
    let (issuer, rules) = (settings.applied_to(defaults)?, client.describe_access().await?);
    let done =
        format!("added issuer {0}; its users are named {0}:USER, after the claim {1}", issuer.name, issuer.user_claim);
    change(common, client, &[AccessChange::AddIssuer(issuer.clone())], &done).await?;
    if !(rules.is_on_for_keys && rules.is_on_for_rest) {
        eprintln!("balsa: clients need no login until you run `balsa rights on`");
    }
    if rules.rights.iter().any(|right| !right.denies && right.subject == Subject::AllUsers.to_string()) {
        eprintln!("balsa: the permissions granted to '*' now also apply to every user of this issuer");
    }
    Ok(())
}

/// Repeats the change if another one came first.
async fn alter(
    common: &Common,
    client: &Client,
    settings: &Settings,
    removed: &[GroupRole],
    unlocked: &[String],
    force: bool,
) -> Result<(), Failure> {
    let name = &settings.name;
    let revision = |rules: &wire::AccessRules| rules.issuers.iter().find(|it| it.name == *name).map(|it| it.revision);
    let mut rules = client.describe_access().await?;
    loop {
        let new = altered(&rules, settings.clone(), removed, unlocked, force)?;
        let done = format!("changed issuer {name}");
        let Err(failure) = change(common, client, &[AccessChange::ReplaceIssuer(new)], &done).await else { break };
        match client.describe_access().await {
            Ok(newer) if revision(&newer) != revision(&rules) => rules = newer,
            _ => return Err(failure),
        }
    }
    let is_shared_denial = |right: &wire::Right| right.denies && !matches!(right.subject.parse(), Ok(Subject::User(_)));
    for GroupRole { group, .. } in
        settings.role.iter().filter(|it| it.role == ROOT && rules.rights.iter().any(is_shared_denial))
    {
        eprintln!("balsa: members of {group} are now administrators, so deny rules for roles and for '*' do not apply to them");
    }
    let old = rules.issuers.iter().find(|it| it.name == *name);
    let differs = |new: &Option<String>, old: &String| new.as_ref().is_some_and(|new| new != old);
    if old.is_some_and(|it| differs(&settings.url, &it.url) || differs(&settings.user_claim, &it.user_claim)) {
        eprintln!(
            "balsa: warning: roles, permissions and lock-outs stay with the names {name}:USER, which may now belong to other \
             people; check `balsa rights` and `balsa issuer list`"
        );
    }
    let is_new_claim = settings.groups_claim.as_ref().is_some_and(|new| old.is_some_and(|it| it.groups_claim != *new));
    if is_new_claim && rules.rights.iter().any(is_shared_denial) {
        eprintln!("balsa: deny rules for roles now apply only to the groups in the new claim; `balsa issuer check` shows a token's");
    }
    for user in settings.lock_out.iter().filter(|it| it.contains([',', '*']) && without_issuer(name, it) != "*") {
        eprintln!("balsa: {user} is the name of one user; repeat --lock-out for each, or use '*' for all");
    }
    Ok(())
}

fn altered(
    rules: &wire::AccessRules,
    settings: Settings,
    removed: &[GroupRole],
    unlocked: &[String],
    force: bool,
) -> Result<Issuer, Failure> {
    let name = settings.name.clone();
    let old = rules.issuers.iter().find(|issuer| issuer.name == name).cloned();
    let mut old = old.ok_or_else(|| Failure::not_found(format!("there is no issuer {name}, or you may not see it")))?;
    if let Some(GroupRole { group, role }) = removed.iter().find(|it| !old.roles.contains(it)) {
        return Err(Failure::not_found(format!("group {group} of issuer {name} does not have role {role}")));
    }
    old.roles.retain(|it| !removed.contains(it));
    let locked = &mut old.options.get_or_insert_default().locked_users;
    for user in unlocked.iter().map(|user| without_issuer(&name, user)) {
        let place = locked.iter().position(|it| it == user);
        locked.remove(place.ok_or_else(|| Failure::not_found(format!("{name}:{user} is not locked out")))?);
    }
    let mut restricted = super::denied::users_of(rules, &name);
    restricted.extend(locked.iter().filter(|user| *user != "*").map(|user| format!("{name}:{user}")));
    if settings.user_claim.as_ref().is_some_and(|new| *new != old.user_claim) && !restricted.is_empty() && !force {
        return Err(Failure::precondition(format!(
            "a new --user-claim renames all users, so these would escape their deny rules or lock-outs: {}; \
             add the same for their new names, and repeat this with --force",
            listed(restricted)
        )));
    }
    settings.applied_to(old)
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let mut table =
        Table::new(&["ISSUER", "URL", "AUDIENCES", "USER CLAIM", "GROUPS CLAIM", "ROLES", "REQUIRES", "LOCKED OUT"]);
    let mut issuers = Vec::new();
    for it in client.describe_access().await?.issuers {
        let roles = Vec::from_iter(it.roles.iter().map(|it| format!("{}={}", it.group, it.role)));
        let options = it.options.unwrap_or_default();
        let (required, locked) = (or_dash(&options.required_claims), or_dash(&options.locked_users));
        table.row(&[
            &it.name,
            &it.url,
            &or_dash(&it.audiences),
            &it.user_claim,
            &it.groups_claim,
            &or_dash(&roles),
            &required,
            &locked,
        ]);
        issuers.push(json!({
            "required_claims": options.required_claims, "locked_users": options.locked_users,
            "absent_groups": balsa_access::absent_groups(&options),
            "audience_claim": options.audience_claim,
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
        _ if it.roles.iter().any(|role| role == ROOT) => {
            let own = |rule: &&String| {
                rule.contains(" may not ") && rule.starts_with("User:") && !rule.starts_with("User:* ")
            };
            let denied = String::from_iter(it.rights.iter().filter(own).map(|rule| format!("\nbut {rule}")));
            format!("it is an administrator, and may do everything{denied}")
        }
        [] if it.groups.is_empty() => "it has no permissions, and no groups; check the issuer's --groups-claim".into(),
        [] => "it has no permissions; see `balsa issuer alter --role` and `balsa grant`".into(),
        rights => rights.join("\n"),
    };
    let groups = or_dash(&Vec::from_iter(it.groups.iter().map(|group| group.replace(char::is_control, "?"))));
    let groups = match it.are_groups_unknown {
        true => "unknown, so what a role is denied may be withheld; see --absent-groups".into(),
        false => groups,
    };
    let (expires, roles) = (utc_text(TimestampMs(it.expires_ms)), or_dash(&it.roles));
    common.print(
        json!({"user": it.user, "expires_ms": it.expires_ms, "groups": it.groups, "roles": it.roles, "rights": it.rights}),
        &format!("user:    {}\nexpires: {expires}\ngroups:  {groups}\nroles:   {roles}\n{rights}", it.user),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_requirement_replaces_only_those_of_its_own_claim() {
        let texts = |all: &str| Vec::from_iter(all.split(' ').map(String::from));
        for (new, expected) in
            [("c=3", "a=1 b=2 c=3"), ("a=4 a=5", "b=2 a=4 a=5"), ("a=", "b=2"), ("b=x=", "a=1 b=x="), ("", "")]
        {
            assert_eq!(super::requirements(texts(new), texts("a=1 b=2")).join(" "), expected);
        }
    }
}

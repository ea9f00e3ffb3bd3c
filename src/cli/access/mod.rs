//! `balsa user`, `role`, `issuer`, `grant`, `revoke`, `rights` and `whoami`.

mod denied;
pub(super) mod grant;
pub(super) mod issuer;
pub(super) mod rights;
pub(super) mod role;
pub(super) mod user;
pub(super) mod whoami;

use balsa_access::{issuer_of, AccessChange, Right, Subject};
use balsa_client::Client;
use balsa_common::telemetry::listed;
use balsa_common::wire::AccessRules;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use serde_json::json;

/// Makes changes, prints `done`, and names the nodes on which they don't hold yet.
async fn change(common: &Common, client: &Client, changes: &[AccessChange], done: &str) -> Result<(), Failure> {
    let changed = client.change_access(changes).await?;
    common.print(json!({ "revision": changed.revision, "lagging_nodes": changed.lagging_nodes }), done)?;
    if !changed.lagging_nodes.is_empty() {
        eprintln!(
            "balsa: these nodes have not applied the change yet, and still enforce the old permissions: {}\n  \
             stop them if that matters; `balsa rights check` succeeds once all nodes have applied it",
            listed(changed.lagging_nodes)
        );
    }
    Ok(())
}

async fn denials_of(client: &Client, subject: &Subject) -> Result<Vec<Right>, Failure> {
    let rights = client.describe_access().await?.rights.into_iter().filter_map(|right| Right::try_from(right).ok());
    Ok(rights.filter(|right| right.denies && right.subject == *subject).collect())
}

fn is_external(rules: &AccessRules, user: &str) -> bool {
    rules.issuers.iter().any(|issuer| issuer_of(user) == Some(&issuer.name))
}

/// The issuers' groups that have a role.
fn groups_with(rules: &AccessRules, role: &str) -> Vec<String> {
    let all = rules.issuers.iter().flat_map(|issuer| issuer.roles.iter().map(move |it| (&issuer.name, it)));
    all.filter(|(_, it)| it.role == role).map(|(issuer, it)| format!("group {} of {issuer}", it.group)).collect()
}

/// A cell of a table.
fn or_dash(names: &[impl std::fmt::Display]) -> String {
    match names {
        [] => "-".into(),
        names => listed(names),
    }
}

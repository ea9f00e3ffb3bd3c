//! `balsa whoami`: prints the user that the cluster takes the caller for.

use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::Args;
use serde_json::json;

/// Print the user that you are logged in as
#[derive(Debug, Args)]
#[command(after_help = "\
The cluster checks your password, token or certificate. Without any, this prints
(anonymous), or exits with 9 if the cluster requires a login. `balsa rights`
lists your permissions.

Examples:
  balsa whoami
  balsa whoami --credentials balsa-data/credentials.toml")]
pub struct WhoamiArgs {}

pub(crate) async fn run(common: &Common) -> Result<(), Failure> {
    let caller = common.client()?.describe_access().await?.caller;
    let user = Some(caller.as_str()).filter(|name| !name.is_empty());
    common.print(json!({ "user": user }), user.unwrap_or("(anonymous)"))
}

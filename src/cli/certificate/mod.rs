//! `balsa certificate`: creates a CA and node and client certificates as PEM files.
//!
//! It serves clusters without an existing PKI. Only `rotate` connects to a cluster.

mod folder;
mod renew;
mod rotate;

pub(super) use folder::{place, Folder};
pub(super) use renew::names_of_node;

use super::local::folder;
use balsa_common::clock::Clock;
use balsa_notation::moment;
use balsa_terminal::exit::Failure;
use balsa_terminal::{values, Common};
use clap::{Args, Subcommand};
use serde_json::json;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DIR_DEFAULT: &str = "./certificates";

/// Create a CA and TLS certificates for nodes and clients
#[derive(Debug, Args)]
#[command(after_help = "\
The CA's key (ca.key) signs new certificates: keep it off the nodes. All nodes
and clients need the CA certificate (ca.pem).

Examples:
  balsa certificate authority
  balsa certificate node db1.example.org 10.0.0.5
  balsa certificate client billing")]
pub(super) struct CertificateArgs {
    #[command(subcommand)]
    command: CertificateCommand,
    /// The certificate directory [default: that of the credentials file if it contains a CA, or else ./certificates]
    #[arg(long, global = true, value_name = "DIR", value_parser = folder())]
    dir: Option<PathBuf>,
    /// Start of the validity period [default: now]
    #[arg(long, global = true, value_name = "TIME")]
    from: Option<String>,
    /// Length of the validity period [default: 3650d for a CA, 365d otherwise]
    #[arg(long, global = true, value_name = "TIME", value_parser = values::duration)]
    valid: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum CertificateCommand {
    /// Create a CA: ca.pem and ca.key
    #[command(after_help = "Example:\n  balsa certificate authority --dir ~/certificates")]
    Authority {
        /// The CA's name [default: Balsa and a random number]
        #[arg(long)]
        name: Option<String>,
    },
    /// Create a node certificate: NAME.pem and NAME.key
    #[command(after_help = "Example:\n  balsa certificate node db1.example.org 10.0.0.5")]
    Node {
        /// The node's host names and IP addresses; the files are named after the first
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Create a client certificate: NAME.pem and NAME.key
    #[command(after_help = "Example:\n  balsa certificate client billing --valid 30d")]
    Client {
        /// The user name
        name: String,
    },
    /// Reissue all certificates in the directory, with the same names
    #[command(after_help = "Example:\n  balsa certificate renew --dir balsa-cluster")]
    Renew,
    Rotate(rotate::RotateArgs),
}

pub(super) async fn run(common: &Common, args: CertificateArgs) -> Result<(), Failure> {
    let beside_credentials = common.login.path().and_then(|file| file.parent().map(Path::to_owned));
    let dir = args.dir.or(beside_credentials.filter(|dir| Folder::new(dir).has_authority()));
    let mut folder = Folder::new(dir.as_deref().unwrap_or(Path::new(DIR_DEFAULT)));
    if let Some(text) = &args.from {
        folder.from = moment::moment(text, &Clock::default()).map_err(Failure::usage)?;
    }
    // The hour that is allowed for clocks comes on top.
    folder.valid = args.valid.map(|valid| if args.from.is_some() { valid } else { valid + folder::CLOCKS });
    let pair = match args.command {
        CertificateCommand::Authority { name } => folder.make_authority(name)?,
        CertificateCommand::Node { names } => {
            folder.make_node(&names.iter().map(|name| host(name)).collect::<Result<Vec<String>, Failure>>()?)?
        }
        CertificateCommand::Client { name } => folder.make_client(&name)?,
        CertificateCommand::Renew => return renew::run(&folder)?.into_iter().try_for_each(|pair| print(common, pair)),
        CertificateCommand::Rotate(args) => return rotate::run(common, &folder, args).await,
    };
    print(common, pair)
}

fn print(common: &Common, pair: folder::Pair) -> Result<(), Failure> {
    let [certificate, key] = pair.map(|file| file.display().to_string());
    common.print(json!({ "certificate": certificate, "key": key }), &format!("{certificate} and {key}"))
}

/// A name or number, without the port that belongs to addresses.
fn host(name: &str) -> Result<String, Failure> {
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    match bare.contains([':', '/', ',']) && bare.parse::<IpAddr>().is_err() {
        true => Err(Failure::usage(format!(
            "{name:?} is not a host name or IP address: pass each as a separate argument, without a port"
        ))),
        false => Ok(bare.to_owned()),
    }
}

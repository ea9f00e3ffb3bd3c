//! `balsa certificate`: an authority, and certificates for nodes and clients, as PEM files.
//!
//! For clusters that have none from elsewhere. Only `rotate` talks to a cluster.

mod folder;
mod rotate;

pub(super) use folder::{place, Folder};

use super::exit::Failure;
use super::local::folder;
use super::moment;
use super::Common;
use crate::common::clock::Clock;
use clap::{Args, Subcommand};
use serde_json::json;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DIR_DEFAULT: &str = "./certificates";

/// Make an authority, and certificates for nodes and clients, for TLS
#[derive(Debug, Args)]
#[command(after_help = "\
The authority's key (ca.key) makes new certificates: keep it off the nodes. Everybody needs its certificate (ca.pem).

Examples:
  balsa certificate authority
  balsa certificate node db1.example.org 10.0.0.5
  balsa certificate client billing")]
pub(super) struct CertificateArgs {
    #[command(subcommand)]
    command: CertificateCommand,
    /// Where all files lie [default: beside the credentials if an authority is there, else ./certificates]
    #[arg(long, global = true, value_name = "DIR", value_parser = folder())]
    dir: Option<PathBuf>,
    /// From when on it counts [default: now]
    #[arg(long, global = true, value_name = "TIME")]
    from: Option<String>,
    /// For how long it counts [default: 3650d for an authority, 365d for others]
    #[arg(long, global = true, value_name = "TIME", value_parser = moment::duration)]
    valid: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum CertificateCommand {
    /// Make an authority: ca.pem and ca.key
    #[command(after_help = "Example:\n  balsa certificate authority --dir ~/certificates")]
    Authority {
        /// What it is called [default: Balsa, and a number that no other has]
        #[arg(long)]
        name: Option<String>,
    },
    /// Make a node's certificate: NAME.pem and NAME.key
    #[command(after_help = "Example:\n  balsa certificate node db1.example.org 10.0.0.5")]
    Node {
        /// Names and numbers at which clients and other nodes reach it; the first names the files
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Make a client's certificate: NAME.pem and NAME.key
    #[command(after_help = "Example:\n  balsa certificate client billing --valid 30d")]
    Client {
        /// Who it is
        name: String,
    },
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
    let [certificate, key] = match args.command {
        CertificateCommand::Authority { name } => folder.make_authority(name)?,
        CertificateCommand::Node { names } => {
            folder.make_node(&names.iter().map(|name| host(name)).collect::<Result<Vec<String>, Failure>>()?)?
        }
        CertificateCommand::Client { name } => folder.make_client(&name)?,
        CertificateCommand::Rotate(args) => return rotate::run(common, &folder, args).await,
    };
    let [certificate, key] = [certificate, key].map(|file| file.display().to_string());
    common.print(json!({ "certificate": certificate, "key": key }), &format!("{certificate} and {key}"))
}

/// A name or number, without the port that belongs to addresses.
fn host(name: &str) -> Result<String, Failure> {
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    match bare.contains([':', '/', ',']) && bare.parse::<IpAddr>().is_err() {
        true => Err(Failure::usage(format!(
            "{name:?} is no name or number of a machine: write each by itself, without a port"
        ))),
        false => Ok(bare.to_owned()),
    }
}

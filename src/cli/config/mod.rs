//! `balsa config`: checks and shows a node's configuration, without starting the node.

mod check;
mod logins;

use super::start::{host, read_config, VolatileArgs};
use balsa_common::level::Level;
use balsa_node::config::{NodeAddresses, NodeConfig};
use balsa_server::tls::TlsOptions;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::path::PathBuf;

/// Check or show a node's configuration
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  balsa config check /etc/balsa/node.toml
  balsa config show /etc/balsa/node.toml")]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check a configuration, its certificates and file permissions
    #[command(alias = "validate")]
    #[command(after_help = "\
Run this on the node's machine, as the user that runs the node. It changes
nothing, and the node may be running. The exit code is 2 if the node would
not start, or would refuse clients that need no login today.

Example:
  runuser -u balsa -- balsa config check /etc/balsa/node.toml")]
    Check {
        #[command(flatten)]
        file: FileArgs,
        /// Exit with code 2 after a warning too
        #[arg(long)]
        strict: bool,
        #[command(flatten)]
        volatile: VolatileArgs,
    },
    /// Show all settings of a configuration, with the defaults
    #[command(after_help = "Example:\n  balsa config show /etc/balsa/node.toml")]
    Show(FileArgs),
}

#[derive(Debug, Args)]
struct FileArgs {
    /// The node's configuration file (TOML)
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The same, as for `balsa start`
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
    /// This node's host, in a shared configuration
    #[arg(long, value_name = "NAME", value_parser = host)]
    host: Option<String>,
}

impl FileArgs {
    fn read(&self) -> Result<(&PathBuf, NodeConfig), Failure> {
        let Some(file) = self.file.as_ref().or(self.config.as_ref()) else {
            return Err(Failure::usage("name a node's configuration file, such as /etc/balsa/node.toml").advised(
                "`balsa topic defaults` shows the cluster's settings, and `balsa whoami` shows how you are logged in",
            ));
        };
        // The paths in it then do not depend on the working directory.
        let absolute = std::path::absolute(file).ok().filter(|file| file.exists()).unwrap_or(file.clone());
        Ok((file, read_config(&absolute, self.host.as_deref())?))
    }
}

pub(super) async fn run(common: &Common, args: &ConfigArgs) -> Result<(), Failure> {
    match &args.command {
        ConfigCommand::Check { file, strict, volatile } => run_check(common, file, *strict, volatile).await,
        ConfigCommand::Show(file) => {
            let (_, config) = file.read()?;
            config.warnings.iter().for_each(|warning| eprintln!("balsa: {warning}"));
            let settings = without_nulls(settings(&config));
            let text = toml::to_string(&settings).map_err(|error| Failure::failed(error.to_string()))?;
            common.print(settings, text.trim_end())
        }
    }
}

async fn run_check(common: &Common, args: &FileArgs, is_strict: bool, volatile: &VolatileArgs) -> Result<(), Failure> {
    let (file, mut config) = args.read()?;
    config.allow_volatile_data_dir |= volatile.allow_volatile_data_dir;
    let check::Findings { errors, warnings } = check::examine(&super::disk()?, file, &config).await;
    let lines =
        errors.iter().map(|it| format!("error: {it}")).chain(warnings.iter().map(|it| format!("warning: {it}")));
    let is_refused = !errors.is_empty() || is_strict && !warnings.is_empty();
    let summary = (!is_refused).then(|| format!("{} is valid", file.display()));
    let text = Vec::from_iter(lines.chain(summary)).join("\n");
    common.print(json!({"errors": errors, "warnings": warnings}), &text)?;
    let counts = [counted(errors.len() as u64, "error"), counted(warnings.len() as u64, "warning")].join(" and ");
    if is_refused {
        return Err(Failure::usage(format!("{} has {counts}", file.display())));
    }
    Ok(())
}

/// Under the keys of the file. Settings that have no value, or no fixed default, are null.
fn settings(config: &NodeConfig) -> Value {
    let addresses = |node: &NodeAddresses| json!({"id": node.id.0, "client": node.client, "peer": node.peer});
    let listeners = config.listeners.iter().map(|listener| {
        let settings = json!({"listen": listener.address, "advertise": listener.advertised, "tls": listener.tls});
        (listener.name.clone(), settings)
    });
    let (joins, TlsOptions { clients, nodes, .. }) = (!config.join.is_empty(), config.tls.clone().unwrap_or_default());
    let (tls, with_clients) = (config.tls.as_ref(), config.tls.as_ref().filter(|tls| tls.clients_ca.is_some()));
    json!({
        "node_id": Some(config.node_id.0).filter(|id| *id != 0),
        "data_dir": config.data_dir.to_string_lossy(),
        "allow_volatile_data_dir": config.allow_volatile_data_dir,
        "listen": {"client": config.listen.client, "peer": config.listen.peer},
        "listeners": serde_json::Map::from_iter(listeners),
        "nodes": (!joins).then(|| Vec::from_iter(config.nodes.iter().map(addresses))),
        "join": joins.then_some(&config.join),
        "advertise": joins.then(|| json!({"client": config.me.client, "peer": config.me.peer})),
        "zone": config.zone,
        "zone_file": config.zone_file.as_ref().map(|file| file.to_string_lossy()),
        "log_level": config.log_level.as_str().to_lowercase(),
        "log_format": format!("{:?}", config.log_format).to_lowercase(),
        "tick_ms": config.tick_ms,
        "election_ticks": config.election_ticks,
        "threads": config.threads,
        "reserve_bytes": config.reserve_bytes,
        "segment_bytes": config.segment_bytes,
        "level_max": (config.level_max != Level(u32::MAX)).then_some(config.level_max.0),
        "create_topics": config.topic_defaults.create_topics,
        "topic_partitions": config.topic_defaults.topic_partitions,
        "one_address": config.one_address,
        "origins": config.origins,
        "host_names": config.host_names,
        "read_only_page": config.read_only_page,
        "issuer_token_files": serde_json::to_value(&config.issuer_token_files).unwrap_or_default(),
        "insecure_beyond_loopback": config.insecure_beyond_loopback,
        "initial_administrator": config.initial_administrator.as_deref(),
        "initial_administrator_password_file": config.initial_administrator_password_file.as_ref().map(|file| file.to_string_lossy()),
        "tls": clients,
        "tls_nodes": nodes,
        "tls_certificate": tls.map(|tls| tls.certificate.to_string_lossy()),
        "tls_key": tls.map(|tls| tls.key.to_string_lossy()),
        "tls_ca": tls.and_then(|tls| Some(tls.ca.as_ref()?.to_string_lossy())),
        "tls_clients_ca": tls.and_then(|tls| Some(tls.clients_ca.as_ref()?.to_string_lossy())),
        "tls_clients_certificate": with_clients.map(|tls| if tls.is_clients_certificate_optional { "optional" } else { "required" }),
        "tls_clients_names": with_clients.map(|tls| Vec::from_iter(tls.clients_names.iter().map(ToString::to_string))),
    })
}

/// Empty tables are left out too.
fn without_nulls(mut settings: Value) -> Value {
    if let Some(settings) = settings.as_object_mut() {
        settings.retain(|_, value| !value.is_null() && *value != json!({}));
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn what_is_shown_is_the_same_configuration() {
        let common =
            "data_dir = '/d'\ninsecure_beyond_loopback = true\nlisten = {client = '0.0.0.0:1', peer = '0.0.0.0:2'}";
        for own in [
            "node_id = 1\nnodes = [{id = 1, client = 'a:1', peer = 'a:2'}]\nzone_file = '/z'",
            "join = ['b:1']\nadvertise = {client = 'a:1', peer = 'a:2'}\nzone = 'z'\nlog_level = 'warning'\n\
             log_format = 'json'\ntick_ms = 7\nelection_ticks = 9\nthreads = 3\nreserve_bytes = 5\nlevel_max = 7\n\
             segment_bytes = 5000000\ncreate_topics = true\ntopic_partitions = 2\none_address = true\n\
             origins = ['http://o']\nread_only_page = true\nissuer_token_files = {'https://i' = '/t'}\ntls = 'also'\n\
             tls_nodes = 'only'\ntls_certificate = '/c'\ntls_key = '/k'\ntls_ca = '/a'\ntls_clients_ca = '/b'\n\
             tls_clients_certificate = 'optional'\ntls_clients_names = ['CN=*.apps']\ninitial_administrator = 'ann'\n\
             listeners.x = {listen = '0.0.0.0:3', tls = 'only'}",
        ] {
            let read = |text: &str| NodeConfig::from_toml(text, Path::new("node.toml")).unwrap();
            let config = read(&format!("{common}\n{own}"));
            assert_eq!(read(&toml::to_string(&without_nulls(settings(&config))).unwrap()), config);
        }
    }
}

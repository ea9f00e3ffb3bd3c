//! The command line: parses, runs one command, and turns its outcome into an exit code.
//!
//! One file per command. Data goes to standard output, everything else to standard error. Progress is shown on a
//! terminal only. A broken pipe is not an error. Errors say what to do next.

mod access;
mod append;
mod backup;
mod backup_location;
mod bar;
mod bench;
mod certificate;
mod child;
mod compaction;
mod completions;
mod consumers;
mod copying;
mod credentials;
mod defaults;
mod exit;
mod fence;
mod habits;
mod help;
mod input;
mod inspect;
mod kv;
mod leaders;
mod local;
mod lock;
mod machine;
mod moves;
mod new_cluster;
mod newest;
mod node;
mod outage;
mod output;
mod partition;
mod place;
mod progress;
mod quota;
mod read;
mod recover;
mod restore;
mod schema;
mod servers;
mod signals;
mod similar_topic;
mod start;
mod status;
mod threads;
mod tls;
mod topic;
mod transaction;
mod trim;
mod up;
mod values;
mod verify;
mod view;
mod work;

use balsa_client::{json_record, Client, ClientOptions};
use balsa_common::moment;
use balsa_storage::disk::real::RealDisk;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use exit::Failure;
use output::{Format, Out, Table};
use std::ffi::OsString;
use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;
use threads::Threads;

/// Balsa is a replicated log and key-value store. It serves Kafka and etcd clients.
#[derive(Debug, Parser)]
#[command(name = "balsa", version, max_term_width = 110)]
#[command(propagate_version = true)]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: CliCommand,
    /// The subcommand's topic argument, for suggestions.
    #[arg(skip)]
    topic: Option<String>,
}

/// The global options.
#[derive(Clone, Debug, Default, Args)]
struct Common {
    /// Comma-separated servers, as host:port [default: 127.0.0.1:7400, then the other nodes of `balsa up`]
    #[arg(
        long,
        global = true,
        visible_aliases = servers::ALIASES,
        env = servers::ENV,
        value_name = "LIST",
        hide_env_values = true
    )]
    servers: Vec<String>,
    /// Output format: text for people, or one JSON object per line
    #[arg(short, long, global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    output: Format,
    /// Time limit for each operation: 500ms, 30s, 2m
    #[arg(long, global = true, default_value = "30s", value_name = "TIME", value_parser = values::duration)]
    timeout: Duration,
    #[command(flatten)]
    tls: tls::TlsArgs,
    #[command(flatten)]
    login: credentials::CredentialsArgs,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    Up(up::UpArgs),
    Start(start::StartArgs),
    Status(status::StatusArgs),
    Node(node::NodeArgs),
    Topic(topic::TopicArgs),
    Partition(partition::PartitionArgs),
    #[command(visible_alias = "produce")]
    Append(append::AppendArgs),
    #[command(visible_alias = "consume")]
    Read(read::ReadArgs),
    Work(work::WorkArgs),
    #[command(visible_alias = "group")]
    Consumers(consumers::ConsumersArgs),
    Transaction(transaction::TransactionArgs),
    View(view::ViewArgs),
    Schema(schema::SchemaArgs),
    Machine(machine::MachineArgs),
    Kv(kv::KvArgs),
    Lock(lock::LockArgs),
    Elect(lock::ElectArgs),
    Leaders(leaders::LeadersArgs),
    Quota(quota::QuotaArgs),
    Verify(verify::VerifyArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Recover(recover::RecoverArgs),
    Inspect(inspect::InspectArgs),
    Bench(bench::BenchArgs),
    Certificate(certificate::CertificateArgs),
    User(access::user::UserArgs),
    Role(access::role::RoleArgs),
    /// Grant or deny permissions to a user or role
    Grant(access::grant::GrantArgs),
    /// Revoke permissions from a user or role
    Revoke(access::grant::GrantArgs),
    #[command(visible_alias = "acl")]
    Rights(access::rights::RightsArgs),
    Completions(completions::CompletionsArgs),
}

impl Common {
    fn out(&self) -> Out {
        Out::new(self.output)
    }

    /// Prints a command's one result, in the format that was asked for.
    fn print(&self, json: serde_json::Value, text: &str) -> Result<(), Failure> {
        let mut out = self.out();
        out.print(json, text)?;
        Ok(out.flush()?)
    }

    /// Prints a list: a line of JSON for each of its things, or their table.
    fn print_list(&self, lines: Vec<serde_json::Value>, table: &Table) -> Result<(), Failure> {
        let mut out = self.out();
        match self.output {
            Format::Json => lines.iter().try_for_each(|line| out.json(line))?,
            Format::Table => out.line(&table.text())?,
        }
        Ok(out.flush()?)
    }

    fn client(&self) -> Result<Client, Failure> {
        self.client_with(ClientOptions { timeout: self.timeout, ..ClientOptions::default() })
    }

    fn client_with(&self, options: ClientOptions) -> Result<Client, Failure> {
        let mut file = self.login.file()?;
        if self.tls.names_certificate() {
            (file.user, file.token) = (None, None); // they would go before it
        }
        let tls = self.login.add_to(self.tls.tls(&file)?, &file)?;
        let servers =
            servers::addresses(if self.servers.is_empty() { &file.servers } else { &self.servers }, tls.is_some())?;
        let client = match tls {
            Some(tls) => Client::connect_by_tls(servers, options, &tls)?,
            None => Client::connect(servers, options)?,
        };
        Ok(match std::env::var_os("BALSA_CLIENT_ID").filter(|id| !id.is_empty()) {
            Some(id) => client.with_client_id(&id.to_string_lossy())?,
            None => client,
        })
    }
}

/// The command line's definition, also used for manual pages.
#[must_use]
pub fn command() -> clap::Command {
    help::lay_out(Cli::command())
}

fn parse_arguments(arguments: impl Iterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let matches = habits::parse(servers::joined(arguments))?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command()))?;
    Ok(Cli { topic: similar_topic::topic_argument(&matches), ..cli })
}

/// Runs the command that the process's arguments ask for.
#[must_use]
pub fn main() -> ExitCode {
    if let Some(line) = std::env::var_os(completions::LINE_ENV) {
        return completions::print_topics(&line.to_string_lossy());
    }
    let cli = match parse_arguments(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // Printing can only fail where nobody reads. Help asked for is no failure; everything else is a usage
            // error.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { exit::USAGE } else { exit::DONE });
        }
    };
    let result = match &cli.command {
        // A node's configuration sets the size of its runtime.
        CliCommand::Start(args) => start::run(&cli.common, args),
        _ => block_on(Threads::default(), run(cli)),
    };
    match result {
        Ok(()) => ExitCode::from(exit::DONE),
        Err(failure) => failure.report(),
    }
}

/// Runs a command on a new runtime. The process must exit afterwards.
fn block_on(threads: Threads, command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime =
        threads.runtime().map_err(|error| Failure::failed(format!("cannot start the event loop: {error}")))?;
    let result = runtime.block_on(command);
    // The exit ends the remaining tasks. Dropping them would wait for a pending read of standard input, and would reset a
    // node's open calls as `CANCELLED`, after which etcd's Go client resends a write that may have been applied.
    std::mem::forget(runtime);
    result
}

fn disk() -> Result<RealDisk, Failure> {
    RealDisk::new().map_err(|error| Failure::failed(format!("cannot start the disk's threads: {error}")))
}

async fn run(Cli { common, command, topic }: Cli) -> Result<(), Failure> {
    let reads_one_node = match &command {
        CliCommand::Node(args) => args.is_list(),
        CliCommand::User(args) => args.is_list(),
        CliCommand::Role(args) => args.is_list(),
        CliCommand::Rights(args) => args.is_list(),
        CliCommand::Recover(args) => args.is_show(),
        CliCommand::Leaders(args) => !args.follow,
        _ => false,
    };
    if let Err(failure) = run_command(&common, command).await {
        let failure = similar_topic::suggest(&common, topic.as_deref(), failure).await;
        return Err(outage::explained(&common, failure).await);
    }
    if reads_one_node {
        outage::warn_if_stale(&common).await;
    }
    Ok(())
}

async fn run_command(common: &Common, command: CliCommand) -> Result<(), Failure> {
    match command {
        CliCommand::Up(args) => up::run(common, args).await,
        CliCommand::Start(_) => unreachable!("a node runs on its own runtime"),
        CliCommand::Status(args) => status::run(common, args).await,
        CliCommand::Node(args) => node::run(common, args).await,
        CliCommand::Topic(args) => topic::run(common, args).await,
        CliCommand::Partition(args) => partition::run(common, args).await,
        CliCommand::Append(args) => append::run(common, args).await,
        CliCommand::Read(args) => read::run(common, args).await,
        CliCommand::Work(args) => work::run(common, args).await,
        CliCommand::Consumers(args) => consumers::run(common, args).await,
        CliCommand::Transaction(args) => transaction::run(common, args).await,
        CliCommand::View(args) => view::run(common, args).await,
        CliCommand::Schema(args) => schema::run(common, args).await,
        CliCommand::Machine(args) => machine::run(common, args).await,
        CliCommand::Kv(args) => kv::run(common, args).await,
        CliCommand::Lock(args) => lock::lock(common, args).await,
        CliCommand::Elect(args) => lock::elect(common, args).await,
        CliCommand::Leaders(args) => leaders::run(common, args).await,
        CliCommand::Quota(args) => quota::run(common, args).await,
        CliCommand::Verify(args) => verify::run(common, args).await,
        CliCommand::Backup(args) => backup::run(common, args).await,
        CliCommand::Restore(args) => restore::run(common, args).await,
        CliCommand::Recover(args) => recover::run(common, args).await,
        CliCommand::Inspect(args) => inspect::run(common, args).await,
        CliCommand::Bench(args) => bench::run(common, args).await,
        CliCommand::Certificate(args) => certificate::run(common, args).await,
        CliCommand::User(args) => access::user::run(common, args).await,
        CliCommand::Role(args) => access::role::run(common, args).await,
        CliCommand::Grant(args) => access::grant::grant(common, args).await,
        CliCommand::Revoke(args) => access::grant::revoke(common, args).await,
        CliCommand::Rights(args) => access::rights::run(common, args).await,
        CliCommand::Completions(args) => completions::run(&args),
    }
}

#[cfg(test)]
mod tests;

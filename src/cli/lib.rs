//! The command line: parses, runs one command, and turns its outcome into an exit code.
//!
//! One file per command. Data goes to standard output, everything else to standard error. Progress is shown on a
//! terminal only. A broken pipe is not an error. Errors say what to do next.
//!
//! A release build optimises this crate for size. Code that handles every record belongs in `balsa-records` or
//! `balsa-bench`, and what the mirror also needs in `balsa-terminal`.

// Unlike the standard macros, these do not panic if standard error is closed.
#[macro_use(eprint, eprintln)]
extern crate balsa_terminal;

mod access;
mod append;
mod archive;
mod backup;
mod backup_location;
mod bench;
mod certificate;
mod child;
mod clients;
mod compaction;
mod completions;
mod config;
mod consumers;
mod defaults;
mod down;
mod fault;
mod fence;
mod habits;
mod help;
mod holders;
mod init;
mod inspect;
mod key;
mod kv;
mod leaders;
mod local;
mod lock;
mod locks;
mod logs;
mod machine;
mod manual;
mod moves;
mod new_cluster;
mod node;
mod node_tls;
mod observer;
mod outage;
mod partition;
mod quota;
mod read;
mod receipt;
mod recover;
mod requeue;
mod restore;
mod schema;
mod settings;
mod shards;
mod sim;
mod similar_topic;
mod start;
mod status;
mod topic;
mod transaction;
mod trim;
mod up;
mod verify;
mod view;
mod work;

use balsa_storage::disk::real::RealDisk;
use balsa_terminal::exit::{self, Failure};
use balsa_terminal::threads::Threads;
use balsa_terminal::{servers, Common};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::process::ExitCode;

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

#[derive(Debug, Subcommand)]
enum CliCommand {
    Up(up::UpArgs),
    Down(down::DownArgs),
    Logs(logs::LogsArgs),
    Start(start::StartArgs),
    Fault(fault::FaultArgs),
    Init(init::InitArgs),
    Config(config::ConfigArgs),
    Sim(sim::SimArgs),
    Status(status::StatusArgs),
    Node(node::NodeArgs),
    Topic(topic::TopicArgs),
    Partition(partition::PartitionArgs),
    #[command(visible_alias = "produce")]
    Append(Box<append::AppendArgs>),
    #[command(visible_alias = "consume")]
    Read(read::ReadArgs),
    Key(key::KeyArgs),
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
    Locks(locks::LocksArgs),
    Leaders(leaders::LeadersArgs),
    Clients(clients::ClientsArgs),
    Quota(quota::QuotaArgs),
    Verify(verify::VerifyArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Mirror(Box<balsa_mirror::MirrorArgs>),
    Archive(archive::ArchiveArgs),
    Recover(recover::RecoverArgs),
    Receipt(receipt::ReceiptArgs),
    Inspect(inspect::InspectArgs),
    Bench(bench::BenchArgs),
    Certificate(certificate::CertificateArgs),
    User(access::user::UserArgs),
    Role(access::role::RoleArgs),
    Issuer(access::issuer::IssuerArgs),
    /// Grant or deny permissions to a user or role
    Grant(access::grant::GrantArgs),
    /// Revoke permissions from a user or role
    Revoke(access::grant::GrantArgs),
    #[command(visible_alias = "acl")]
    Rights(access::rights::RightsArgs),
    Whoami(access::whoami::WhoamiArgs),
    Manual(manual::ManualArgs),
    Completions(completions::CompletionsArgs),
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
    if std::env::args_os().nth(1).is_some_and(|first| first == child::supervisor::ARGUMENT) {
        return child::supervisor::main(&Vec::from_iter(std::env::args_os().skip(2)));
    }
    if std::env::args_os().nth(1).is_some_and(|first| first == local::temporary::CLEANER_ARGUMENT) {
        return local::temporary::clean_up(std::env::args_os().nth(2).unwrap_or_default().as_ref());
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
        CliCommand::Sim(args) => sim::run(&cli.common, args),
        // A full pipe blocks the command's thread. Its connections must still be served, or their requests time out.
        CliCommand::Read(_) => Threads(Threads::default().0.max(2)).block_on(Box::pin(run(cli))),
        _ => Threads::default().block_on(Box::pin(run(cli))),
    };
    match result {
        Ok(()) => ExitCode::from(exit::DONE),
        Err(failure) => failure.report(),
    }
}

fn disk() -> Result<RealDisk, Failure> {
    RealDisk::new().map_err(|error| Failure::failed(format!("cannot start the disk's threads: {error}")))
}

async fn run(Cli { common, command, topic }: Cli) -> Result<(), Failure> {
    let reads_one_node = match &command {
        CliCommand::Node(args) => args.is_list(),
        CliCommand::User(args) => args.is_list(),
        CliCommand::Role(args) => args.is_list(),
        CliCommand::Issuer(args) => args.is_list(),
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
        CliCommand::Start(_) | CliCommand::Sim(_) => unreachable!("these do not use this runtime"),
        CliCommand::Down(args) => down::run(common, args).await,
        CliCommand::Logs(args) => logs::run(common, args).await,
        CliCommand::Fault(args) => fault::run(common, args).await,
        CliCommand::Init(args) => init::run(common, &args),
        CliCommand::Config(args) => config::run(common, &args).await,
        CliCommand::Status(args) => status::run(common, args).await,
        CliCommand::Node(args) => node::run(common, args).await,
        CliCommand::Topic(args) => topic::run(common, args).await,
        CliCommand::Partition(args) => partition::run(common, args).await,
        CliCommand::Append(args) => append::run(common, *args).await,
        CliCommand::Read(args) => read::run(common, args).await,
        CliCommand::Work(args) => work::run(common, args).await,
        CliCommand::Consumers(args) => consumers::run(common, args).await,
        CliCommand::Transaction(args) => transaction::run(common, args).await,
        CliCommand::View(args) => view::run(common, args).await,
        CliCommand::Schema(args) => schema::run(common, args).await,
        CliCommand::Machine(args) => machine::run(common, args).await,
        CliCommand::Key(args) => key::run(common, args).await,
        CliCommand::Kv(args) => kv::run(common, args).await,
        CliCommand::Lock(args) => lock::lock(common, args).await,
        CliCommand::Elect(args) => lock::elect(common, args).await,
        CliCommand::Locks(args) => locks::list(common, args).await,
        CliCommand::Leaders(args) => leaders::run(common, args).await,
        CliCommand::Clients(_) => clients::run(common).await,
        CliCommand::Quota(args) => quota::run(common, args).await,
        CliCommand::Verify(args) => verify::run(common, args).await,
        CliCommand::Backup(args) => backup::run(common, args).await,
        CliCommand::Restore(args) => restore::run(common, args).await,
        CliCommand::Recover(args) => recover::run(common, args).await,
        CliCommand::Receipt(args) => receipt::run(common, args).await,
        CliCommand::Archive(args) => Box::pin(archive::run(common, args)).await,
        CliCommand::Mirror(args) => balsa_mirror::run(common, *args).await,
        CliCommand::Inspect(args) => inspect::run(common, args).await,
        CliCommand::Bench(args) => bench::run(common, args).await,
        CliCommand::Certificate(args) => certificate::run(common, args).await,
        CliCommand::User(args) => access::user::run(common, args).await,
        CliCommand::Role(args) => access::role::run(common, args).await,
        CliCommand::Issuer(args) => access::issuer::run(common, args).await,
        CliCommand::Grant(args) => access::grant::grant(common, args).await,
        CliCommand::Revoke(args) => access::grant::revoke(common, args).await,
        CliCommand::Rights(args) => access::rights::run(common, args).await,
        CliCommand::Whoami(_) => access::whoami::run(common).await,
        CliCommand::Manual(args) => manual::run(&args),
        CliCommand::Completions(args) => completions::run(&args),
    }
}

#[cfg(test)]
mod tests;

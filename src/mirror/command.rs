//! The command line of `balsa mirror`.

use crate::notes::Notes;
use crate::promote::Purpose;
use crate::schemas::Schemas;
use crate::source::{ClientSettings, Source};
use crate::supervisor::Mirror;
use crate::{promote, status, verify, Result};
use balsa_client::{Client, ClientOptions};
use balsa_import::inventory::{parse_accepted, SourceKind, ACLS, OFFSETS, SCHEMAS};
use balsa_terminal::{values, Common, Running};
use clap::{Args, Subcommand};
use regex_lite::Regex;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// Long enough for the largest batch, and for a new topic to elect its leaders.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Copy topics from Kafka or Balsa, with their offsets
#[derive(Debug, Args)]
#[command(after_help = "\
--servers names the target, and --from the source. A mirrored topic is read-only
until it is promoted. See `balsa manual mirror`.

Examples:
  balsa mirror run --from kafka1:9092 --topics 'orders|payments.*'
  balsa mirror status
  balsa mirror promote --from kafka1:9092 --topics 'orders|payments.*'")]
pub struct MirrorArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Copy records, settings, committed offsets and schemas
    #[command(after_help = "\
It runs until it is stopped, or all its topics are promoted. You can kill it at
any time, and run several at once.

Examples:
  balsa mirror run --from kafka1:9092 --topics 'orders|payments.*'
  balsa mirror run --from-config client.properties --topics '.*' --dry-run")]
    Run {
        #[command(flatten)]
        copy: CopyArgs,
        /// Only show what would be copied, and what cannot be
        #[arg(long)]
        dry_run: bool,
        /// Exit after copying what the source has now
        #[arg(long, conflicts_with = "dry_run")]
        once: bool,
    },
    /// Show the state and lag of mirrored topics
    #[command(after_help = "Examples:\n  balsa mirror status\n  balsa mirror status --topics orders --partitions")]
    Status {
        /// Only these topics
        #[arg(long, value_name = "REGEX", default_value = ".*", value_parser = Pattern::parse)]
        topics: Pattern,
        /// Show each partition
        #[arg(long)]
        partitions: bool,
        /// Show only what a promotion would lack; exit with 8 if anything
        #[arg(long, conflicts_with = "partitions")]
        check: bool,
    },
    /// Finish the copy, and make the topics writable
    #[command(after_help = "\
Except in a drill, stop the source's producers and consumers first. Nothing
keeps them from using Kafka afterwards. From Balsa, say --move or --drill.
A promotion cannot be undone. If it is interrupted, repeat it.

Examples:
  balsa mirror promote --from kafka1:9092 --topics 'orders|payments.*'
  balsa mirror promote --from east1:7400 --topics '.*' --move
  balsa mirror promote --force --topics '.*'")]
    Promote {
        #[command(flatten)]
        copy: CopyArgs,
        /// The source is gone: give up what is not copied
        #[arg(long)]
        force: bool,
        /// The applications move here: a Balsa source then refuses appends
        #[arg(long = "move", conflicts_with_all = ["force", "drill"])]
        is_move: bool,
        /// The source stays in use: copy what it has now, and leave it alone
        #[arg(long, conflicts_with = "force")]
        drill: bool,
        /// How long to wait for the source to be unused
        #[arg(long, value_name = "TIME", default_value = "60s", value_parser = values::duration)]
        wait: Duration,
    },
    /// Let topics that have moved away accept appends again
    #[command(after_help = "\
Run this against the source of `promote --move`, to go back to it. Records that
the other cluster has taken since are not here.

Example:
  balsa mirror reopen --topics 'orders|payments.*'")]
    Reopen {
        /// The topics; it must match whole names
        #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
        topics: Pattern,
    },
    /// Compare the records of both sides, offset by offset
    #[command(after_help = "\
Both sides can be in use. The exit code is 7 if they differ.

Example:
  balsa mirror verify --from kafka1:9092 --topics 'orders|payments.*'")]
    Verify {
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Delete copies, so that the mirror starts them afresh
    #[command(after_help = "\
This also deletes their committed offsets. Promoted topics are never deleted.

Example:
  balsa mirror reset --topics orders --force")]
    Reset {
        /// The topics; it must match whole names
        #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
        topics: Pattern,
        /// Delete them, instead of only listing them
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// The source's servers, as host:port
    #[arg(long, value_name = "LIST")]
    from: Option<String>,
    /// Kafka's client.properties for the source
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// The topics; it must match whole names
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    pub topics: Pattern,
    /// Leave these topics out
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    exclude_topics: Option<Pattern>,
}

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// The source's schema registry, or `none`
    ///
    /// The default is schema.registry.url in --from-config, or the source itself if it is Balsa.
    #[arg(long, value_name = "URL")]
    from_registry: Option<String>,
    /// Copy only these groups' offsets
    #[arg(long, value_name = "REGEX", default_value = ".*", value_parser = Pattern::parse)]
    pub groups: Pattern,
    /// Leave these groups out
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    exclude_groups: Option<Pattern>,
    /// Do without something that is missing
    ///
    /// AREA is topics, offsets, schemas, acls, sessions, fences or source. The report gives the names. You can repeat this option.
    #[arg(long, value_name = "AREA[:NAME]", value_parser = |text: &str| parse_accepted(text, SourceKind::Balsa))]
    pub accept: Vec<String>,
    /// Copy all ACLs too
    #[arg(long)]
    pub acls: bool,
    /// Read at most this many bytes a second: 50MB
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub rate: Option<u64>,
    /// Replicas of new topics [default: 3]
    #[arg(long, value_name = "N", value_parser = values::replication())]
    pub replication: Option<u32>,
    /// Continue although deleted keys may remain
    ///
    /// Otherwise a compacted partition stops if the source has dropped tombstones that were not copied.
    #[arg(long)]
    pub ignore_deletes: bool,
    /// Skip records above 16 MiB
    ///
    /// They are reported as missed. Otherwise their partition stops.
    #[arg(long, hide_short_help = true)]
    pub skip_large: bool,
    /// Copy records from before 1970 without their timestamps
    #[arg(long, hide_short_help = true)]
    pub clear_old_timestamps: bool,
}

/// A regular expression for whole names.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    pub text: String,
    whole: Regex,
    except: Option<Regex>,
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Pattern, String> {
        let whole = Regex::new(text).and_then(|_| Regex::new(&format!("(?s)^(?:{text})$")));
        let invalid = |error| format!("{error}; use a regular expression, such as '.*' or 'orders|payments.*'");
        Ok(Pattern { text: text.into(), whole: whole.map_err(invalid)?, except: None })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.whole.is_match(name) && !self.except.as_ref().is_some_and(|except| except.is_match(name))
    }
}

fn rate(text: &str) -> Result<u64, String> {
    values::bytes(text.trim_end_matches("/s"))?.0.filter(|rate| *rate > 0).ok_or("use a size such as 50MB".into())
}

impl SourceArgs {
    pub async fn connect(&self) -> Result<Source> {
        Source::connect(ClientSettings::load(self.from.as_deref(), self.from_config.as_deref())?).await
    }
}

impl CopyArgs {
    /// Whether an item is outside of these options, without being excluded by name.
    pub fn overlooks(&self, area: &str, name: &str, has_registry: bool) -> bool {
        match area {
            OFFSETS => !name.is_empty() && !self.groups.whole.is_match(name),
            SCHEMAS => !has_registry && self.from_registry.is_none(),
            area => area == ACLS && !self.acls && !crate::acls::is_exposure(name),
        }
    }

    async fn connect(mut self, target: Client) -> Result<Mirror> {
        let source = self.source.connect().await?;
        let notes = Rc::new(Notes::new(target.clone(), &source.cluster));
        let schemas = Schemas::of(&source, self.from_registry.as_deref(), &target, notes.clone())?;
        self.groups.except = self.exclude_groups.take().map(|pattern| pattern.whole);
        Ok(Mirror::new(source, target, schemas, notes, self))
    }
}

/// Boxed, so that its code is compiled and optimised in this crate.
#[must_use]
pub fn run(common: &Common, mut args: MirrorArgs) -> Running<'_> {
    Box::pin(async move {
        let (timeout, attempt_timeout) = (common.timeout, ATTEMPT_TIMEOUT);
        let target = common.client_with(ClientOptions { timeout, attempt_timeout, ..ClientOptions::default() })?;
        if let Verb::Run { copy: CopyArgs { source, .. }, .. }
        | Verb::Promote { copy: CopyArgs { source, .. }, .. }
        | Verb::Verify { source } = &mut args.verb
        {
            source.topics.except = source.exclude_topics.take().map(|pattern| pattern.whole);
        }
        match args.verb {
            Verb::Run { copy, dry_run: true, .. } => copy.connect(target).await?.dry_run(common).await,
            Verb::Run { copy, once, .. } => copy.connect(target).await?.run(once).await,
            Verb::Status { topics, check: true, .. } => status::check(common, &target, &topics).await,
            Verb::Status { topics, partitions, .. } => status::show(common, &target, &topics, partitions).await,
            Verb::Promote { copy, force: true, .. } => promote::force(common, &target, &copy.source).await,
            Verb::Reopen { topics } => promote::reopen(common, &target, &topics).await,
            Verb::Promote { copy, wait, is_move, drill, .. } => {
                let purpose =
                    [(is_move, Purpose::Move), (drill, Purpose::Drill)].into_iter().find(|it| it.0).map(|it| it.1);
                let advised = |failure: balsa_terminal::exit::Failure| {
                    failure.advised("if the source is gone for good, add --force")
                };
                copy.connect(target).await.map_err(advised)?.promote(common, wait, purpose).await
            }
            Verb::Verify { source } => verify::run(common, &source.connect().await?, &target, &source.topics).await,
            Verb::Reset { topics, force } => status::reset(common, &target, &topics, force).await,
        }
    })
}

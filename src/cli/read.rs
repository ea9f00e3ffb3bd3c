//! `balsa read`: prints records from any offset, and optionally follows the log.
//!
//! `balsa_records::read` reads, filters and prints them.

use balsa_records::read::{print_records, ReadOptions};
use balsa_schema::Filter;
use balsa_terminal::exit::Failure;
use balsa_terminal::place::OffsetArgument;
use balsa_terminal::Common;
use clap::Args;

/// Print a topic's records, one per line
#[derive(Debug, Args)]
#[command(after_help = "\
Without --partition, all partitions are interleaved; order is kept within each.
-o json prints one line per record:
  {\"topic\",\"partition\",\"offset\",\"timestamp\",\"create_time\",\"key\",\"value\"}
timestamp is the log append time and create_time the producer's time, both in
milliseconds. If the key or value is not UTF-8, both are base64 and the line has
\"encoding\":\"base64\". Headers appear as \"headers\":[{\"key\",\"value\"}].
`balsa append --json` accepts this format.

--as NAME resumes at the committed offsets of a consumer group (see `balsa
consumers`). --from then applies only where no offset is committed.

--from and --until take an offset, earliest, latest, or a time:
  10m, \"3 hours ago\", yesterday        relative to now
  \"2026-12-21 19:35:43 +0100\"          the zone is optional on a machine in UTC
  \"$(date)\", @1797881743               the output of `date`, or Unix time

Examples:
  balsa read access | sort
  balsa read access --follow --from latest
  balsa read access --last 20 --follow
  balsa read access --partition 2 --from 1000 --count 10 -o json
  balsa read access --as billing --follow
  balsa read orders --decode
  balsa read orders --decode --where 'customer.country = NO AND total > 200'
  balsa read access --from 1h --until 15m --print-key")]
pub(super) struct ReadArgs {
    /// The topic
    topic: String,
    /// Only this partition
    #[arg(long, short, value_name = "N")]
    partition: Option<u32>,
    /// Start at earliest, latest, an offset or a time
    #[arg(
        long,
        visible_alias = "offset",
        value_name = "WHERE",
        default_value = "earliest",
        allow_hyphen_values = true
    )]
    from: String,
    /// Same as --from earliest, the default
    #[arg(long, conflicts_with_all = ["from", "last"])]
    from_beginning: bool,
    /// Stop before an offset or a time
    ///
    /// The record at that offset is not printed, nor is any that was appended at or after that time. It excludes --last
    /// and --follow.
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, conflicts_with_all = ["last", "follow"])]
    until: Option<String>,
    /// Print the last N records across all partitions
    ///
    /// They are chosen by log append time and printed oldest first. With several partitions, they are buffered in
    /// memory. --follow continues after them, like `tail -f`.
    #[arg(long, value_name = "N", conflicts_with = "from")]
    last: Option<u64>,
    /// Resume from and commit to this consumer group
    #[arg(long = "as", short = 'g', visible_alias = "group", value_name = "NAME", conflicts_with = "last")]
    group: Option<String>,
    /// With --as, continue although unread records were trimmed
    ///
    /// Without this option, the command exits with code 3.
    #[arg(long, requires = "group", hide_short_help = true)]
    skip_trimmed: bool,
    /// Wait for new records until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Exit after this many records
    #[arg(long, short = 'n', alias = "max-messages", value_name = "N")]
    count: Option<u64>,
    /// Print the key and a tab before each value
    #[arg(long)]
    print_key: bool,
    /// Also print partition, offset, time and key
    ///
    /// They precede each value, separated by tabs.
    #[arg(long, short)]
    verbose: bool,
    /// Print records that have a schema as JSON
    ///
    /// Other keys and values are printed unchanged. So is a value that cannot be decoded, but with a warning, and the
    /// command finally exits with code 1. See `balsa schema`.
    #[arg(long)]
    decode: bool,
    /// Print only the records that match
    ///
    /// A filter is text to find, or compares fields of the value, `key` or `headers.NAME` with = != < <= > >= or : (contains).
    /// Combine them with AND, OR, NOT and parentheses. It sees decoded records. --count counts matches; --last and --as
    /// count all records.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<Filter>,
    /// Allow a stale read, which needs no majority
    #[arg(long)]
    stale: bool,
}

pub(super) async fn run(common: &Common, args: ReadArgs) -> Result<(), Failure> {
    let from = OffsetArgument::parse("--from", if args.from_beginning { "earliest" } else { &args.from })?;
    let until = args.until.as_deref().map(|text| OffsetArgument::parse("--until", text)).transpose()?;
    let client = common.client()?;
    if args.follow {
        client.keep_discovering();
    }
    let partitions = from.partitions(&client, &args.topic, args.partition).await?;
    if let Some(until) = &until {
        until.partitions(&client, &args.topic, args.partition).await?; // an offset needs a single partition
    }
    let until = until.map(|until| until.at);
    let options = ReadOptions {
        topic: args.topic,
        partition: args.partition,
        last: args.last,
        group: args.group,
        skip_trimmed: args.skip_trimmed,
        follow: args.follow,
        count: args.count,
        print_key: args.print_key,
        verbose: args.verbose,
        decode: args.decode,
        filter: args.filter,
        stale: args.stale,
    };
    print_records(common, client, options, (from, until, partitions)).await
}

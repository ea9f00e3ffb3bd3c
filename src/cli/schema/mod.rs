//! `balsa schema`: manages the schema registry.

mod source;

use balsa_client::RegistryVerb::{Delete, Put, Query, Register};
use balsa_records::schema::registry::{escaped, RegistryClient, SubjectVersion};
use balsa_schema::Format;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Table};
use balsa_terminal::Common;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{json, Value};
use source::SourceArgs;

const LEVELS: [&str; 7] =
    ["backward", "backward-transitive", "forward", "forward-transitive", "full", "full-transitive", "none"];

/// Manage Avro, Protobuf and JSON schemas
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
A subject is a list of versions that must stay compatible. Kafka serializers
reach the same registry with schema.registry.url=http://HOST:7400.

Examples:
  balsa schema register orders-value order.avsc
  balsa append orders --schema orders-value < orders.jsonl
  balsa read orders --decode")]
pub(super) struct SchemaArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the subjects, or the versions of one
    #[command(after_help = "Examples:\n  balsa schema list\n  balsa schema list orders-value")]
    List {
        /// List this subject's versions
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        /// Include soft-deleted ones
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema
    #[command(after_help = "\
-o json adds its id, format and references.

Examples:
  balsa schema get orders-value
  balsa schema get orders-value 2
  balsa schema get --id 7")]
    Get(GetArgs),
    /// Add a schema to a subject, if it is compatible
    #[command(after_help = "\
If the subject has the schema already, nothing changes. Exits with code 2 if the
schema is invalid, and 4 if it is incompatible.

Examples:
  balsa schema register orders-value order.avsc
  balsa schema register bills-value bill.proto --reference money.proto=money:1
  balsa schema register clicks-value --format json < click.txt")]
    Register(SourceArgs),
    /// Test whether a schema is compatible, without registering it
    #[command(after_help = "\
Exits with code 2 if the schema is invalid, and 4 if it is incompatible. Any
valid schema is compatible with a subject that has no versions.

Example:
  balsa schema check orders-value order.avsc")]
    Check(SourceArgs),
    /// Show or set the compatibility level
    #[command(after_help = "\
Examples:
  balsa schema compatibility orders-value --set full
  balsa schema compatibility orders-value --reset
  balsa schema compatibility")]
    Compatibility(LevelArgs),
    /// Delete one version of a subject, or all
    #[command(after_help = "\
By default the deletion is soft: existing records can still be decoded.

Examples:
  balsa schema delete orders-value 2
  balsa schema delete orders-value all --permanent")]
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
struct GetArgs {
    /// The subject
    #[arg(required_unless_present = "id", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// A version number, or latest
    #[arg(value_name = "VERSION", default_value = "latest", value_parser = version_or("latest"))]
    number: VersionArgument,
    /// Select the schema by its id instead
    #[arg(long, conflicts_with = "subject")]
    id: Option<u32>,
    /// Include soft-deleted versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, Args)]
struct LevelArgs {
    /// The subject [default: the level for subjects without their own]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// backward, forward or full, each also with -transitive; or none
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    set: Option<String>,
    /// Remove the subject's own level
    #[arg(long, requires = "subject", conflicts_with = "set")]
    reset: bool,
}

#[derive(Debug, Args)]
struct DeleteArgs {
    /// The subject
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// A version number, or all
    #[arg(value_name = "VERSION", value_parser = version_or("all"))]
    number: VersionArgument,
    /// Forget the schema; its records can no longer be decoded
    #[arg(long)]
    permanent: bool,
}

/// A version number, or `None` for the word that the command accepts instead.
#[derive(Clone, Copy, Debug)]
struct VersionArgument(Option<u32>);

fn version_or(word: &'static str) -> impl Fn(&str) -> Result<VersionArgument, String> + Clone + Send + Sync {
    move |text: &str| match text.parse::<u32>() {
        Ok(number @ 1..) => Ok(VersionArgument(Some(number))),
        _ if text == word => Ok(VersionArgument(None)),
        _ => Err(format!("write a number from 1, or {word}")),
    }
}

/// The command line's spelling of a level such as `FULL_TRANSITIVE`.
fn level_name(level: &str) -> String {
    level.to_lowercase().replace('_', "-")
}

fn parse_level(text: &str) -> Result<String, String> {
    let level = level_name(text);
    LEVELS.contains(&level.as_str()).then_some(level).ok_or_else(|| format!("write one of {}", LEVELS.join(", ")))
}

fn format_name(format: Format) -> &'static str {
    match format {
        Format::Avro => "avro",
        Format::Protobuf => "protobuf",
        Format::Json => "json",
    }
}

pub(super) async fn run(common: &Common, args: SchemaArgs) -> Result<(), Failure> {
    let registry = &RegistryClient(common.client()?);
    match args.verb {
        Verb::List { subject: None, deleted } => list_subjects(common, registry, deleted).await,
        Verb::List { subject: Some(subject), deleted } => list_versions(common, registry, &subject, deleted).await,
        Verb::Get(args) => get(common, registry, args).await,
        Verb::Register(source) => register(common, registry, &source).await,
        Verb::Check(source) => check(common, registry, &source).await,
        Verb::Compatibility(args) => compatibility(common, registry, args).await,
        Verb::Delete(args) => delete(common, registry, args).await,
    }
}

async fn list_subjects(common: &Common, registry: &RegistryClient, deleted: bool) -> Result<(), Failure> {
    let subjects: Vec<String> = registry.get(&format!("/subjects?deleted={deleted}")).await?;
    let mut out = common.out();
    if subjects.is_empty() && !out.is_json() {
        eprintln!("no subjects; `balsa schema register SUBJECT FILE` creates one");
    }
    subjects.iter().try_for_each(|subject| out.print(json!({"subject": subject}), subject))?;
    Ok(out.flush()?)
}

async fn list_versions(
    common: &Common,
    registry: &RegistryClient,
    subject: &str,
    deleted: bool,
) -> Result<(), Failure> {
    let numbers: Vec<u32> = registry.get(&format!("/subjects/{}/versions?deleted={deleted}", escaped(subject))).await?;
    let (mut table, mut lines) = (Table::new(&["VERSION", "ID", "FORMAT"]), Vec::new());
    for number in numbers {
        let SubjectVersion { version, id, definition } = registry.version(subject, Some(number), true).await?;
        let format = format_name(definition.format);
        table.row(&[&version, &id, &format]);
        lines.push(json!({"subject": subject, "version": version, "id": id, "format": format}));
    }
    common.print_list(lines, &table)
}

async fn get(common: &Common, registry: &RegistryClient, args: GetArgs) -> Result<(), Failure> {
    let (version, id, definition) = match args.id {
        Some(id) => (None, id, registry.by_id(id).await?),
        None => {
            let found =
                registry.version(args.subject.as_deref().unwrap_or_default(), args.number.0, args.deleted).await?;
            (Some(found.version), found.id, found.definition)
        }
    };
    let json = json!({
        "subject": args.subject, "version": version, "id": id, "format": format_name(definition.format),
        "references": definition.references, "schema": definition.schema,
    });
    common.print(json, definition.schema.trim_end())
}

async fn register(common: &Common, registry: &RegistryClient, source: &SourceArgs) -> Result<(), Failure> {
    let (subject, definition) = (&source.subject, source.definition(registry).await?);
    let (path, query, body) =
        (format!("/subjects/{}", escaped(subject)), source.normalize_parameter(), json!(definition));
    let registered = registry.call::<Value>(Register, &format!("{path}/versions?{query}"), Some(&body)).await;
    registered.map_err(|failure| failure.about(&source.description(definition.format)))?;
    // Only a lookup returns the version.
    let found = registry.call(Query, &format!("{path}?{query}"), Some(&body)).await;
    let SubjectVersion { id, version, .. } =
        found.map_err(|failure| failure.about("registered, but cannot look up the version").turned_unknown())?;
    let json = json!({"subject": subject, "version": version, "id": id, "format": format_name(definition.format)});
    common.print(json, &format!("registered as version {version} of {subject}, with id {id}"))
}

async fn check(common: &Common, registry: &RegistryClient, source: &SourceArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Checked {
        is_compatible: bool,
        #[serde(default)]
        messages: Vec<String>,
    }
    let (subject, definition) = (&source.subject, source.definition(registry).await?);
    let versions = format!("/subjects/{}/versions", escaped(subject));
    let path = format!("/compatibility{versions}?verbose=true&{}", source.normalize_parameter());
    let response = registry.call(Query, &path, Some(&json!(definition))).await;
    let Checked { is_compatible, messages } =
        response.map_err(|failure| failure.about(&source.description(definition.format)))?;
    let json = json!({"subject": subject, "compatible": is_compatible, "problems": messages});
    if !is_compatible {
        // A closed pipe must not turn this result into a success.
        let _ = common.print(json, &messages.join("\n"));
        return Err(Failure::precondition(format!("the schema is incompatible with {subject}")));
    }
    // A mistyped subject would otherwise pass unnoticed.
    if registry.get::<Value>(&versions).await.is_err_and(|failure| failure.is_not_found()) {
        eprintln!("balsa: {subject} has no versions, so any valid schema is compatible");
    }
    common.print(json, &format!("compatible with {subject}"))
}

async fn compatibility(common: &Common, registry: &RegistryClient, args: LevelArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Config {
        #[serde(alias = "compatibilityLevel")]
        compatibility: String,
    }
    let path = args.subject.as_ref().map_or_else(|| "/config".to_owned(), |name| format!("/config/{}", escaped(name)));
    if args.reset {
        delete_if_present(registry, &path).await?;
    }
    let config: Config = match args.set.map(|level| level.to_uppercase().replace('-', "_")) {
        Some(level) => registry.call(Put, &path, Some(&json!({"compatibility": level}))).await?,
        None => registry.get(&format!("{path}?defaultToGlobal=true")).await?,
    };
    let level = level_name(&config.compatibility);
    common.print(json!({"subject": args.subject, "compatibility": level}), &level)
}

async fn delete(common: &Common, registry: &RegistryClient, args: DeleteArgs) -> Result<(), Failure> {
    let DeleteArgs { subject, number: VersionArgument(number), permanent } = args;
    let mut path = format!("/subjects/{}", escaped(&subject));
    path.extend(number.map(|number| format!("/versions/{number}")));
    if permanent {
        // The registry requires a soft deletion first.
        delete_if_present(registry, &path).await?;
        path.push_str("?permanent=true");
    }
    let versions: Vec<u32> = match number {
        Some(_) => vec![registry.call(Delete, &path, None).await?],
        None => registry.call(Delete, &path, None).await?,
    };
    let what = number.map_or_else(|| counted(versions.len() as u64, "version"), |number| format!("version {number}"));
    let text = format!("{} {what} of {subject}", if permanent { "permanently deleted" } else { "soft-deleted" });
    common.print(json!({"subject": subject, "versions": versions, "permanent": permanent}), &text)
}

async fn delete_if_present(registry: &RegistryClient, path: &str) -> Result<(), Failure> {
    match registry.call::<Value>(Delete, path, None).await {
        Err(failure) if !failure.is_not_found() => Err(failure),
        _ => Ok(()),
    }
}

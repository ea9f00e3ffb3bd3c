//! `balsa grant` and `balsa revoke`: parse permissions, and add or remove them.

use super::change;
use balsa_access::{check_name, AccessChange, Kind, Names, Operation, Permission, Right, Subject};
use balsa_state::access::check_topics;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "\
A name that ends with * matches by prefix; it is not a regular expression.
'[a,b)' is a key range. A deny rule overrides every allow rule. `revoke` takes
the same arguments as `grant`, and fails if the permission does not exist.

Examples:
  balsa grant billing read topic 'orders.*' group billing
  balsa grant role:apps read,write keys '/app/*'
  balsa grant monitoring describe cluster
  balsa grant --deny '*' delete topic orders")]
pub struct GrantArgs {
    /// A user, role:NAME, or '*' for all users; with --deny also 'ISSUER:*'
    #[arg(value_parser = subject)]
    who: Subject,
    /// Comma-separated: read, write, create, delete, alter, describe, describe-configs, alter-configs, backup, all
    operations: String,
    /// One or more of: topic NAME, group NAME, transactional-id NAME, subject NAME, keys NAME, cluster
    #[arg(required = true)]
    things: Vec<String>,
    /// Deny the operations instead of allowing them
    #[arg(long)]
    deny: bool,
    /// Match names exactly, even if they end with * or look like a range
    #[arg(long)]
    literal: bool,
}

pub(crate) async fn grant(common: &Common, args: GrantArgs) -> Result<(), Failure> {
    let (rights, client) = (args.rights().map_err(Failure::usage)?, common.client()?);
    for Permission { kind, names, .. } in rights.iter().map(|right| &right.permission) {
        if *kind == Kind::Topic {
            check_topics(names).map_err(Failure::usage)?;
        } else if matches!(kind, Kind::Group | Kind::TransactionalId) && *names == Names::one("*") {
            return Err(Failure::usage(format!(
                "Kafka's tools would show a permission on the {kind} named * as applying to all {kind}s"
            )));
        } else if !args.literal && names.start().contains(&b'*') {
            eprintln!("balsa: a * is a wildcard only at the end of a name; elsewhere in '{names}' it is an ordinary character");
        }
    }
    let rules = client.describe_access().await?;
    let stranger = match &args.who {
        Subject::User(name) if super::is_external(&rules, name) => None,
        Subject::User(name) if !rules.users.iter().any(|user| *user.name == **name) => Some(name.to_string()),
        _ => None,
    };
    if let Some(name) = stranger.as_ref().filter(|name| rules.roles.contains(name)) {
        return Err(Failure::usage(format!("{name} is a role, not a user: write role:{name}")));
    }
    let done: Vec<String> = rights.iter().map(ToString::to_string).collect();
    change(common, &client, &rights.into_iter().map(AccessChange::Grant).collect::<Vec<_>>(), &done.join("\n")).await?;
    if let Some(note) = super::denied::limitation(&rules, &args.who, args.deny) {
        eprintln!("balsa: {note}");
    }
    if let Some(name) = stranger {
        eprintln!(
            "balsa: there is no user {name}; the permission applies to a certificate, or a later user, of that name"
        );
    }
    Ok(())
}

pub(crate) async fn revoke(common: &Common, args: GrantArgs) -> Result<(), Failure> {
    let rights = args.rights().map_err(Failure::usage)?;
    let done: Vec<String> = rights.iter().map(|right| format!("revoked: {right}")).collect();
    let changes: Vec<AccessChange> = rights.into_iter().map(AccessChange::Revoke).collect();
    change(common, &common.client()?, &changes, &done.join("\n")).await
}

impl GrantArgs {
    fn rights(&self) -> Result<Vec<Right>, String> {
        let operations: Vec<Operation> = self.operations.split(',').map(operation).collect::<Result<_, _>>()?;
        let (mut words, mut rights) = (self.things.iter(), Vec::new());
        while let Some(word) = words.next() {
            let kind = kind(word)?;
            let names = match kind {
                Kind::Cluster => Names::ALL,
                _ => match words.next().ok_or(format!("a name must follow {word:?}"))? {
                    name if self.literal => Names::one(name),
                    name => names(kind, name),
                },
            };
            let all_of_keys = kind == Kind::Keys && operations.contains(&Operation::All);
            for &operation in if all_of_keys { &[Operation::Read, Operation::Write] } else { &operations[..] } {
                let permission = Permission { kind, names: names.clone(), operation };
                permission.check()?;
                rights.push(Right { subject: self.who.clone(), permission, denies: self.deny });
            }
        }
        rights.sort();
        rights.dedup();
        Ok(rights)
    }
}

fn subject(text: &str) -> Result<Subject, String> {
    match text.split_once(':') {
        Some(("role" | "Role", name)) => check_name(name).map(Subject::Role),
        Some(("user" | "User", name)) => format!("User:{name}").parse(),
        _ => format!("User:{text}").parse(),
    }
}

fn operation(word: &str) -> Result<Operation, String> {
    let known = "read, write, create, delete, alter, describe, describe-configs, alter-configs, backup and all";
    Operation::from_str_name(&word.trim().to_uppercase().replace('-', "_"))
        .ok_or_else(|| format!("unknown operation {word:?}; the operations are {known}"))
}

fn kind(word: &str) -> Result<Kind, String> {
    match word.to_lowercase().trim_end_matches('s') {
        "topic" => Ok(Kind::Topic),
        "group" => Ok(Kind::Group),
        "transactional-id" => Ok(Kind::TransactionalId),
        "subject" => Ok(Kind::Subject),
        "key" => Ok(Kind::Keys),
        "cluster" => Ok(Kind::Cluster),
        _ => Err(format!(
            "expected topic, group, transactional-id, subject, keys or cluster, found {word:?}; a name with * needs quotes in a shell"
        )),
    }
}

fn names(kind: Kind, text: &str) -> Names {
    let range = text.strip_prefix('[').and_then(|text| text.strip_suffix(')')?.split_once(','));
    if let Some((start, end)) = range.filter(|_| kind == Kind::Keys) {
        return Names::from_range(start.as_bytes(), if end.is_empty() { &[0] } else { end.as_bytes() });
    }
    text.strip_suffix('*').map_or_else(|| Names::one(text), |prefix| Names::Prefix(prefix.to_owned().into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    fn read(line: &str) -> Result<Vec<String>, String> {
        let mut words = line.split(' ').map(str::to_owned);
        let (who, operations) = (subject(&words.next().unwrap())?, words.next().unwrap());
        let rights = GrantArgs { who, operations, things: words.collect(), deny: false, literal: false }.rights()?;
        Ok(rights.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn rights_are_read_as_people_write_them() {
        assert_eq!(
            read("a Read topics o.* group g").unwrap(),
            ["User:a may read topic 'o.*'", "User:a may read group 'g'"]
        );
        assert_eq!(read("role:r all key [a,b)").unwrap(), ["Role:r may read keys 'a*'", "Role:r may write keys 'a*'"]);
        assert_eq!(read("* alter-configs cluster").unwrap(), ["User:* may alter-configs cluster"]);
        assert_eq!(read("a write transactional-id t-*").unwrap(), ["User:a may write transactional-id 't-*'"]);
        for (line, why) in [
            ("a read topic", "a name must follow"),
            ("a read topic Cargo.lock Cargo.toml", "needs quotes"),
            ("a consume topic t", "unknown operation"),
            ("a delete keys k", "read and write"),
            ("a read keys [b,a)", "is empty"),
            ("a backup topic t", "only the cluster"),
        ] {
            assert!(read(line).unwrap_err().contains(why), "{line}");
        }
    }

    #[test]
    fn what_is_shown_of_keys_is_read_as_the_same_keys() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let text: String =
                (0..rng.gen_range(1..7)).map(|_| ['[', ')', ',', '*', 'a', 'b', 'é'][rng.gen_range(0..7)]).collect();
            let keys = names(Kind::Keys, &text);
            assert_eq!(names(Kind::Keys, &keys.to_string()), keys, "{text}");
            let one = Names::one(&text);
            assert!(one.is_ambiguous() || names(Kind::Keys, &one.to_string()) == one, "{text}");
        }
    }
}

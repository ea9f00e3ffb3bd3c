//! The list of all state that belongs to a topic or protects it, and what each kind of import does with it. Pure.
//!
//! `--accept` takes its names from here, and `docs/mirror.md` its table. `PartitionMachine::guards` is the same check for a
//! partition's own state.

/// The names under which findings are reported, and accepted.
pub const RECORDS: &str = "records";
pub const TOPICS: &str = "topics";
pub const OFFSETS: &str = "offsets";
pub const SCHEMAS: &str = "schemas";
pub const ACLS: &str = "acls";
pub const SESSIONS: &str = "sessions";
pub const FENCES: &str = "fences";
pub const SOURCE: &str = "source";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SourceKind {
    Kafka,
    Balsa,
    Backup,
    Archive,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Item {
    Records,
    Settings,
    CommittedOffsets,
    Queues,
    Schemas,
    Permissions,
    RemovedUsers,
    SessionsAndKeys,
    Fences,
    AppendTimes,
    RightToWrite,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Treatment {
    /// If that fails, the import is refused until this is accepted.
    Carried(&'static str),
    /// The same, but only with an option.
    CarriedWith(&'static str, &'static str),
    /// The import is refused if it would matter, until this is accepted.
    Checked(&'static str),
    /// How the import deals with it, without an acceptance.
    Other(&'static str),
    /// Such a source has none.
    Absent,
}

impl Item {
    const ALL: [Item; 11] = [
        Item::Records,
        Item::Settings,
        Item::CommittedOffsets,
        Item::Queues,
        Item::Schemas,
        Item::Permissions,
        Item::RemovedUsers,
        Item::SessionsAndKeys,
        Item::Fences,
        Item::AppendTimes,
        Item::RightToWrite,
    ];

    fn treatment(self, source: SourceKind) -> Treatment {
        use SourceKind::{Archive, Backup, Balsa, Kafka};
        use Treatment::{Absent, Carried, CarriedWith, Checked, Other};
        match (self, source) {
            (Item::Records, _) => Other("carried"),
            (Item::Settings, Kafka | Balsa) => Carried(TOPICS),
            (Item::Settings, Backup | Archive) => Other("carried, except retention"),
            (Item::CommittedOffsets | Item::Queues, Kafka | Balsa) => Carried(OFFSETS),
            (Item::CommittedOffsets, Backup) => Other("carried with `--with-groups`"),
            (Item::Queues, Backup) => Other("reported"),
            (Item::CommittedOffsets | Item::Queues | Item::Schemas, Archive) => Absent,
            (Item::Schemas, Kafka) => CarriedWith("--from-registry", SCHEMAS),
            (Item::Schemas, Balsa) => Carried(SCHEMAS),
            (Item::Schemas, Backup) => Other("checked; `--force`"),
            (Item::Permissions, Kafka | Balsa) | (Item::RemovedUsers, Balsa) => CarriedWith("--acls", ACLS),
            (Item::Permissions, Backup | Archive) => Checked(ACLS),
            (Item::RemovedUsers, Kafka | Backup | Archive) => Absent,
            (Item::SessionsAndKeys | Item::Fences, Kafka) => Absent,
            (Item::SessionsAndKeys, Balsa | Backup | Archive) => Carried(SESSIONS),
            (Item::Fences, Balsa | Backup | Archive) => Carried(FENCES),
            (Item::AppendTimes, Kafka) => Other("none; timestamps stand in"),
            (Item::AppendTimes, Balsa | Backup | Archive) => Other("carried"),
            (Item::RightToWrite, Kafka) => Other("none; the source stays writable"),
            (Item::RightToWrite, Balsa) => CarriedWith("--move", SOURCE),
            (Item::RightToWrite, Backup | Archive) => Absent,
        }
    }
}

impl Treatment {
    fn area(self) -> Option<&'static str> {
        match self {
            Treatment::Carried(area) | Treatment::CarriedWith(_, area) | Treatment::Checked(area) => Some(area),
            Treatment::Other(_) | Treatment::Absent => None,
        }
    }
}

/// Checks a value of `--accept`: `AREA` or `AREA:NAME`.
///
/// # Errors
/// The areas that such a source has, if it is none of them.
pub fn parse_accepted(text: &str, source: SourceKind) -> Result<String, String> {
    let mut areas = Vec::from_iter(Item::ALL.into_iter().filter_map(|item| item.treatment(source).area()));
    areas.dedup();
    match areas.contains(&text.split_once(':').map_or(text, |(area, _)| area)) {
        true => Ok(text.into()),
        false => Err(format!("use one of {}, or one item, as in {}:NAME", areas.join(", "), areas[0])),
    }
}

#[must_use]
pub fn is_accepted(accepted: &[String], area: &str, name: &str) -> bool {
    accepted.iter().any(|it| it == area || it.split_once(':') == Some((area, name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn title(item: Item) -> &'static str {
        match item {
            Item::Records => "records, also archived ones",
            Item::Settings => "settings",
            Item::CommittedOffsets => "committed offsets",
            Item::Queues => "queues",
            Item::Schemas => "schemas",
            Item::Permissions => "permissions",
            Item::RemovedUsers => "the removal of users",
            Item::SessionsAndKeys => "named sessions, idempotency keys",
            Item::Fences => "fences",
            Item::AppendTimes => "append times",
            Item::RightToWrite => "the source's right to write",
        }
    }

    fn cell(treatment: Treatment) -> String {
        match treatment {
            Treatment::Carried(area) => format!("carried; `{area}`"),
            Treatment::CarriedWith(option, area) => format!("carried with `{option}`; `{area}`"),
            Treatment::Checked(area) => format!("checked; `{area}`"),
            Treatment::Other(text) => text.into(),
            Treatment::Absent => "none".into(),
        }
    }

    #[test]
    fn the_manual_has_this_list() {
        let sources = [SourceKind::Kafka, SourceKind::Balsa, SourceKind::Backup, SourceKind::Archive];
        let row =
            |item: Item| format!("| {} | {} |\n", title(item), sources.map(|it| cell(item.treatment(it))).join(" | "));
        let table = String::from_iter(Item::ALL.map(row));
        assert!(include_str!("../../docs/mirror.md").contains(&table), "docs/mirror.md needs this table:\n{table}");
    }
}

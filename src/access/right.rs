//! One ACL entry: it allows or denies a subject an operation on a set of resources.

use super::Names;
use balsa_common::ids::NodeId;
use balsa_common::limits::{RIGHT_NAME_BYTES_MAX, USER_NAME_BYTES_MAX};
use balsa_common::wire;
pub use balsa_common::wire::permission::{Kind, Operation};
use bytes::Bytes;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The role of administrators, named as in etcd. It may do everything, unless it is an issuer's user and is denied by name.
pub const ROOT: &str = "root";

/// Whose right it is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    User(Arc<str>),
    Role(Arc<str>),
    /// Everybody who has proved a name.
    AllUsers,
}

/// What a right is about, and what a request needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Permission {
    pub kind: Kind,
    pub names: Names,
    pub operation: Operation,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Right {
    pub subject: Subject,
    pub permission: Permission,
    /// A denial beats every right that allows.
    pub denies: bool,
}

/// Something that was asked, and that no right permits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Refusal {
    /// `None`: the caller proved no name.
    pub user: Option<Arc<str>>,
    pub host: Arc<str>,
    pub permission: Permission,
}

/// The refusals of the last day.
#[derive(Clone, Debug, Default)]
pub struct Refusals {
    pub counts: std::collections::BTreeMap<Refusal, u64>,
    /// Requests for which the list had no room.
    pub unlisted: u64,
    /// Nodes whose part is missing.
    pub silent_nodes: Vec<NodeId>,
}

/// Checks the name of a user or a role.
///
/// # Errors
/// What is wrong with it, in words.
pub fn check_name(name: &str) -> Result<Arc<str>, String> {
    match name {
        "" => Err("the name of a user or role is empty".into()),
        _ if name.len() > USER_NAME_BYTES_MAX => {
            Err(format!("a name of {} bytes is too long; {USER_NAME_BYTES_MAX} are allowed", name.len()))
        }
        "*" => Err("* means all users and cannot be used as a name".into()),
        _ if name.contains(char::is_control) => Err(format!("the name {name:?} has a control character")),
        _ => Ok(name.into()),
    }
}

impl Right {
    /// Whether it allows an operation on its names.
    #[must_use]
    pub fn allows(&self, operation: Operation) -> bool {
        let Permission { kind, operation: granted, .. } = self.permission;
        // A serializer looks a schema up before it registers it.
        let is_lookup = (kind, granted, operation) == (Kind::Subject, Operation::Write, Operation::Read);
        !self.denies && (granted.implies(operation) || is_lookup)
    }

    /// Whether it denies one. As in Kafka, a denial implies no other.
    #[must_use]
    pub fn forbids(&self, operation: Operation) -> bool {
        self.denies && [Operation::All, operation].contains(&self.permission.operation)
    }
}

impl Permission {
    #[must_use]
    pub fn cluster(operation: Operation) -> Permission {
        Permission { kind: Kind::Cluster, names: Names::ALL, operation }
    }

    #[must_use]
    pub fn keys(operation: Operation, names: Names) -> Permission {
        Permission { kind: Kind::Keys, names, operation }
    }

    /// Checks that it can be granted.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn check(&self) -> Result<(), String> {
        let (start, end) = self.names.to_range();
        if start.len().max(end.len()) > RIGHT_NAME_BYTES_MAX {
            return Err(format!("a resource name in a permission can be at most {RIGHT_NAME_BYTES_MAX} bytes"));
        }
        let fault = match (self.kind, &self.names, self.operation) {
            (Kind::Unspecified, ..) | (.., Operation::Unspecified) => {
                "a permission needs a resource type and an operation"
            }
            (Kind::Cluster, names, _) if *names != Names::ALL => "a cluster permission cannot have a resource name",
            _ if start.is_empty() => "the resource name in a permission is empty",
            (_, Names::Range(start, Some(end)), _) if end <= start => "the key range in a permission is empty",
            (Kind::Keys, _, Operation::Read | Operation::Write) => return Ok(()),
            (Kind::Keys, ..) => "keys support only the operations read and write",
            (kind, _, Operation::Backup) if kind != Kind::Cluster => "only the cluster supports the operation backup",
            (_, Names::Range(..), _) => "only permissions on keys can have a range",
            _ if std::str::from_utf8(&start).is_err() => "the resource name is not valid UTF-8",
            _ => return Ok(()),
        };
        Err(fault.into())
    }
}

/// As Kafka writes a principal.
impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Subject, String> {
        match text.split_once(':') {
            Some(("User", "*")) => Ok(Subject::AllUsers),
            Some(("User", name)) => check_name(name).map(Subject::User),
            Some(("Role", name)) => check_name(name).map(Subject::Role),
            _ => Err("the principal must be User:NAME, Role:NAME or User:*".into()),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::User(name) => write!(f, "User:{name}"),
            Subject::Role(name) => write!(f, "Role:{name}"),
            Subject::AllUsers => f.write_str("User:*"),
        }
    }
}

/// As `balsa grant` takes it.
impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Cluster => write!(f, "{} cluster", self.operation),
            kind if self.names.is_ambiguous() => write!(f, "{} {kind} '{}' --literal", self.operation, self.names),
            kind => write!(f, "{} {kind} '{}'", self.operation, self.names),
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.subject, if self.denies { "may not" } else { "may" }, self.permission)
    }
}

impl From<&Permission> for wire::Permission {
    fn from(Permission { kind, names, operation }: &Permission) -> wire::Permission {
        let end = if matches!(names, Names::Range(..)) { names.to_range().1 } else { Bytes::new() };
        let (name, is_prefix) = (names.start().clone(), matches!(names, Names::Prefix(_)));
        wire::Permission { kind: *kind as i32, operation: *operation as i32, name, is_prefix, end }
    }
}

impl From<wire::Permission> for Permission {
    fn from(permission: wire::Permission) -> Permission {
        let names = match permission.is_prefix || permission.kind() == Kind::Cluster {
            true => Names::Prefix(Bytes::copy_from_slice(&permission.name)),
            false => Names::from_range(&permission.name, &permission.end),
        };
        Permission { kind: permission.kind(), names, operation: permission.operation() }
    }
}

impl From<&Right> for wire::Right {
    fn from(Right { subject, permission, denies }: &Right) -> wire::Right {
        wire::Right { subject: subject.to_string(), permission: Some(permission.into()), denies: *denies }
    }
}

impl TryFrom<wire::Right> for Right {
    type Error = String;

    fn try_from(right: wire::Right) -> Result<Right, String> {
        let permission = Permission::from(right.permission.unwrap_or_default());
        permission.check()?;
        Ok(Right { subject: right.subject.parse()?, permission, denies: right.denies })
    }
}

impl From<Refusals> for wire::ListRefusalsResponse {
    fn from(Refusals { counts, unlisted, silent_nodes }: Refusals) -> wire::ListRefusalsResponse {
        let refusals = counts.into_iter().map(|(refusal, count)| wire::list_refusals_response::Refusal {
            user: refusal.user.unwrap_or_default().to_string(),
            host: refusal.host.to_string(),
            permission: Some((&refusal.permission).into()),
            count,
        });
        let silent_nodes = silent_nodes.into_iter().map(|node| node.0).collect();
        wire::ListRefusalsResponse { refusals: refusals.collect(), unlisted, silent_nodes }
    }
}

impl From<wire::ListRefusalsResponse> for Refusals {
    fn from(list: wire::ListRefusalsResponse) -> Refusals {
        let counts = list.refusals.into_iter().map(|one| {
            let (user, permission) = (check_name(&one.user).ok(), one.permission.unwrap_or_default().into());
            (Refusal { user, host: one.host.into(), permission }, one.count)
        });
        let silent_nodes = list.silent_nodes.into_iter().map(NodeId).collect();
        Refusals { counts: counts.collect(), unlisted: list.unlisted, silent_nodes }
    }
}

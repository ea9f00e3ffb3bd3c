//! The identity of a request's caller, and its encoding in forwarded requests.

use super::external::Login;
use balsa_access::TokenId;
use balsa_budget::Account;
use balsa_common::ids::Revision;
use balsa_net::dial::Channels;
use balsa_state::access::Access;
use base64::prelude::{Engine, BASE64_STANDARD};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(in crate::service) struct Caller {
    pub(super) identity: Identity,
    /// The provider's token that proved the identity, unless another node has verified it.
    pub(super) login: Option<Arc<Login>>,
    /// The token that proved the identity, of Balsa or of a provider, unless another node has verified it.
    pub(super) token: Option<TokenId>,
    /// It came to a closed listener of this node.
    pub(super) must_log_in: bool,
    pub(super) host: Arc<str>,
    pub(super) is_by_tls: bool,
    /// The named listener that it connected to, on whichever node.
    pub listener: Option<Arc<str>>,
    /// Of its connection, if it has one to this node.
    pub channels: Option<Channels>,
    pub account: Account,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Identity {
    /// A node that acts for itself. It may do everything.
    Node,
    /// A client with a node's key. It may make an administrator and join a node, and has no rights besides.
    KeyHolder,
    User(Arc<str>, Credential),
    Nobody(Unproven),
}

/// How a user proved its name. A password counts until it changes: the revision says which one it was.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Credential {
    Certificate,
    Password(Revision),
    Token(Revision),
    /// A token of an identity provider, with those of its groups that have roles.
    External(Arc<[String]>),
}

/// Why a caller has no name. That is an error only where rights are on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unproven {
    #[error("authentication is required, but the request has no credentials")]
    Anonymous,
    #[error("wrong user name or password")]
    WrongPassword,
    #[error("the token is invalid or has expired; log in again")]
    BadToken,
    #[error("the user was removed, or the password has changed; log in again")]
    Outdated,
    #[error("passwords and tokens are accepted only over TLS")]
    WithoutTls,
    #[error("the token is refused; `balsa issuer check` says why")]
    RefusedJwt,
    #[error("the token has expired; if it is new, check the clocks of all nodes")]
    ExpiredJwt,
    #[error("the client certificate is ignored, because the node's configuration has no tls_clients_ca")]
    IgnoredCertificate,
    #[error("the client certificate has no valid user name; check its common name, and the node's tls_clients_names")]
    UnmatchedCertificate,
    #[error("the user was removed, so its certificate is refused until `balsa user add` adds it again")]
    RemovedCertificate,
    #[error(
        "authentication is required, because this node listens beyond loopback; to add the first user, see \
         `balsa manual security/the-first-administrator`"
    )]
    BeyondLoopback,
}

impl Unproven {
    /// Those that an identity can have, in the order of their numbers.
    const ALL: [Unproven; 9] = [
        Unproven::Anonymous,
        Unproven::WrongPassword,
        Unproven::BadToken,
        Unproven::Outdated,
        Unproven::WithoutTls,
        Unproven::RefusedJwt,
        Unproven::ExpiredJwt,
        Unproven::IgnoredCertificate,
        Unproven::UnmatchedCertificate,
    ];
}

impl Caller {
    pub fn node() -> Caller {
        Caller { identity: Identity::Node, ..Caller::nobody() }
    }

    pub(super) fn nobody() -> Caller {
        Caller {
            identity: Identity::Nobody(Unproven::Anonymous),
            login: None,
            token: None,
            must_log_in: false,
            host: Arc::default(),
            is_by_tls: false,
            listener: None,
            channels: None,
            account: Account::default(),
        }
    }

    /// The user, if its proof still counts.
    pub(super) fn user(&self, access: &Access) -> Result<&Arc<str>, Unproven> {
        match &self.identity {
            Identity::User(name, _) if self.token.is_some_and(|token| access.is_logged_out(name, token)) => {
                Err(Unproven::BadToken)
            }
            Identity::User(name, Credential::External(_)) => access
                .issuer_of(name)
                .and(Some(name))
                .filter(|name| !access.is_blocked(name))
                .ok_or(Unproven::RefusedJwt),
            // No certificate may pass for an issuer's user.
            Identity::User(name, _) if access.issuer_of(name).is_some() => Err(Unproven::Anonymous),
            Identity::User(name, Credential::Certificate) if access.is_blocked(name) => {
                Err(Unproven::RemovedCertificate)
            }
            Identity::User(name, Credential::Certificate) => Ok(name),
            Identity::User(name, Credential::Password(revision) | Credential::Token(revision)) => {
                let counts = access.users().get(name).is_some_and(|user| user.password_revision == *revision);
                counts.then_some(name).ok_or(Unproven::Outdated)
            }
            Identity::Nobody(why) => Err(*why),
            Identity::Node | Identity::KeyHolder => Err(Unproven::Anonymous),
        }
    }

    /// Why it has no login, if its listener requires one.
    pub(super) fn missing_login(&self, access: &Access) -> Option<Unproven> {
        match self.identity {
            Identity::User(..) | Identity::Nobody(_) if self.must_log_in => self.user(access).err(),
            _ => None,
        }
    }

    pub(super) fn groups(&self) -> &[String] {
        match &self.identity {
            Identity::User(_, Credential::External(groups)) => groups,
            _ => &[],
        }
    }

    /// For another node: `REVISION TLS HOST KIND NUMBER NAME GROUPS`. The revision is that of the rights which this node knows.
    /// `@LISTENER` comes first if there is one.
    pub(super) fn to_header(&self, known: Revision) -> String {
        let (kind, number, name) = match &self.identity {
            Identity::Node => ("node", 0, ""),
            Identity::KeyHolder => ("nobody", Unproven::Anonymous as u64, ""),
            Identity::Nobody(why) => ("nobody", *why as u64, ""),
            Identity::User(name, Credential::Certificate) => ("certificate", 0, &**name),
            Identity::User(name, Credential::Password(revision)) => ("password", revision.0, &**name),
            Identity::User(name, Credential::Token(revision)) => ("token", revision.0, &**name),
            Identity::User(name, Credential::External(_)) => ("external", 0, &**name),
        };
        let listener = self.listener.iter().map(|name| format!("@{name}"));
        listener
            .chain([
                known.to_string(),
                self.is_by_tls.to_string(),
                self.host.to_string(),
                kind.into(),
                number.to_string(),
            ])
            .chain(
                [name, &self.groups().join("\n")]
                    .iter()
                    .filter(|it| !it.is_empty())
                    .map(|it| BASE64_STANDARD.encode(it)),
            )
            .collect::<Vec<String>>()
            .join(" ")
    }

    pub(super) fn from_header(header: &str) -> Option<(Caller, Revision)> {
        let mut words = header.split(' ').peekable();
        let listener = words.next_if(|word| word.starts_with('@')).map(|word| word[1..].into());
        let (known, is_by_tls) = (Revision(words.next()?.parse().ok()?), words.next()?.parse().ok()?);
        let (host, kind, number) = (words.next()?.into(), words.next()?, words.next()?.parse().ok()?);
        let mut name = || Some(Arc::<str>::from(String::from_utf8(BASE64_STANDARD.decode(words.next()?).ok()?).ok()?));
        let identity = match kind {
            "node" => Identity::Node,
            "certificate" => Identity::User(name()?, Credential::Certificate),
            "password" => Identity::User(name()?, Credential::Password(Revision(number))),
            "token" => Identity::User(name()?, Credential::Token(Revision(number))),
            "external" => {
                let (user, groups) = (name()?, name().unwrap_or_default());
                Identity::User(user, Credential::External(groups.lines().map(String::from).collect()))
            }
            _ => Identity::Nobody(*Unproven::ALL.get(number as usize)?),
        };
        Some((Caller { identity, host, is_by_tls, listener, ..Caller::nobody() }, known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_node_reads_the_caller_whatever_its_name_is() {
        let credentials = [
            Credential::Certificate,
            Credential::Password(Revision(7)),
            Credential::Token(Revision(8)),
            Credential::External([].into()),
            Credential::External(["a b".into(), "é".into()].into()),
        ];
        let users = credentials.map(|credential| Identity::User("é node 0".into(), credential));
        for identity in Unproven::ALL.map(Identity::Nobody).into_iter().chain(users).chain([Identity::Node]) {
            let caller = Caller { identity, host: "::1".into(), is_by_tls: true, ..Caller::nobody() };
            let (read, known) = Caller::from_header(&caller.to_header(Revision(9))).expect("it can be read");
            assert_eq!(
                (read.identity, read.host, read.is_by_tls, known),
                (caller.identity, caller.host, true, Revision(9))
            );
        }
    }

    #[test]
    fn another_node_learns_the_listener() {
        for listener in [None, Some("outside".into())] {
            let caller = Caller { listener, ..Caller::node() };
            let (read, known) = Caller::from_header(&caller.to_header(Revision(9))).expect("it can be read");
            assert_eq!((read.listener, read.identity, known), (caller.listener, Identity::Node, Revision(9)));
        }
    }

    /// Nodes of different versions read each other's.
    #[test]
    fn a_header_keeps_its_words_and_numbers() {
        let ann = |credential| Identity::User("ann".into(), credential);
        for (identity, words) in [
            (Identity::Node, "node 0"),
            (Identity::KeyHolder, "nobody 0"),
            (Identity::Nobody(Unproven::WrongPassword), "nobody 1"),
            (Identity::Nobody(Unproven::BadToken), "nobody 2"),
            (Identity::Nobody(Unproven::Outdated), "nobody 3"),
            (Identity::Nobody(Unproven::WithoutTls), "nobody 4"),
            (ann(Credential::Certificate), "certificate 0 YW5u"),
            (ann(Credential::Password(Revision(7))), "password 7 YW5u"),
            (ann(Credential::Token(Revision(8))), "token 8 YW5u"),
            (ann(Credential::External(["a".into(), "b".into()].into())), "external 0 YW5u YQpi"),
        ] {
            let header = Caller { identity, host: "::1".into(), ..Caller::nobody() }.to_header(Revision(9));
            assert_eq!(header, format!("9 false ::1 {words}"));
            assert!(!Caller::from_header(&header).unwrap().0.is_by_tls);
        }
        for senseless in ["", "9 false ::1 node", "9 yes ::1 node 0", "9 false ::1 token 8", "9 false ::1 nobody 9"] {
            assert!(Caller::from_header(senseless).is_none(), "{senseless}");
        }
    }
}

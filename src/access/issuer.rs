//! The settings of an identity provider. Its users are named `ISSUER:USER`.

use super::check_name;
use balsa_common::ids::Revision;
use balsa_common::limits::ISSUER_GROUPS_BYTES_MAX;
use balsa_common::telemetry::listed;
use balsa_common::wire;
pub use balsa_common::wire::issuer::{GroupRole, Options as IssuerOptions, Published};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

const NAME_BYTES_MAX: usize = 32;
/// Stands for the groups of a token that does not say which it has. No group of this name can have a role.
pub const UNKNOWN_GROUPS: &str = "*";

/// Anybody can get an account at these providers, and with it a token for any audience or client.
const PUBLIC_PROVIDERS: [&str; 14] = [
    "accounts.google.com",
    "agent.buildkite.com",
    "api.pulumi.com/oidc",
    "app.terraform.io",
    "appleid.apple.com",
    "gitlab.com",
    "id.twitch.tv/oauth2",
    "login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", // personal accounts
    "login.salesforce.com",
    "oidc.vercel.com",
    "slack.com",
    "token.actions.githubusercontent.com",
    "www.facebook.com",
    "www.linkedin.com/oauth",
];

/// Invariant: the settings are valid, and `roles` is sorted and has no duplicates.
#[derive(Clone, PartialEq, Debug)]
pub struct Issuer(Arc<wire::Issuer>);

impl Eq for Issuer {}

/// The issuer that a user would belong to, if there were one of that name.
#[must_use]
pub fn issuer_of(user: &str) -> Option<&str> {
    user.split_once(':').map(|(issuer, _)| issuer)
}

/// What a token without the groups claim means, as a value of `--absent-groups`.
#[must_use]
pub fn absent_groups(options: &IssuerOptions) -> &'static str {
    if options.absent_groups_are_none {
        "none"
    } else {
        "unknown"
    }
}

impl Issuer {
    /// An Entra tenant has one URL for each version of its tokens. `apply` uses this, so a new form needs a feature level.
    #[must_use]
    pub fn has_url(&self, url: &str) -> bool {
        fn tenant(url: &str) -> Option<&str> {
            let forms = [("https://sts.windows.net/", "/"), ("https://login.microsoftonline.com/", "/v2.0")];
            forms.into_iter().find_map(|(before, after)| url.strip_prefix(before)?.strip_suffix(after))
        }
        self.url == url || (tenant(url).is_some() && tenant(url) == tenant(&self.url))
    }

    #[must_use]
    pub fn options(&self) -> &IssuerOptions {
        static NONE: LazyLock<IssuerOptions> = LazyLock::new(IssuerOptions::default);
        self.options.as_ref().unwrap_or(&NONE)
    }

    /// Whether it is a public provider, and no required claim limits its accounts. Its tokens are refused then.
    #[must_use]
    pub fn admits_anybody(&self) -> bool {
        let place = self.url.trim_start_matches("https://").trim_end_matches('/');
        PUBLIC_PROVIDERS.iter().any(|it| it.eq_ignore_ascii_case(place)) && self.options().required_claims.is_empty()
    }

    /// `name` is without the issuer's.
    #[must_use]
    pub fn locks_out(&self, name: &str) -> bool {
        self.options().locked_users.iter().any(|locked| locked == name || locked == "*")
    }

    /// Default options are not stored.
    #[must_use]
    pub fn with_options(self, options: IssuerOptions) -> Issuer {
        self.changed(|issuer| issuer.options = Some(options).filter(|it| *it != IssuerOptions::default()))
    }

    pub fn roles_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> + Clone {
        let first = self.roles.partition_point(|it| *it.group < *group);
        self.roles[first..].iter().take_while(move |it| it.group == group).map(|it| &*it.role)
    }

    #[must_use]
    pub fn with_revision(self, revision: Revision) -> Issuer {
        self.changed(|issuer| issuer.revision = revision.0)
    }

    #[must_use]
    pub fn with_published(self, published: Published) -> Issuer {
        self.changed(|issuer| issuer.published = Some(published))
    }

    #[must_use]
    pub fn without_role(self, role: &str) -> Issuer {
        self.changed(|issuer| issuer.roles.retain(|it| it.role != role))
    }

    fn changed(mut self, change: impl FnOnce(&mut wire::Issuer)) -> Issuer {
        change(Arc::make_mut(&mut self.0));
        self
    }

    /// All settings that affect what is fetched from the provider.
    #[must_use]
    pub fn source(&self) -> [&str; 4] {
        [&self.url, &self.keys_url, &self.ca, &self.page_client_id]
    }
}

impl Deref for Issuer {
    type Target = wire::Issuer;

    fn deref(&self) -> &wire::Issuer {
        &self.0
    }
}

impl TryFrom<wire::Issuer> for Issuer {
    type Error = String;

    fn try_from(mut issuer: wire::Issuer) -> Result<Issuer, String> {
        let is_plain = issuer.name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&issuer.name.len()) {
            return Err(format!("an issuer's name needs 1 to {NAME_BYTES_MAX} lowercase letters, digits, - or _"));
        }
        if ["role", "user"].contains(&&*issuer.name) {
            return Err(format!("an issuer cannot be named {}, which is a prefix in permissions", issuer.name));
        }
        let has_blank = issuer.audiences.iter().chain([&issuer.url, &issuer.user_claim]).any(String::is_empty);
        if issuer.audiences.is_empty() || has_blank {
            return Err("an issuer needs a URL, an audience and a user claim".into());
        }
        if let Some(parameter) = issuer.page_parameters.iter().find(|it| !it.contains('=')) {
            return Err(format!("the page parameter {parameter:?} is not of the form NAME=VALUE"));
        }
        let mut required = issuer.options.iter().flat_map(|options| &options.required_claims);
        if let Some(claim) = required.find(|it| it.split_once('=').is_none_or(|(name, _)| name.is_empty())) {
            return Err(format!("the required claim {claim:?} is not of the form NAME=VALUE"));
        }
        for GroupRole { group, role } in &issuer.roles {
            check_name(group).map_err(|why| format!("invalid group: {why}"))?;
            check_name(role)?;
        }
        let groups = BTreeSet::from_iter(issuer.roles.iter().map(|it| &it.group));
        let bytes: usize = groups.into_iter().map(|group| group.len() + 1).sum();
        if bytes > ISSUER_GROUPS_BYTES_MAX {
            return Err(format!("the groups with roles take {bytes} bytes; {ISSUER_GROUPS_BYTES_MAX} are allowed"));
        }
        issuer.roles.sort_by(|one, other| (&one.group, &one.role).cmp(&(&other.group, &other.role)));
        issuer.roles.dedup();
        Ok(Issuer(Arc::new(issuer)))
    }
}

/// For the audit log: all that decides who gets which role.
impl fmt::Display for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wire::Issuer { name, url, keys_url, user_claim, groups_claim, .. } = &**self;
        let roles = listed(self.roles.iter().map(|it| format!("{}={}", it.group, it.role)));
        write!(f, "{name} ({url}; audiences {}; claims {user_claim}, {groups_claim}", listed(&self.audiences))?;
        let options = self.options();
        for (label, value) in [
            ("keys at", &**keys_url),
            ("roles", &roles),
            ("requires", &listed(&options.required_claims)),
            ("locks out", &listed(&options.locked_users)),
            ("audience claim", &options.audience_claim),
            ("absent groups", if self.options.is_some() { absent_groups(options) } else { "" }),
        ] {
            if !value.is_empty() {
                write!(f, "; {label} {value}")?;
            }
        }
        f.write_str(if self.ca.is_empty() { ")" } else { "; private CA)" })
    }
}

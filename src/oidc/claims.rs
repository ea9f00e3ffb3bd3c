//! Reads the claims of a verified token, in the forms that providers send.

use crate::token::TokenError;
use balsa_access::{Issuer, UNKNOWN_GROUPS};
use balsa_common::limits::USER_NAME_BYTES_MAX;
use balsa_common::telemetry::listed;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// These are lists separated by spaces (RFC 9068, 2.2.3).
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

const UNVERIFIED: &str = "has an address that the provider has not verified";

pub(crate) struct Claims(pub Value);

pub(crate) fn bad_claim(claim: &str, fault: &str) -> TokenError {
    TokenError::Claim { claim: claim.into(), fault: fault.into() }
}

impl Claims {
    /// Refuses tokens that are not login tokens, or not bearer tokens.
    pub fn check_purpose(&self) -> Result<(), TokenError> {
        if self.0["events"].as_object().is_some_and(|events| events.keys().any(|name| name.contains(':'))) {
            return Err(bad_claim("events", "marks it as a logout or another security event"));
        }
        match self.0["cnf"] {
            Value::Null => Ok(()),
            _ => Err(bad_claim("cnf", "binds it to a certificate or key; Balsa accepts only bearer tokens")),
        }
    }

    pub fn check_audience(&self, issuer: &Issuer) -> Result<(), TokenError> {
        let found = self.get("aud").or_else(|| self.get(&issuer.options().audience_claim));
        if found.and_then(texts).is_some_and(|found| issuer.audiences.iter().any(|it| found.contains(it))) {
            return Ok(());
        }
        let found = match found {
            None if self.get("client_id").is_some() => "missing (see the issuer's --audience-claim client_id)".into(),
            found => found.map_or("missing".into(), Value::to_string),
        };
        Err(TokenError::Audience { found, accepted: listed(issuer.audiences.iter().map(|it| format!("{it:?}"))) })
    }

    /// The refusal names no accepted value: anybody can get a token from a shared provider.
    pub fn check_required(&self, issuer: &Issuer) -> Result<(), TokenError> {
        if issuer.admits_anybody() {
            return Err(TokenError::PublicProvider);
        }
        let mut satisfied = BTreeMap::<&str, bool>::new();
        for (claim, wanted) in issuer.options().required_claims.iter().filter_map(|it| it.split_once('=')) {
            let fits = |value: &String| wanted.strip_suffix('*').map_or(value == wanted, |it| value.starts_with(it));
            *satisfied.entry(claim).or_default() |= self.list(claim).is_some_and(|values| values.iter().any(fits));
        }
        if satisfied.contains_key("email") && self.has_unverified_email() {
            return Err(bad_claim("email", UNVERIFIED));
        }
        match satisfied.into_iter().find(|(_, is_satisfied)| !is_satisfied) {
            Some((claim, _)) => Err(bad_claim(claim, "does not have a value that the issuer's --require allows")),
            None => Ok(()),
        }
    }

    fn has_unverified_email(&self) -> bool {
        let is_unverified = |mark| self.get(mark).is_some_and(|it| !(it == true || it == "true" || it == "1"));
        ["email_verified", "xms_edov"].into_iter().any(is_unverified)
    }

    /// `ISSUER:USER`.
    pub fn user(&self, issuer: &Issuer) -> Result<Arc<str>, TokenError> {
        let (claim, name) = (&issuer.user_claim, self.text(&issuer.user_claim)?);
        let fault = if claim == "email" && self.has_unverified_email() {
            UNVERIFIED.into()
        } else if name.len() > USER_NAME_BYTES_MAX || name.contains(char::is_control) {
            format!("is longer than {USER_NAME_BYTES_MAX} bytes, or has a control character")
        } else if issuer.locks_out(name) {
            "names a user who is locked out".into()
        } else {
            return Ok(format!("{}:{name}", issuer.name).into());
        };
        Err(bad_claim(claim, &fault))
    }

    pub fn groups(&self, issuer: &Issuer) -> Result<BTreeSet<String>, TokenError> {
        let claim = &issuer.groups_claim;
        // Entra leaves out long lists. The user would escape the deny rules of its groups.
        if !self.0["_claim_names"][claim].is_null() || (claim == "groups" && self.0["hasgroups"] == true) {
            return Err(bad_claim(claim, "was left out by the provider; have it send only the application's groups"));
        }
        if self.get(claim).is_none() {
            let is_unknown = !claim.is_empty() && !issuer.options().absent_groups_are_none;
            return Ok(BTreeSet::from_iter(is_unknown.then(|| UNKNOWN_GROUPS.into())));
        }
        let mut groups = self.list(claim).ok_or_else(|| bad_claim(claim, "is neither text nor a list of texts"))?;
        groups.remove(UNKNOWN_GROUPS);
        Ok(groups)
    }

    pub fn text(&self, claim: &str) -> Result<&str, TokenError> {
        let value = self.get(claim).ok_or_else(|| bad_claim(claim, "is missing"))?;
        value.as_str().filter(|text| !text.is_empty()).ok_or_else(|| bad_claim(claim, "is empty, or is not text"))
    }

    fn list(&self, claim: &str) -> Option<BTreeSet<String>> {
        match self.get(claim)? {
            // The whole text stays too, because earlier releases took it for one group.
            Value::String(text) if SCOPE_CLAIMS.contains(&claim) => {
                Some(text.split_whitespace().chain([&**text]).map(String::from).collect())
            }
            value => texts(value),
        }
    }

    fn get(&self, claim: &str) -> Option<&Value> {
        find(&self.0, claim).filter(|value| !claim.is_empty() && !value.is_null())
    }
}

/// A dot separates nested claims, or is part of a name: `kubernetes.io.namespace` has one of each.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = |(dot, _)| find(claims.get(&path[..dot])?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

/// SCIM's groups are objects (RFC 7643, 4.1.2).
fn texts(value: &Value) -> Option<BTreeSet<String>> {
    let text = |value: &Value| match value.get("value").unwrap_or(value) {
        Value::String(text) => Some(text.clone()),
        scalar @ (Value::Number(_) | Value::Bool(_)) => Some(scalar.to_string()),
        _ => None,
    };
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(text).collect()
}

//! Selects the request headers that an append keeps in its records.

use super::Failure;
use axum::http::HeaderMap;
use bytes::Bytes;

/// A header with one of these in its name is never kept.
const CREDENTIALS: [&str; 2] = ["authorization", "cookie"];
/// These are kept only under their full names. Some senders have no other signature.
const SECRETS: [&str; 13] = [
    "-key",
    "accesskey",
    "apikey",
    "assertion",
    "auth",
    "bearer",
    "credential",
    "jwt",
    "oidc",
    "passw",
    "secret",
    "session",
    "token",
];

pub(super) type Headers = Vec<(String, Option<Bytes>)>;

/// `names` are separated by commas. One that ends with `*` is a prefix.
pub(super) fn kept(names: &str, headers: &HeaderMap) -> Result<Headers, Failure> {
    let names = names.to_lowercase();
    let names = Vec::from_iter(names.split(',').map(str::trim));
    let has = |name: &str, words: &[&str]| words.iter().any(|word| name.contains(word));
    if let Some(name) = names.iter().find(|name| has(name, &CREDENTIALS)) {
        return Err(Failure::invalid(format!("the header {name:.40} has credentials, and cannot be kept")));
    }
    let is_kept = |name: &str| {
        let has_prefix = names.iter().filter_map(|it| it.strip_suffix('*')).any(|prefix| name.starts_with(prefix));
        names.contains(&name) || has_prefix && !has(name, &CREDENTIALS) && !has(name, &SECRETS)
    };
    let kept = headers.iter().filter(|(name, _)| is_kept(name.as_str()));
    Ok(kept.map(|(name, value)| (name.to_string(), Some(Bytes::copy_from_slice(value.as_bytes())))).collect())
}

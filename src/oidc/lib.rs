//! Identity providers: verifies their tokens (`token`, `claims`, `keys`), fetches their keys (`discovery`), and gets tokens for the
//! command line (`client_credentials`). It keeps no state, and no error contains a token. `balsa-server` decides what a
//! token's user may do.

mod claims;
#[cfg(not(madsim))]
mod client_credentials;
#[cfg(not(madsim))]
mod discovery;
#[cfg(not(madsim))]
mod https;
mod keys;
#[cfg(test)]
mod tests;
mod token;

pub use token::{Jwt, TokenError, Verified};
#[cfg(not(madsim))]
pub use {client_credentials::ClientCredentials, discovery::fetch, https::FetchError};

/// Files with the bearer tokens that a node sends to providers, by origin.
pub type TokenFiles = std::collections::BTreeMap<String, std::path::PathBuf>;

/// # Errors
/// Always.
#[cfg(madsim)]
pub async fn fetch(_: &balsa_access::Issuer, _: &TokenFiles) -> Result<balsa_access::Published, String> {
    Err("the simulated network has no HTTP".into())
}

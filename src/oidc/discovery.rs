//! Fetches what a provider publishes: its OpenID Connect configuration, and its keys.

use crate::https::{is_loopback, request, secure_url, FetchError};
use crate::{keys, TokenFiles};
use balsa_access::{Issuer, Published};
use serde_json::Value;
use url::Url;

/// # Errors
/// Why the provider gave no supported key.
pub async fn fetch(issuer: &Issuer, token_files: &TokenFiles) -> Result<Published, String> {
    Provider { issuer, token_files }.fetch().await.map_err(|error| match error {
        FetchError::Status { status: 401 | 403, .. } => {
            format!("{error}; if it needs a token, set issuer_token_files in each node's configuration")
        }
        error => error.to_string(),
    })
}

struct Provider<'a> {
    issuer: &'a Issuer,
    token_files: &'a TokenFiles,
}

impl Provider<'_> {
    async fn fetch(&self) -> Result<Published, FetchError> {
        let (issuer, mut published) = (self.issuer, Published::default());
        let has_page = !issuer.page_client_id.is_empty();
        let configuration = match issuer.keys_url.is_empty() || has_page {
            true => self.configuration().await?,
            false => Value::Null,
        };
        if has_page {
            published.authorization_endpoint = self.endpoint(&configuration, "authorization_endpoint")?.into();
            published.token_endpoint = self.endpoint(&configuration, "token_endpoint")?.into();
        }
        let url = match &*issuer.keys_url {
            "" => self.endpoint(&configuration, "jwks_uri")?,
            url => secure_url(url)?,
        };
        published.keys = keys::supported(&self.get(&url).await?)
            .ok_or_else(|| FetchError::Invalid(format!("{url} has no RSA, P-256, P-384 or Ed25519 signing key")))?;
        Ok(published)
    }

    async fn configuration(&self) -> Result<Value, FetchError> {
        let base = secure_url(&self.issuer.url)?;
        let url = secure_url(&format!("{}/.well-known/openid-configuration", base.as_str().trim_end_matches('/')))?;
        let configuration = self.get(&url).await?;
        match configuration["issuer"].as_str() {
            Some(named) if self.issuer.has_url(named) => Ok(configuration),
            Some(named) => {
                Err(FetchError::Invalid(format!("the provider gives its URL as {named:.200}; use exactly that")))
            }
            None => Err(FetchError::Invalid(format!("{url} is not an OpenID Connect configuration"))),
        }
    }

    fn endpoint(&self, configuration: &Value, name: &str) -> Result<Url, FetchError> {
        let invalid = |why| FetchError::Invalid(format!("the provider's {name} {why}"));
        let url = secure_url(configuration[name].as_str().ok_or_else(|| invalid("is missing"))?)?;
        match is_loopback(&url) && !is_loopback(&secure_url(&self.issuer.url)?) {
            true => Err(invalid("is on loopback, but the provider is not")),
            false => Ok(url),
        }
    }

    /// The token file is read each time, because Kubernetes replaces it.
    async fn get(&self, url: &Url) -> Result<Value, FetchError> {
        let file = self.token_files.iter().find(|(it, _)| Url::parse(it).is_ok_and(|it| it.origin() == url.origin()));
        let authorization = file.map(|(_, file)| match std::fs::read_to_string(file) {
            Ok(token) => Ok(format!("Bearer {}", token.trim())),
            Err(error) => Err(FetchError::Invalid(format!("cannot read {}: {error}", file.display()))),
        });
        request(url, &self.issuer.ca, authorization.transpose()?, None).await
    }
}

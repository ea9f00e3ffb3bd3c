//! OAuth's client credentials grant (RFC 6749, section 4.4).

use crate::https::{request, secure_url, FetchError};
use base64::prelude::{Engine, BASE64_STANDARD};
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;
use url::form_urlencoded::{byte_serialize, Serializer};

/// For a provider that does not say.
const LIFETIME_SECONDS: u64 = 60;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCredentials {
    pub token_url: String,
    pub client_id: String,
    pub client_secret: String,
    pub scope: Option<String>,
    pub audience: Option<String>,
    pub ca: Option<PathBuf>,
}

impl ClientCredentials {
    /// A new access token, and its lifetime.
    ///
    /// # Errors
    /// If the provider gives none.
    pub async fn token(&self) -> Result<(String, Duration), FetchError> {
        let read = |file: &PathBuf| {
            std::fs::read_to_string(file)
                .map_err(|error| FetchError::Invalid(format!("cannot read {}: {error}", file.display())))
        };
        let (url, ca) = (secure_url(&self.token_url)?, self.ca.as_ref().map(read).transpose()?.unwrap_or_default());
        let login = [("client_id", &self.client_id), ("client_secret", &self.client_secret)];
        let pair = login.map(|(_, text)| String::from_iter(byte_serialize(text.as_bytes()))).join(":");
        let basic = format!("Basic {}", BASE64_STANDARD.encode(pair));
        let response = match request(&url, &ca, Some(basic), Some(self.form(&[]))).await {
            // Some providers take the secret only in the form.
            Err(first @ FetchError::Status { status: 400 | 401, .. }) => {
                request(&url, &ca, None, Some(self.form(&login))).await.map_err(|_| first)?
            }
            response => response?,
        };
        let missing = || FetchError::Invalid(format!("the response of {url} has no access_token"));
        let seconds = response["expires_in"].as_u64().or_else(|| response["expires_in"].as_str()?.parse().ok());
        let lifetime = Duration::from_secs(seconds.unwrap_or(LIFETIME_SECONDS).clamp(1, u32::MAX.into()));
        Ok((response["access_token"].as_str().ok_or_else(missing)?.into(), lifetime))
    }

    fn form(&self, login: &[(&str, &String)]) -> String {
        let optional = [("scope", &self.scope), ("audience", &self.audience)];
        Serializer::new(String::from("grant_type=client_credentials"))
            .extend_pairs(optional.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))))
            .extend_pairs(login)
            .finish()
    }
}

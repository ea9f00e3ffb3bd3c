//! Parses locations and the `AWS_*` variables, without any I/O. No error repeats a value that may be secret.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use std::path::{Path, PathBuf};

const CLOUD_VARIABLES: [(&str, Setting); 7] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Setting::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Setting::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Setting::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Setting::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Setting::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Setting::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Setting::ContainerAuthorizationTokenFile),
];

/// How to reach a bucket.
pub struct Settings {
    /// `s3://bucket`.
    pub(super) root: PathBuf,
    pub(super) builder: AmazonS3Builder,
    pub(super) ca_bundle: Option<String>,
}

/// The bucket of `s3://bucket/path`; `None` for a local path.
///
/// # Errors
/// For any other URL.
pub fn bucket_of(location: &Path) -> Result<Option<&str>, &'static str> {
    let text = location.to_str().unwrap_or_default();
    // A mistyped URL must not become a local directory.
    let is_url = |(scheme, rest): (&str, &str)| scheme == "s3" || (is_name(scheme, "+-") && rest.starts_with('/'));
    if !text.trim_start().split_once(':').is_some_and(is_url) {
        return Ok(None);
    }
    let rest = text.strip_prefix("s3://");
    let rest = rest.ok_or("this URL is not supported; use a directory or s3://bucket/path")?;
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_name(bucket, "-._") || bucket.starts_with('.') {
        return Err("the URL has no valid bucket name; write s3://bucket/path, and set the server in AWS_ENDPOINT_URL");
    }
    match object_store::path::Path::parse(path) {
        Ok(_) if !path.contains('?') => Ok(Some(bucket)),
        _ => Err("the URL's path must not contain `//`, `/./`, `/../`, `?` or control characters"),
    }
}

pub(super) fn is_name(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

impl Settings {
    /// # Errors
    /// If a variable is invalid, or keys are missing and the cloud may not be asked for them.
    pub fn new(bucket: &str, may_ask_cloud: bool, env: impl Fn(&str) -> Option<String>) -> Result<Settings, String> {
        // A secret that was made from a file often ends with a newline.
        let get = |name: &str| env(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let header = |name: &str| match get(name) {
            Some(value) if value.contains(char::is_control) || !value.is_ascii() => {
                Err(format!("{name} contains an invalid character"))
            }
            value => Ok(value),
        };
        let mut builder = AmazonS3Builder::new().with_bucket_name(bucket).with_checksum_algorithm(Checksum::SHA256);
        match (header("AWS_ACCESS_KEY_ID")?, get("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => {
                builder = builder.with_access_key_id(id).with_secret_access_key(secret);
                builder = header("AWS_SESSION_TOKEN")?.into_iter().fold(builder, AmazonS3Builder::with_token);
            }
            (None, None) if may_ask_cloud => {
                let set = CLOUD_VARIABLES.into_iter().filter_map(|(name, setting)| Some((setting, get(name)?)));
                builder = set.fold(builder, |builder, (setting, value)| builder.with_config(setting, value));
            }
            _ => {
                return Err("S3 credentials are missing; set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                            set neither and use `--s3-credentials cloud` for the role of this pod or machine"
                    .to_owned())
            }
        }
        if let Some(region) = get("AWS_REGION").or_else(|| get("AWS_DEFAULT_REGION")) {
            if !is_name(&region, "-_") {
                return Err("AWS_REGION must be a name such as eu-central-1".to_owned());
            }
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = get("AWS_ENDPOINT_URL_S3").or_else(|| get("AWS_ENDPOINT_URL")) {
            let url = url::Url::parse(&endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
            let url = url.filter(|url| is_name(url.as_str(), "-._:/[]"));
            let invalid = "AWS_ENDPOINT_URL must be a URL such as https://s3.example.com:9000, without a password";
            builder = builder.with_endpoint(url.ok_or(invalid)?);
        }
        Ok(Settings { root: format!("s3://{bucket}").into(), builder, ca_bundle: get("AWS_CA_BUNDLE") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_a_bucket_or_refused_and_never_a_directory() {
        for (location, bucket) in [("s3://b", Some("b")), ("s3://b/x y/", Some("b")), ("./s3://b", None), ("a", None)] {
            assert_eq!(bucket_of(Path::new(location)), Ok(bucket));
        }
        for location in
            ["gs://b/x", "file:///x", "S3://b", "s3:/b", "s3:b/x", " s3://b", "s3://", "s3://a:b@c/x", "s3://b/../x"]
        {
            assert!(bucket_of(Path::new(location)).is_err(), "{location}");
        }
    }

    #[test]
    fn missing_keys_and_invalid_variables_are_refused_without_their_values() {
        let (id, secret) = (("AWS_ACCESS_KEY_ID", "id\n"), ("AWS_SECRET_ACCESS_KEY", "hush"));
        let refusal = |env: &[(&str, &str)]| {
            Settings::new("b", false, |name| env.iter().find(|it| it.0 == name).map(|it| it.1.to_owned())).err()
        };
        assert_eq!(refusal(&[id, secret]), None);
        for env in [&[][..], &[id], &[(id.0, ""), secret], &[("AWS_ROLE_ARN", "role")]] {
            assert!(refusal(env).unwrap().contains("credentials are missing"));
        }
        for bad in [("AWS_ENDPOINT_URL", "http://a:hush@127.0.0.1"), ("AWS_SESSION_TOKEN", "hush\nhush")] {
            assert!(refusal(&[id, secret, bad]).is_some_and(|text| text.contains(bad.0) && !text.contains("hush")));
        }
    }
}

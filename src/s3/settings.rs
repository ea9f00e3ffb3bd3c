//! Parses locations and the `AWS_*` and `BALSA_S3_*` variables, without any I/O. No error repeats a value that may be secret.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use std::path::{Path, PathBuf};
use url::Url;

const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ROLE_ARN: &str = "AWS_ROLE_ARN";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const CONTAINER_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// Each variable needs one of those beside it. `object_store` would ignore it otherwise, and use the machine's role.
const ROLE_VARIABLES: [(&str, &[&str]); 7] = [
    (TOKEN_FILE, &[ROLE_ARN]),
    (ROLE_ARN, &[TOKEN_FILE]),
    ("AWS_ROLE_SESSION_NAME", &[ROLE_ARN]),
    (FULL_URI, &[CONTAINER_TOKEN_FILE, RELATIVE_URI]),
    (CONTAINER_TOKEN_FILE, &[FULL_URI, RELATIVE_URI]),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN", &[FULL_URI, RELATIVE_URI]),
    ("AWS_SESSION_TOKEN", &["AWS_ACCESS_KEY_ID"]),
];

const CLOUD_VARIABLES: [(&str, Setting); 7] = [
    (TOKEN_FILE, Setting::WebIdentityTokenFile),
    (ROLE_ARN, Setting::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Setting::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Setting::StsEndpoint),
    (RELATIVE_URI, Setting::ContainerCredentialsRelativeUri),
    (FULL_URI, Setting::ContainerCredentialsFullUri),
    (CONTAINER_TOKEN_FILE, Setting::ContainerAuthorizationTokenFile),
];

/// How to reach a bucket.
pub struct Settings {
    /// `s3://bucket`.
    pub(super) root: PathBuf,
    pub(super) builder: AmazonS3Builder,
    pub(super) ca_bundle: Option<String>,
    pub(super) storage_class: Option<String>,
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
        let variables = Variables(&env);
        let mut builder = AmazonS3Builder::new().with_bucket_name(bucket);
        builder = match (variables.header("AWS_ACCESS_KEY_ID")?, variables.get("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => {
                let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
                variables.header("AWS_SESSION_TOKEN")?.into_iter().fold(builder, AmazonS3Builder::with_token)
            }
            (None, None) if may_ask_cloud => variables.role(builder)?,
            _ => {
                return Err("S3 credentials are missing; set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                            set neither and use `--s3-credentials cloud` for the role of this pod or machine"
                    .to_owned())
            }
        };
        let checksums = variables.choice("AWS_REQUEST_CHECKSUM_CALCULATION", &["when_supported", "when_required"])?;
        // S3 requires a checksum of none of the requests that backups make.
        if checksums != Some("when_required") {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let builder = variables.encryption(variables.address(builder, bucket)?)?;
        let (ca_bundle, storage_class) = (variables.get("AWS_CA_BUNDLE"), variables.storage_class()?);
        Ok(Settings { root: format!("s3://{bucket}").into(), builder, ca_bundle, storage_class })
    }
}

struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        // A secret that was made from a file often ends with a newline.
        self.0(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn header(&self, name: &str) -> Result<Option<String>, String> {
        match self.get(name) {
            Some(value) if value.contains(char::is_control) || !value.is_ascii() => {
                Err(format!("{name} contains an invalid character"))
            }
            value => Ok(value),
        }
    }

    fn choice(&self, name: &str, choices: &[&'static str]) -> Result<Option<&'static str>, String> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(&value));
        choice.map(|choice| Some(*choice)).ok_or_else(|| format!("{name} must be one of: {}", choices.join(", ")))
    }

    fn url(&self, name: &str) -> Result<Option<Url>, String> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let url = Url::parse(&text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let invalid = || format!("{name} must be a URL such as https://s3.example.com:9000, without a password");
        url.filter(|url| is_name(url.as_str(), "-._:/[]")).map(Some).ok_or_else(invalid)
    }

    fn role(&self, mut builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
        let is_set = |name: &str| self.get(name).is_some();
        let is_lacking = |(name, needed): &(&str, &[&str])| is_set(name) && !needed.iter().any(|it| is_set(it));
        if let Some((name, needed)) = ROLE_VARIABLES.into_iter().find(is_lacking) {
            return Err(format!("the S3 credentials are incomplete: {name} is set, but {} is not", needed[0]));
        }
        if self.get(RELATIVE_URI).is_some_and(|uri| !uri.starts_with('/')) {
            return Err(format!("{RELATIVE_URI} must begin with /"));
        }
        let is_disabled = self.choice("AWS_EC2_METADATA_DISABLED", &["true", "false"])? == Some("true");
        if is_disabled && ![ROLE_ARN, RELATIVE_URI, FULL_URI].into_iter().any(is_set) {
            return Err("S3 credentials are missing, and AWS_EC2_METADATA_DISABLED forbids the machine's role".into());
        }
        if let Some(url) = self.url("AWS_EC2_METADATA_SERVICE_ENDPOINT")? {
            builder = builder.with_metadata_endpoint(url.as_str().trim_end_matches('/'));
        }
        let set = CLOUD_VARIABLES.into_iter().filter_map(|(name, setting)| Some((setting, self.get(name)?)));
        Ok(set.fold(builder, |builder, (setting, value)| builder.with_config(setting, value)))
    }

    fn address(&self, mut builder: AmazonS3Builder, bucket: &str) -> Result<AmazonS3Builder, String> {
        if let Some(region) = self.get("AWS_REGION").or_else(|| self.get("AWS_DEFAULT_REGION")) {
            if !is_name(&region, "-_") {
                return Err("AWS_REGION must be a name such as eu-central-1".to_owned());
            }
            builder = builder.with_region(region);
        }
        let mut endpoint = match self.url("AWS_ENDPOINT_URL_S3")? {
            None => self.url("AWS_ENDPOINT_URL")?,
            specific => specific,
        };
        let is_virtual = self.choice("BALSA_S3_ADDRESSING", &["path", "virtual"])? == Some("virtual");
        if is_virtual {
            // Host names ignore case, so such a name would address another bucket.
            if bucket.contains(|c: char| c.is_ascii_uppercase() || c == '_') {
                return Err("BALSA_S3_ADDRESSING=virtual needs a bucket name without capitals and underscores".into());
            }
            if let Some(url) = &mut endpoint {
                let host = url.domain().map(|domain| format!("{bucket}.{domain}"));
                host.and_then(|host| url.set_host(Some(&host)).ok())
                    .ok_or("BALSA_S3_ADDRESSING=virtual needs a host name in AWS_ENDPOINT_URL, not an IP address")?;
            }
        }
        if let Some(url) = endpoint {
            builder = builder.with_endpoint(url.as_str().trim_end_matches('/'));
        }
        Ok(builder.with_virtual_hosted_style_request(is_virtual))
    }

    fn encryption(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
        let kind = self.choice("BALSA_S3_ENCRYPTION", &["AES256", "aws:kms", "aws:kms:dsse"])?;
        // The crate exports this setting only by its name.
        let setting: Setting = "aws_server_side_encryption".parse().expect("object_store has this setting");
        match (kind, self.header("BALSA_S3_KMS_KEY_ID")?) {
            (None, None) => Ok(builder),
            (Some(kind), None) => Ok(builder.with_config(setting, kind)),
            (Some("aws:kms"), Some(key)) => Ok(builder.with_sse_kms_encryption(key)),
            (Some("aws:kms:dsse"), Some(key)) => Ok(builder.with_dsse_kms_encryption(key)),
            _ => Err("BALSA_S3_KMS_KEY_ID needs BALSA_S3_ENCRYPTION=aws:kms or aws:kms:dsse".to_owned()),
        }
    }

    fn storage_class(&self) -> Result<Option<String>, String> {
        let class = self.get("BALSA_S3_STORAGE_CLASS").map(|class| class.to_ascii_uppercase());
        match class.as_deref() {
            Some("GLACIER" | "DEEP_ARCHIVE") => {
                Err("BALSA_S3_STORAGE_CLASS must not be an archive: each backup reads files of the last one".into())
            }
            Some(class) if !is_name(class, "-_") => {
                Err("BALSA_S3_STORAGE_CLASS must be a name such as STANDARD_IA".into())
            }
            _ => Ok(class),
        }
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
        for bad in [
            ("AWS_REQUEST_CHECKSUM_CALCULATION", "never"),
            ("BALSA_S3_ADDRESSING", "dns"),
            ("BALSA_S3_ENCRYPTION", "yes"),
            ("BALSA_S3_KMS_KEY_ID", "without-encryption"),
            ("BALSA_S3_STORAGE_CLASS", "glacier"),
            ("BALSA_S3_STORAGE_CLASS", "two words"),
        ] {
            assert!(refusal(&[id, secret, bad]).is_some_and(|text| text.contains(bad.0)), "{bad:?}");
        }
    }

    /// It only parses, so these tests contact nothing.
    fn with_role(bucket: &str, env: &[(&str, &str)]) -> Result<AmazonS3Builder, String> {
        let settings = Settings::new(bucket, true, |name| env.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()));
        settings.map(|settings| settings.builder)
    }

    #[test]
    fn role_variables_are_refused_unless_they_name_a_role_other_than_the_machines() {
        let names = Vec::from_iter(ROLE_VARIABLES.into_iter().map(|(name, _)| name).chain([RELATIVE_URI]));
        for subset in 1..1 << names.len() {
            let env =
                names.iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0).map(|(_, name)| (*name, "/x"));
            let env = Vec::from_iter(env);
            let Ok(builder) = with_role("b", &env) else { continue };
            let sources: [&[Setting]; 3] = [
                &[Setting::WebIdentityTokenFile, Setting::RoleArn],
                &[Setting::ContainerCredentialsRelativeUri],
                &[Setting::ContainerCredentialsFullUri, Setting::ContainerAuthorizationTokenFile],
            ];
            let is_complete = |source: &[Setting]| source.iter().all(|it| builder.get_config_value(it).is_some());
            assert!(sources.into_iter().any(is_complete), "{env:?}");
        }
        for complete in [&[][..], &[TOKEN_FILE, ROLE_ARN], &[RELATIVE_URI], &[FULL_URI, CONTAINER_TOKEN_FILE]] {
            let mut env = Vec::from_iter(complete.iter().map(|name| (*name, "/x")));
            assert!(with_role("b", &env).is_ok(), "{complete:?}");
            env.push(("AWS_EC2_METADATA_DISABLED", "true"));
            assert_eq!(with_role("b", &env).is_err(), complete.is_empty());
        }
        assert!(with_role("b", &[(ROLE_ARN, "r")]).is_err_and(|text| text.contains(TOKEN_FILE)));
        let moved = with_role("b", &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1/")]).unwrap();
        assert_eq!(moved.get_config_value(&Setting::MetadataEndpoint).as_deref(), Some("http://127.0.0.1:1"));
    }

    #[tokio::test]
    async fn virtual_addressing_moves_the_bucket_from_the_path_to_the_host() {
        use object_store::signer::Signer;
        let env = |style, endpoint| {
            let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
            [keys, [("BALSA_S3_ADDRESSING", style), ("AWS_ENDPOINT_URL", endpoint)]].concat()
        };
        for (style, endpoint, expected) in [
            ("", "https://s3.test:9000", "https://s3.test:9000/b/k?"),
            ("virtual", "https://s3.test:9000", "https://b.s3.test:9000/k?"),
            ("virtual", "", "https://b.s3.us-east-1.amazonaws.com/k?"),
        ] {
            let transport = crate::transport::Transport::new(None).unwrap();
            let store = with_role("b", &env(style, endpoint)).unwrap().with_http_connector(transport).build().unwrap();
            // With keys, signing sends no request.
            let url =
                store.signed_url(http::Method::GET, &"k".into(), std::time::Duration::from_secs(1)).await.unwrap();
            assert!(url.as_str().starts_with(expected), "{url}");
        }
        assert!(with_role("b", &env("virtual", "http://127.0.0.1:9000")).is_err());
        assert!(with_role("B", &env("virtual", "https://s3.test")).is_err());
    }
}

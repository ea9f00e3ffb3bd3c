//! Reads the source's schema registry, through Confluent's REST API.

use crate::source::Source;
use crate::Result;
use balsa_common::telemetry::chain;
use balsa_net::https::{self, Client};
use balsa_records::schema::registry::escaped;
use balsa_terminal::exit::Failure;
use base64::prelude::{Engine, BASE64_STANDARD};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const PAGE_LEN: usize = 200;

/// By subject and version.
pub(super) type Versions = BTreeMap<(String, String), Value>;

pub(super) struct SourceRegistry {
    urls: Vec<String>,
    /// The one that responded last.
    current: Cell<usize>,
    login: Option<String>,
    http: Client<String>,
}

impl SourceRegistry {
    pub fn of(source: &Source, urls: Option<&str>) -> Result<Option<SourceRegistry>> {
        let settings = &source.settings;
        let sasl = settings.login.as_ref().map(|login| format!("{}:{}", login.user, login.password));
        let get = |name: &str| settings.get(&format!("schema.registry.{name}")).or(settings.get(name));
        let (urls, login, prefix): (Vec<String>, _, _) = match urls.or(settings.get("schema.registry.url")) {
            None if source.is_balsa() => {
                let scheme = if settings.tls.is_some() { "https" } else { "http" };
                (source.servers().iter().map(|server| format!("{scheme}://{server}")).collect(), sasl, "ssl")
            }
            None | Some("none") => return Ok(None),
            Some(urls) => {
                let inherited = sasl.filter(|_| get("basic.auth.credentials.source") == Some("SASL_INHERIT"));
                let urls = urls.split(',').map(|url| url.trim().trim_end_matches('/').into());
                (urls.collect(), inherited.or(get("basic.auth.user.info").map(String::from)), "schema.registry.ssl")
            }
        };
        if urls.iter().any(|url| url.contains('@') || !(url.starts_with("http://") || url.starts_with("https://"))) {
            return Err(Failure::usage("write the registry as http://HOST:PORT or https://HOST:PORT, and its login as basic.auth.user.info in --from-config"));
        }
        let http = settings.connector(prefix).and_then(|tls| https::client(&tls)).map_err(Failure::usage)?;
        Ok(Some(SourceRegistry { urls, current: Cell::new(0), login, http }))
    }

    /// `None` if there is no such thing.
    pub async fn get(&self, path: &str) -> Result<Option<Value>> {
        for _ in 1..self.urls.len() {
            let used = self.current.get();
            match self.get_once(path).await {
                Err(failure) if failure.is_transient() => self.current.set((used + 1) % self.urls.len()),
                response => return response,
            }
        }
        self.get_once(path).await
    }

    async fn get_once(&self, path: &str) -> Result<Option<Value>> {
        let url = &self.urls[self.current.get()];
        let exchange = async {
            // With this header, responses include GUIDs.
            let mut request =
                http::Request::get(format!("{url}{path}")).header("confluent-accept-unknown-properties", "true");
            if let Some(login) = &self.login {
                request =
                    request.header(http::header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login)));
            }
            let (head, body) = self.http.request(request.body(String::new())?).await?.into_parts();
            Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map(|body| (head.status, body.to_bytes()))
        };
        let about = |why: String| format!("cannot read the schema registry at {url}: {why}");
        let response = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let (status, body) = response.map_err(|error| Failure::unavailable(about(chain(&*error))))?;
        match status.as_u16() {
            200 => serde_json::from_slice(&body).map_err(|_| Failure::failed(about("its response is not JSON".into()))),
            404 => Ok(None),
            401 | 403 => Err(Failure::denied(about(format!("HTTP {status}")))),
            _ => Err(Failure::unavailable(about(format!("HTTP {status}")))),
        }
    }

    pub async fn versions(&self) -> Result<Versions> {
        versions(&async |path: &str| self.get(path).await, &self.urls[0]).await
    }
}

/// All versions, each with a field `deleted`.
pub(super) async fn versions(get: &impl AsyncFn(&str) -> Result<Option<Value>>, url: &str) -> Result<Versions> {
    let mut all = listed(get, url, true).await?;
    if all.is_empty() || all.values().any(|version| !version["deleted"].is_boolean()) {
        // Karapace has these two lists the wrong way round.
        let other = listed(get, url, false).await?;
        all.iter_mut().for_each(|(key, version)| version["deleted"] = (!other.contains_key(key)).into());
        for (key @ (subject, number), version) in
            other.iter().filter(|(key, _)| !all.contains_key(*key)).collect::<Vec<_>>()
        {
            let is_deleted = get(&format!("/subjects/{}/versions/{number}", escaped(subject))).await?.is_none();
            all.entry(key.clone()).or_insert(version.clone())["deleted"] = is_deleted.into();
        }
    }
    Ok(all)
}

async fn listed(get: &impl AsyncFn(&str) -> Result<Option<Value>>, url: &str, deleted: bool) -> Result<Versions> {
    let list = async |path: &str| get(path).await.map(|list| serde_json::from_value::<Vec<Value>>(list?).ok());
    let keyed = |it: Value| Some(((it["subject"].as_str()?.to_owned(), it["version"].as_u64()?.to_string()), it));
    let (mut versions, mut offset) = (Versions::new(), 0);
    while let Some(page) = list(&format!("/schemas?deleted={deleted}&offset={offset}&limit={PAGE_LEN}")).await? {
        let (before, len) = (versions.len(), page.len());
        versions.extend(page.into_iter().filter_map(keyed));
        // A registry may cap the limit, or ignore the offset.
        if versions.len() == before {
            return Ok(versions);
        }
        offset += len;
    }
    // Not every registry has that list.
    let missing =
        || Failure::failed(format!("there is no schema registry at {url}; --from-registry names it, or `none`"));
    for subject in list(&format!("/subjects?deleted={deleted}")).await?.ok_or_else(missing)? {
        let path = format!("/subjects/{}/versions", escaped(subject.as_str().unwrap_or_default()));
        for number in list(&format!("{path}?deleted={deleted}")).await?.unwrap_or_default() {
            versions.extend(get(&format!("{path}/{number}?deleted=true")).await?.and_then(keyed));
        }
    }
    Ok(versions)
}

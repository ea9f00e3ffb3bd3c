//! Keeps the issuers' keys in the catalog current.
//!
//! Every node fetches them periodically, and when a token has an unknown key. It proposes them if they differ. A failed fetch
//! changes nothing, so restarted, new and restored nodes all have the last good keys.

use super::AccessControl;
use crate::service::{Cause, ServiceError};
use balsa_access::{AccessChange, Issuer, Published};
use balsa_common::ids::Revision;
use balsa_oidc::TokenFiles;
use balsa_state::access::AccessFault;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use slog::{info, warn};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{sleep, sleep_until, Instant};

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Between two fetches from one issuer, however many unknown keys arrive.
const FETCH_SPACING: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct IssuerKeys {
    token_files: OnceLock<TokenFiles>,
    fetches: Mutex<BTreeMap<String, Fetches>>,
}

#[derive(Default)]
struct Fetches {
    /// When the last one began. It is locked while one runs.
    began: Arc<tokio::sync::Mutex<Option<Instant>>>,
    /// Of the last one.
    failure: Option<String>,
}

impl IssuerKeys {
    fn fetches(&self) -> MutexGuard<'_, BTreeMap<String, Fetches>> {
        self.fetches.lock()
    }

    fn failure(&self, issuer: &str) -> Option<String> {
        self.fetches().get(issuer)?.failure.clone()
    }

    async fn fetch(&self, issuer: &Issuer) -> Result<Published, String> {
        Box::pin(balsa_oidc::fetch(issuer, self.token_files.get_or_init(TokenFiles::new))).await
    }
}

impl AccessControl<'_> {
    /// From the node's configuration, before it serves. As a cluster setting, it would let clients have any file sent anywhere.
    pub fn set_issuer_token_files(self, files: TokenFiles) {
        self.guard.issuer_keys.token_files.set(files).expect("they are set once");
    }

    /// The issuers whose tokens this node accepts.
    #[must_use]
    pub fn issuers(self) -> Vec<Issuer> {
        self.applied_access().issuers().cloned().collect()
    }

    /// `ISSUER: REASON` for each whose last fetch failed.
    pub(in crate::service) fn issuer_failures(self) -> Vec<String> {
        let failure = |it: &Issuer| Some(format!("{}: {}", it.name, self.guard.issuer_keys.failure(&it.name)?));
        self.applied_access().issuers().filter_map(failure).collect()
    }

    /// Puts the provider's keys into an operator's change. Most settings can be changed while the provider is down.
    pub(super) async fn supply_keys(self, change: &mut AccessChange) -> Result<(), ServiceError> {
        let is_new = matches!(change, AccessChange::AddIssuer(_));
        let (AccessChange::AddIssuer(issuer) | AccessChange::ReplaceIssuer(issuer)) = change else { return Ok(()) };
        let catalog = self.service.newest_catalog().await?;
        let stored = catalog.access().issuer(&issuer.name);
        // A change without options keeps the stored ones, so that it lifts no restriction.
        let renames_locked =
            |old: &Issuer| old.user_claim != issuer.user_claim && !old.options().locked_users.is_empty();
        if issuer.options.is_none() && stored.is_some_and(renames_locked) {
            let why = "a new user claim would lift the issuer's lock-outs; send the issuer's options with it, as `balsa issuer alter` does";
            return Err(Cause::Invalid(why.into()).into());
        }
        let mut options = issuer.options.as_ref().or(stored.map(Issuer::options)).cloned().unwrap_or_default();
        options.absent_groups_keep_own_grants = Some(false); // for nodes of the previous release
        *issuer = issuer.clone().with_options(options);
        if issuer.admits_anybody() {
            return Err(Cause::Invalid(format!(
                "anybody can get an account at {}; name yours with a required claim, as in --require \
                 repository_owner=acme or --require hd=example.org. To accept all accounts, use --require 'sub=*'",
                issuer.url
            ))
            .into());
        }
        if is_new {
            *issuer = issuer.clone().with_revision(Revision::ZERO);
        }
        let stored = stored.filter(|stored| stored.source() == issuer.source());
        let failed = |why| Cause::Invalid(format!("cannot get the keys of issuer {}: {why}", issuer.name));
        let published = match stored.and_then(|stored| stored.published.clone()) {
            Some(published) => published,
            None => self.guard.issuer_keys.fetch(issuer).await.map_err(failed)?,
        };
        *issuer = issuer.clone().with_published(published);
        Ok(())
    }

    /// Requests do not wait for a provider that is known to be down: clients would blame the node.
    pub(super) async fn fetch_unknown_key(self, name: &str) -> Result<(), String> {
        self.guard.issuer_keys.failure(name).map_or(Ok(()), Err)?;
        self.refresh_keys(name).await
    }

    /// A provider may give a new key the id of the old one. Most wrong signatures are just wrong, so they wait for no rate limit.
    pub(super) async fn fetch_replaced_key(self, name: &str) {
        let began = self.guard.issuer_keys.fetches().entry(name.into()).or_default().began.clone();
        if began.try_lock_owned().is_ok_and(|began| began.is_none_or(|began| began.elapsed() >= FETCH_SPACING)) {
            let _ = self.fetch_unknown_key(name).await; // the stored keys then decide
        }
    }

    /// Waits for a fetch that begins after this call, so that the rate limit delays a new key but never refuses it.
    async fn refresh_keys(self, name: &str) -> Result<(), String> {
        let (asked, keys) = (Instant::now(), &self.guard.issuer_keys);
        let began = keys.fetches().entry(name.into()).or_default().began.clone();
        let mut began = began.lock_owned().await;
        if began.is_none_or(|began| began < asked) {
            let (node, name) = (self.service.of_node(), name.to_owned());
            // Others wait for this fetch, so it continues if its caller disconnects.
            let fetch = tokio::spawn(async move {
                sleep_until(began.map_or(asked, |began| began + FETCH_SPACING)).await;
                *began = Some(Instant::now());
                let failure = node.access().update_keys(&name).await.err();
                node.access().note_fetch(name, failure);
            });
            fetch.await.map_err(|_| "the node is stopping")?;
        }
        keys.failure(name).map_or(Ok(()), Err)
    }

    async fn update_keys(self, name: &str) -> Result<(), String> {
        let stored = || self.applied_access().issuer(name).cloned();
        while let Some(issuer) = stored() {
            let published = self.guard.issuer_keys.fetch(&issuer).await?;
            let is_stored = || stored().is_none_or(|it| it.published.as_ref() == Some(&published));
            if is_stored() {
                break;
            }
            let unstored = |error: &dyn std::fmt::Display| format!("cannot store the new keys: {error}");
            match self
                .agree_on_access(vec![AccessChange::ReplaceIssuer(issuer.with_published(published.clone()))])
                .await
            {
                Ok(()) => {
                    info!(self.guard.log, "stored the new keys of an issuer"; "issuer" => name);
                    break;
                }
                Err(Cause::Access { fault: AccessFault::IssuerChanged | AccessFault::NoSuchIssuer, .. }) => {
                    self.service.newest_catalog().await.map_err(|error| unstored(&error))?;
                }
                Err(cause) => return Err(unstored(&cause)),
            }
            // Usually another node was first with the same keys.
            if is_stored() {
                break;
            }
        }
        Ok(())
    }

    fn note_fetch(self, name: String, failure: Option<String>) {
        match (self.guard.issuer_keys.failure(&name), &failure) {
            (None, Some(why)) => warn!(self.guard.log, "cannot update the keys of an issuer"; "issuer" => &name,
                "error" => why, "advice" => "check the identity provider; its last keys stay in use"),
            (Some(_), None) => info!(self.guard.log, "the keys of an issuer are current again"; "issuer" => &name),
            _ => {}
        }
        self.guard.issuer_keys.fetches().entry(name).or_default().failure = failure;
    }

    /// Runs until the node stops.
    pub(super) async fn keep_keys_current(self) {
        let (mut changes, mut due) = (self.access_changes(), Instant::now());
        loop {
            let (access, keys) = (self.applied_access(), &self.guard.issuer_keys);
            keys.fetches().retain(|name, _| access.issuer(name).is_some());
            if !access.has_issuers() {
                let _ = changes.changed().await; // the sender lives as long as this service
                continue;
            }
            let is_due = Instant::now() >= due;
            if is_due {
                due = Instant::now() + REFRESH_INTERVAL;
            }
            let stale = Vec::from_iter(access.issuers().filter(|it| is_due || keys.failure(&it.name).is_some()));
            join_all(stale.into_iter().map(|issuer| self.refresh_keys(&issuer.name))).await;
            sleep(RETRY_INTERVAL).await;
        }
    }
}

//! Reloads the certificates every few seconds, so that renewing them needs no restart.

use super::certificates::{Certificates, Files};
use super::{Advertised, TlsError, TlsMode, TlsOptions, DAY_MS, WARN_DAYS};
use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use balsa_common::metrics::Metrics;
use balsa_common::{watch, wire};
use balsa_net::tls::Connector;
use parking_lot::Mutex;
use slog::{info, warn, Logger};
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A node's certificates as they are now.
pub(super) struct Renewal {
    options: TlsOptions,
    at: Advertised,
    current: Mutex<(Files, Arc<Certificates>)>,
    /// Why the current files were rejected.
    refusal: Mutex<Option<String>>,
    connector: Connector,
    metrics: Arc<Metrics>,
}

/// What earlier looks have found.
#[derive(Default)]
struct Noted {
    /// Why the files were not taken, and at how many looks in a row.
    refused: Option<(TlsError, u32)>,
    /// The last day on which the log warned of the end.
    warned_on: u64,
}

impl Renewal {
    /// Reads them for the first time; `None` if no port uses TLS.
    pub fn open(
        options: TlsOptions,
        at: Advertised,
        metrics: Arc<Metrics>,
        log: &Logger,
    ) -> Result<Option<Renewal>, TlsError> {
        if options.clients.max(options.nodes) == TlsMode::Off && at.listeners.is_empty() {
            return Ok(None);
        }
        let files = Files::read(&options)?;
        let certificates = Certificates::new(&options, &files, &at)?;
        if let Some(caution) = &certificates.caution {
            warn!(log, "TLS clients and peers will reject this node's certificate"; "reason" => caution,
                "advice" => "replace the certificate; see `balsa manual tls/changing-certificates`");
        }
        let connector = certificates.connector.clone();
        metrics.certificate_end_ms.set(certificates.end.0);
        let current = Mutex::new((files, Arc::new(certificates)));
        Ok(Some(Renewal { options, at, current, refusal: Mutex::default(), connector, metrics }))
    }

    pub fn to_nodes_port(&self, is_enforced: watch::Receiver<bool>) -> Connector {
        self.connector.clone().for_nodes().optional_unless(is_enforced)
    }

    pub fn to_clients_port(&self) -> Connector {
        self.connector.clone().optional_unless(watch::channel(self.options.clients == TlsMode::Only).1)
    }

    pub fn current(&self) -> Arc<Certificates> {
        self.current.lock().1.clone()
    }

    pub fn authorities(&self) -> wire::Authorities {
        self.current().authorities.clone()
    }

    /// What would keep the node out after a restart.
    pub fn fault(&self) -> Option<String> {
        let has_ended = self.current().end <= Clock::default().now();
        let refusal = self.refusal.lock().clone();
        refusal.or_else(|| has_ended.then(|| "its certificate has expired".to_owned()))
    }

    /// Reads them again and again, for as long as it is polled.
    pub async fn keep_current(self: &Arc<Self>, log: &Logger) {
        let mut noted = Noted::default();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let renewal = self.clone();
            let Ok(looked) = tokio::task::spawn_blocking(move || renewal.look()).await else { return };
            self.note(looked, &mut noted, log);
        }
    }

    /// Tells the log and the status what a look has found.
    fn note(&self, looked: Result<Option<TimestampMs>, TlsError>, noted: &mut Noted, log: &Logger) {
        let Noted { refused, warned_on } = noted;
        match looked {
            Ok(None) => *refused = None,
            Ok(Some(end)) => {
                *refused = None;
                info!(log, "new certificates are in use"; "days_left" => days_until(end));
            }
            // Files are replaced one at a time, so report an error only if it persists.
            Err(error) => {
                let before = refused.take().filter(|(before, _)| *before == error).map_or(0, |(_, looks)| looks);
                if before == 1 {
                    warn!(log, "cannot load the new certificates; the old ones stay in use"; "reason" => %error,
                        "advice" => "correct the files before the node restarts; \
                                     see `balsa manual tls/changing-certificates`");
                }
                *refused = Some((error, before + 1));
            }
        }
        let lasting = refused.as_ref().filter(|(_, looks)| *looks > 1).map(|(error, _)| error.to_string());
        *self.refusal.lock() = lasting;
        let (today, days_left) = (Clock::default().now().0 / DAY_MS, days_until(self.current().end));
        if days_left < WARN_DAYS && std::mem::replace(warned_on, today) != today {
            warn!(log, "this node's certificate expires soon"; "days_left" => days_left, "subject" => %self.current().expires_first,
                "advice" => "renew it; see `balsa manual tls/changing-certificates`");
        }
    }
}

/// Checks the files as a starting node does. Returns a warning if the certificate is not valid now, or expires soon.
///
/// # Errors
/// If the node would not start.
pub fn check(options: &TlsOptions, at: &Advertised) -> Result<Option<String>, TlsError> {
    let Certificates { caution, end, expires_first, .. } = Certificates::new(options, &Files::read(options)?, at)?;
    let days = days_until(end);
    let soon = (days < WARN_DAYS).then(|| format!("{expires_first} expires within {} days", days + 1));
    Ok(caution.or(soon).map(|problem| format!("tls_certificate = {:?}: {problem}", options.certificate)))
}

/// Whole days that are left; none if it is over.
fn days_until(end: TimestampMs) -> u64 {
    end.0.saturating_sub(Clock::default().now().0) / DAY_MS
}

impl Renewal {
    /// Puts what is new in the place of the old. Tells when it ends.
    fn look(&self) -> Result<Option<TimestampMs>, TlsError> {
        let files = Files::read(&self.options)?;
        if self.current.lock().0 == files {
            return Ok(None);
        }
        let new = Certificates::new(&self.options, &files, &self.at)?;
        if let Some(problem) = new.caution {
            return Err(TlsError { setting: "tls_certificate", file: self.options.certificate.clone(), problem });
        }
        self.connector.become_like(&new.connector);
        let end = new.end;
        self.metrics.certificate_end_ms.set(end.0);
        *self.current.lock() = (files, Arc::new(new));
        Ok(Some(end))
    }
}

#[cfg(test)]
mod tests;

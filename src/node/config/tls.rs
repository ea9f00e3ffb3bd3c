//! Validates the TLS settings and their combinations.

use super::{Checker, ConfigError, Raw};
use balsa_access::check_name;
use balsa_server::tls::{NameRule, TlsMode, TlsOptions};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Spanned;

impl Checker<'_> {
    /// The node's TLS options; `None` if TLS is off. Relative paths start at the configuration file's directory.
    pub(super) fn tls(&self, raw: &Raw, folder: &Path) -> Result<Option<TlsOptions>, ConfigError> {
        let files = [
            ("tls_certificate", &raw.tls_certificate),
            ("tls_key", &raw.tls_key),
            ("tls_ca", &raw.tls_ca),
            ("tls_clients_ca", &raw.tls_clients_ca),
        ];
        let (clients, nodes) = (self.mode("tls", &raw.tls)?, self.mode("tls_nodes", &raw.tls_nodes)?);
        let of_listener = raw.listeners.values().find_map(|it| it.tls.as_ref().filter(|mode| mode.get_ref() != "off"));
        let (setting, wanted) = match (&raw.tls, &raw.tls_nodes, of_listener) {
            (Some(wanted), ..) if clients != TlsMode::Off => ("tls", wanted),
            (_, Some(wanted), _) if nodes != TlsMode::Off => ("tls_nodes", wanted),
            (.., Some(wanted)) => self.mode("tls", &Some(wanted.clone())).map(|_| ("tls", wanted))?,
            (None, None, None) => {
                let Some((key, file)) = files.into_iter().find_map(|(key, file)| Some((key, file.as_ref()?))) else {
                    // Both need `tls_clients_ca`.
                    self.is_clients_certificate_optional(raw)?;
                    return self.clients_names(raw).map(|_| None);
                };
                let way_out = "add tls = \"also\" to accept both TLS and plaintext clients, or \"only\" to require TLS";
                return Err(self.refuse(key, file, "has no effect without tls", way_out));
            }
            _ => return Ok(None),
        };
        let [certificate, key, ca, clients_ca] =
            files.map(|(_, file)| file.as_ref().map(|file: &Spanned<PathBuf>| folder.join(file.get_ref())));
        let (Some(certificate), Some(key)) = (certificate, key) else {
            let way_out = "add tls_certificate and tls_key, the names of two PEM files";
            return Err(self.refuse(setting, wanted, "needs a certificate and its key", way_out));
        };
        let is_clients_certificate_optional = self.is_clients_certificate_optional(raw)?;
        let clients_names = self.clients_names(raw)?;
        Ok(Some(TlsOptions {
            clients,
            nodes,
            certificate,
            key,
            ca,
            clients_ca,
            is_clients_certificate_optional,
            clients_names,
        }))
    }

    pub(super) fn initial_administrator(
        &self,
        raw: &Raw,
        tls: Option<&TlsOptions>,
    ) -> Result<Option<Arc<str>>, ConfigError> {
        let password_file = raw.initial_administrator_password_file.as_ref();
        let Some(name) = &raw.initial_administrator else {
            let Some(file) = password_file else { return Ok(None) };
            let key = "initial_administrator_password_file";
            return Err(self.refuse(key, file, "has no effect by itself", "add initial_administrator"));
        };
        let refuse = |problem: &str, way_out: &str| self.refuse("initial_administrator", name, problem, way_out);
        let Some(tls) = tls.filter(|tls| tls.nodes == TlsMode::Only) else {
            return Err(refuse("turns permissions on, which need TLS between nodes", "set tls_nodes = \"only\""));
        };
        let is_set = |mode: &Option<Spanned<String>>| mode.as_ref().is_some_and(|mode| mode.get_ref() != "off");
        if !(is_set(&raw.tls) || raw.listeners.values().any(|it| is_set(&it.tls))) {
            return Err(refuse("can log in only over TLS", "set tls"));
        }
        if tls.clients_ca.is_none() && password_file.is_none() {
            let way_out = "set initial_administrator_password_file, or tls_clients_ca for a certificate";
            return Err(refuse("has no way to log in", way_out));
        }
        if password_file.is_some() && name.get_ref().contains(':') {
            return Err(refuse("cannot have a password", "choose a name without a colon"));
        }
        check_name(name.get_ref()).map(Some).map_err(|why| refuse("is not a valid user name", &why))
    }

    pub(super) fn mode(&self, key: &str, wanted: &Option<Spanned<String>>) -> Result<TlsMode, ConfigError> {
        let Some(wanted) = wanted else { return Ok(TlsMode::Off) };
        match wanted.get_ref().as_str() {
            "off" => Ok(TlsMode::Off),
            "also" => Ok(TlsMode::Also),
            "only" => Ok(TlsMode::Only),
            _ => Err(self.refuse(key, wanted, "is not a TLS mode", "choose off, also or only")),
        }
    }

    fn clients_names(&self, raw: &Raw) -> Result<Vec<NameRule>, ConfigError> {
        let Some(rules) = &raw.tls_clients_names else { return Ok(Vec::new()) };
        let refuse = |problem: &str, way_out: &str| self.refuse("tls_clients_names", rules, problem, way_out);
        if raw.tls_clients_ca.is_none() {
            return Err(refuse("has no effect by itself", "add tls_clients_ca"));
        }
        rules.get_ref().iter().map(|rule| rule.parse().map_err(|why: String| refuse("cannot be read", &why))).collect()
    }

    fn is_clients_certificate_optional(&self, raw: &Raw) -> Result<bool, ConfigError> {
        let Some(wanted) = &raw.tls_clients_certificate else { return Ok(false) };
        let refuse = |problem, way_out| Err(self.refuse("tls_clients_certificate", wanted, problem, way_out));
        match wanted.get_ref().as_str() {
            _ if raw.tls_clients_ca.is_none() => refuse("has no effect by itself", "add tls_clients_ca"),
            "required" => Ok(false),
            "optional" => Ok(true),
            _ => refuse("is not a valid value", "choose required or optional"),
        }
    }
}

/// The lines of a configuration that is to be written for a node that speaks TLS.
#[derive(Clone, Debug, Serialize)]
pub struct TlsLines {
    tls: TlsMode,
    tls_nodes: TlsMode,
    tls_certificate: PathBuf,
    tls_key: PathBuf,
    tls_ca: Option<PathBuf>,
    tls_clients_ca: Option<PathBuf>,
    tls_clients_certificate: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_clients_names: Vec<String>,
}

impl From<TlsOptions> for TlsLines {
    fn from(options: TlsOptions) -> TlsLines {
        TlsLines {
            tls: options.clients,
            tls_nodes: options.nodes,
            tls_certificate: options.certificate,
            tls_key: options.key,
            tls_ca: options.ca,
            tls_clients_ca: options.clients_ca,
            tls_clients_certificate: options.is_clients_certificate_optional.then_some("optional"),
            tls_clients_names: options.clients_names.iter().map(ToString::to_string).collect(),
        }
    }
}

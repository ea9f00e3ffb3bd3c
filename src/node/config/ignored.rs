//! Finds settings that have no effect. They cause warnings instead of errors.

use super::{Checker, NodeConfig, Raw};
use balsa_server::tls::TlsMode;
use std::fmt::Debug;
use toml::Spanned;

impl Checker<'_> {
    /// One sentence for each ignored setting, with its line and a remedy.
    pub(super) fn ignored(&self, raw: &Raw, config: &NodeConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(advertise) = raw.advertise.as_ref().filter(|_| config.join.is_empty()) {
            let problem = "is ignored, like all of [advertise], because this node is in [[nodes]]";
            let way_out = "put the advertised addresses into its [[nodes]] entry, or add a [listeners.NAME] section";
            warnings.push(self.refuse("advertise.client", &advertise.client, problem, way_out).to_string());
        }
        if config.tls.is_none() {
            let why = "TLS is off; set tls or tls_nodes, or remove it";
            warnings.extend(self.if_set("tls_certificate", &raw.tls_certificate, why));
            warnings.extend(self.if_set("tls_key", &raw.tls_key, why));
            warnings.extend(self.if_set("tls_ca", &raw.tls_ca, why));
        }
        if config.client_ports().all(|(_, tls)| tls == TlsMode::Off) {
            let why = "clients do not use TLS; set tls, or remove it";
            warnings.extend(self.if_set("tls_clients_ca", &raw.tls_clients_ca, why));
            warnings.extend(self.if_set("tls_clients_certificate", &raw.tls_clients_certificate, why));
            warnings.extend(self.if_set("tls_clients_names", &raw.tls_clients_names, why));
        }
        if config.log_level == slog::Level::Trace && !cfg!(debug_assertions) {
            warnings.extend(self.if_set("log_level", &raw.log_level, "this build has no such messages; use debug"));
        }
        warnings
    }

    fn if_set<T: Debug>(&self, key: &str, value: &Option<Spanned<T>>, why: &str) -> Option<String> {
        let (cause, way_out) = why.split_once("; ")?;
        Some(self.refuse(key, value.as_ref()?, &format!("has no effect, because {cause}"), way_out).to_string())
    }
}

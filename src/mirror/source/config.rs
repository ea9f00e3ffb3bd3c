//! How to reach the source, from Kafka's `client.properties`. librdkafka's names work too. Other settings are ignored.

use super::keystore;
use super::properties::{self, Properties};
use crate::Result;
use balsa_access::Mechanism;
use balsa_net::tls::{certificates, Connector, Identity};
use balsa_terminal::exit::Failure;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;

pub(crate) struct ClientSettings {
    pub servers: Vec<String>,
    pub tls: Option<Connector>,
    pub login: Option<Login>,
    properties: Properties,
}

pub(crate) struct Login {
    /// `None` is PLAIN.
    pub scram: Option<Mechanism>,
    pub user: String,
    pub password: String,
}

impl ClientSettings {
    pub fn load(servers: Option<&str>, file: Option<&Path>) -> Result<ClientSettings> {
        let mut properties =
            properties::parse(&file.map(read).transpose().map_err(Failure::usage)?.unwrap_or_default());
        properties.extend(servers.map(|list| ("bootstrap.servers".into(), list.into())));
        ClientSettings::of(properties).map_err(Failure::usage)
    }

    pub fn of(mut properties: Properties) -> Result<ClientSettings, String> {
        for value in properties.values_mut() {
            *value = properties::expanded(value)?;
        }
        let mut settings = ClientSettings { servers: Vec::new(), tls: None, login: None, properties };
        let listed = settings.get("bootstrap.servers").unwrap_or_default().split([',', ' ']);
        settings.servers = listed.filter(|server| !server.is_empty()).map(address).collect::<Result<_, _>>()?;
        if settings.servers.is_empty() {
            return Err("name the source with --from, or with bootstrap.servers in --from-config".into());
        }
        let protocol = settings.get("security.protocol").unwrap_or("PLAINTEXT").to_uppercase();
        if !matches!(protocol.trim_start_matches("SASL_"), "PLAINTEXT" | "SSL") {
            return Err("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".into());
        }
        settings.tls = protocol.ends_with("SSL").then(|| settings.connector("ssl")).transpose()?;
        settings.login = protocol.starts_with("SASL").then(|| settings.read_login()).transpose()?;
        Ok(settings)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn read_login(&self) -> Result<Login, String> {
        let name = self.get("sasl.mechanism").or(self.get("sasl.mechanisms")).unwrap_or("GSSAPI").to_uppercase();
        let scram = Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name);
        if scram.is_none() && name != "PLAIN" {
            return Err(format!(
                "sasl.mechanism is {name:.20}; a mirror supports PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512"
            ));
        }
        let options = properties::jaas_options(self.get("sasl.jaas.config").unwrap_or_default());
        let get = |name: &str| {
            let found = options.get(name).map(String::as_str).or(self.get(&format!("sasl.{name}")));
            found.map(String::from).ok_or(format!("sasl.jaas.config has no {name}"))
        };
        Ok(Login { scram, user: get("username")?, password: get("password")? })
    }

    /// TLS by the settings with this prefix. Without a truststore, it trusts the default CAs.
    pub fn connector(&self, prefix: &str) -> Result<Connector, String> {
        let get = |name: &str| self.get(&format!("{prefix}.{name}"));
        let pem = |inline: &str, files: [&str; 2], password: &str, key_password: Option<&str>| {
            let Some(file) = files.into_iter().find_map(get) else { return Ok(get(inline).map(with_line_breaks)) };
            let converted = keystore::to_pem(&read(file.as_ref())?, password, key_password);
            converted.map(Some).map_err(|why| format!("cannot use {file}: {why}"))
        };
        let password = get("truststore.password").unwrap_or_default();
        let trusted = pem("truststore.certificates", ["truststore.location", "ca.location"], password, None)?;
        let trusted =
            trusted.map(|pem| certificates(&pem)).transpose().map_err(|why| format!("the truststore {why}"))?;
        let public = if trusted.is_none() { balsa_net::https::default_roots() } else { &[] };

        let password = get("keystore.password").unwrap_or_default();
        let key_password = get("key.password").or(Some(password));
        let chain =
            pem("keystore.certificate.chain", ["keystore.location", "certificate.location"], password, key_password)?;
        let key = pem("keystore.key", ["keystore.location", "key.location"], password, key_password)?;
        let identity = chain.map(|chain| Identity::new(&chain, key.as_ref().unwrap_or(&chain))).transpose();
        let identity = identity.map_err(|why| format!("cannot use the client certificate for the source: {why}"))?;

        let algorithm = self.properties.get(&format!("{prefix}.endpoint.identification.algorithm"));
        let checks_names = algorithm.is_none_or(|name| !matches!(name.as_str(), "" | "none"));
        Connector::for_other_systems(&trusted.unwrap_or_default(), public, identity.as_ref(), checks_names)
            .map_err(|why| format!("cannot use the truststore: {why}"))
    }
}

/// PEM loses its line breaks in a property.
fn with_line_breaks(pem: &str) -> Vec<u8> {
    let parts = pem.split("-----").enumerate().map(|(number, part)| match number % 2 {
        1 => format!("\n-----{part}-----\n"),
        _ => part.split_whitespace().collect(),
    });
    String::from_iter(parts).into()
}

fn address(server: &str) -> Result<String, String> {
    let address = server.rsplit("://").next().unwrap_or(server);
    match address.rsplit_once(':').map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(_)) => Ok(address.into()),
        _ => Err(format!("the source {server:?} needs a port, as in kafka1:9092")),
    }
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(file).and_then(|open| open.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(len) if len as u64 > FILE_BYTES_MAX => Err(format!("{} exceeds {FILE_BYTES_MAX} bytes", file.display())),
        Ok(_) => Ok(bytes),
        Err(error) => Err(format!("cannot read {}: {error}", file.display())),
    }
}

//! The options that every command has, and the client and output that they describe.

use super::exit::Failure;
use super::output::{Format, Out, Table};
use super::{credentials, servers, tls, values};
use balsa_client::{Client, ClientOptions};
use clap::Args;
use std::time::Duration;

/// The global options.
#[derive(Clone, Debug, Default, Args)]
pub struct Common {
    /// Comma-separated servers, as host:port [default: 127.0.0.1:7400, then the other nodes of `balsa up`]
    ///
    /// Any nodes will do; commands that keep running discover the others. The default port is 7400, an IPv6 address
    /// needs brackets, and a leading `http://` is ignored.
    #[arg(
        long,
        global = true,
        visible_aliases = servers::ALIASES,
        env = servers::ENV,
        value_name = "LIST",
        hide_env_values = true
    )]
    pub servers: Vec<String>,
    /// Output format: text for people, or one JSON object per line
    #[arg(short, long, global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    pub output: Format,
    /// Time limit for each operation: 500ms, 30s, 2m
    ///
    /// An operation that failed without effect is retried for this long. If no server is reachable, a command fails
    /// after 3 to 5 seconds. Only `kv watch`, a running `work`, and `leaders`, `locks` and `elect` with --follow keep
    /// waiting.
    #[arg(long, global = true, default_value = "30s", value_name = "TIME", value_parser = values::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub tls: tls::TlsArgs,
    #[command(flatten)]
    pub login: credentials::CredentialsArgs,
}

impl Common {
    pub fn out(&self) -> Out {
        Out::new(self.output)
    }

    /// Prints a command's one result, in the format that was asked for.
    pub fn print(&self, json: serde_json::Value, text: &str) -> Result<(), Failure> {
        let mut out = self.out();
        out.print(json, text)?;
        Ok(out.flush()?)
    }

    /// Prints a list: a line of JSON for each of its things, or their table.
    pub fn print_list(&self, lines: Vec<serde_json::Value>, table: &Table) -> Result<(), Failure> {
        let mut out = self.out();
        match self.output {
            Format::Json => lines.iter().try_for_each(|line| out.json(line))?,
            Format::Table => out.line(&table.text())?,
        }
        Ok(out.flush()?)
    }

    pub fn client(&self) -> Result<Client, Failure> {
        self.client_with(ClientOptions { timeout: self.timeout, ..ClientOptions::default() })
    }

    pub fn uses_tls(&self) -> Result<bool, Failure> {
        Ok(self.tls.tls(&self.login.file()?)?.is_some())
    }

    pub fn client_with(&self, options: ClientOptions) -> Result<Client, Failure> {
        let mut file = self.login.file()?;
        if self.tls.names_certificate() {
            (file.user, file.token, file.token_file, file.oauth) = Default::default();
            // they would go before it
        }
        let tls = self.login.add_to(self.tls.tls(&file)?, &file, options.timeout)?;
        let named = if self.servers.iter().all(String::is_empty) { &file.servers } else { &self.servers };
        let servers = servers::addresses(named, tls.is_some())?;
        let client = match tls {
            Some(tls) => Client::connect_by_tls(servers, options, &tls)?,
            None => Client::connect(servers, options)?,
        };
        Ok(match std::env::var_os("BALSA_CLIENT_ID").filter(|id| !id.is_empty()) {
            Some(id) => client.with_client_id(&id.to_string_lossy())?,
            None => client,
        })
    }
}

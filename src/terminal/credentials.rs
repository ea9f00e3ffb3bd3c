//! The command line's credentials. Options override the environment, which overrides the credentials file.
//!
//! No option takes a password or token directly, because every local user can read a process's arguments.

use super::exit::Failure;
use super::tokens;
use balsa_client::Tls;
use balsa_common::limits::{JWT_BYTES_MAX, PASSWORD_BYTES_MAX};
use balsa_oidc::ClientCredentials;
use clap::Args;
use rustix::termios::{tcgetattr, tcsetattr, LocalModes, OptionalActions};
use serde::Deserialize;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// The variable that names the file where no option does.
pub const ENV: &str = "BALSA_CREDENTIALS";
/// No file of credentials is longer.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// What every command takes.
#[derive(Clone, Debug, Default, Args)]
pub struct CredentialsArgs {
    /// Read servers, certificates, user and password from this file [env: BALSA_CREDENTIALS]
    #[arg(long, global = true, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Authenticate as this user [env: BALSA_USER]
    #[arg(long, global = true, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from this file, or - for the first line of standard input. Alternatively, set BALSA_PASSWORD
    /// to the password
    #[arg(long, global = true, value_name = "FILE")]
    user_password_file: Option<PathBuf>,
    /// Authenticate with the token in this file, and reread it when it changes [env: BALSA_TOKEN_FILE]. Alternatively,
    /// set BALSA_TOKEN to the token
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

/// The file, in TOML. Paths in it are relative to it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    pub servers: Vec<String>,
    pub tls_ca: Option<PathBuf>,
    pub tls_certificate: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub token: Option<String>,
    pub token_file: Option<PathBuf>,
    pub oauth: Option<ClientCredentials>,
}

enum Login {
    Token(String),
    TokenFile(PathBuf),
    Provider(ClientCredentials),
    User(String),
}

fn oauth_of_environment() -> Result<Option<ClientCredentials>, Failure> {
    let optional = |name| variable(&format!("BALSA_OAUTH_{name}"));
    let Some(token_url) = optional("TOKEN_URL") else { return Ok(None) };
    let required =
        |name| optional(name).ok_or_else(|| Failure::usage(format!("BALSA_OAUTH_TOKEN_URL needs BALSA_OAUTH_{name}")));
    let (client_id, client_secret) = (required("CLIENT_ID")?, required("CLIENT_SECRET")?);
    let (scope, audience, ca) = (optional("SCOPE"), optional("AUDIENCE"), optional("CA").map(PathBuf::from));
    Ok(Some(ClientCredentials { token_url, client_id, client_secret, scope, audience, ca }))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Credentials {
    pub fn read(file: &Path) -> Result<Credentials, Failure> {
        // The error's own text would quote the line, which may be the password's.
        let unreadable = |error: toml::de::Error| Failure::usage(format!("{}: {}", file.display(), error.message()));
        let mut read: Credentials = toml::from_str(&read_text(file)?).map_err(unreadable)?;
        let paths = [&mut read.tls_ca, &mut read.tls_certificate, &mut read.tls_key, &mut read.token_file];
        for path in paths.into_iter().chain(read.oauth.as_mut().map(|oauth| &mut oauth.ca)).flatten() {
            *path = file.parent().unwrap_or(file).join(&path);
        }
        Ok(read)
    }
}

impl CredentialsArgs {
    /// What the file says; nothing if none is named.
    pub(super) fn file(&self) -> Result<Credentials, Failure> {
        self.path().map_or_else(|| Ok(Credentials::default()), |file| Credentials::read(&file))
    }

    pub fn path(&self) -> Option<PathBuf> {
        self.credentials.clone().or_else(|| variable(ENV).map(PathBuf::from))
    }

    /// Adds the user, if there is one, to a client's TLS.
    pub(super) fn add_to(
        &self,
        tls: Option<Tls>,
        file: &Credentials,
        timeout: Duration,
    ) -> Result<Option<Tls>, Failure> {
        let logins = [
            self.token_file.clone().map(Login::TokenFile),
            self.user.clone().map(Login::User),
            variable("BALSA_TOKEN").map(Login::Token),
            variable("BALSA_USER").map(Login::User),
            variable("BALSA_TOKEN_FILE").map(|file| Login::TokenFile(file.into())),
            oauth_of_environment()?.map(Login::Provider),
            file.token.clone().map(Login::Token),
            file.user.clone().map(Login::User),
            file.token_file.clone().map(Login::TokenFile),
            file.oauth.clone().map(Login::Provider),
        ];
        let Some(login) = logins.into_iter().flatten().next() else { return Ok(tls) };
        let tls = tls.ok_or_else(|| Failure::usage("passwords and tokens require TLS: add --tls-ca FILE"))?;
        let tls = match login {
            Login::Token(token) => tls.with_token(&token),
            Login::TokenFile(file) if file.is_file() && file != Path::new("-") => Ok(tokens::from_file(tls, file)?),
            Login::TokenFile(pipe) => tls.with_token(&read_login(&pipe, "token")?),
            Login::Provider(credentials) => Ok(tokens::from_provider(tls, credentials, timeout)?),
            Login::User(user) => tls.with_password(&user, &self.password_of(&user, file)?),
        };
        tls.map(Some).map_err(|error| Failure::usage(error.to_string()))
    }

    fn password_of(&self, user: &str, file: &Credentials) -> Result<String, Failure> {
        if let Some(file) = &self.user_password_file {
            return read_login(file, &format!("password of {user}"));
        }
        let of_file = || file.password.clone().filter(|_| file.user.as_deref() == Some(user));
        variable("BALSA_PASSWORD").or_else(of_file).ok_or_else(|| {
            Failure::usage(format!(
                "the password of {user} is missing: set BALSA_PASSWORD, or add --user-password-file -"
            ))
        })
    }
}

/// The caller's own password or token. It takes the first line of standard input, once, and leaves the rest to the command.
fn read_login(file: &Path, what: &str) -> Result<String, Failure> {
    // A command may connect twice, and a pipe can be read once.
    static SECRET: OnceLock<String> = OnceLock::new();
    if let Some(secret) = SECRET.get() {
        return Ok(secret.clone());
    }
    let secret = match file == Path::new("-") {
        true => secret_in(file, what, JWT_BYTES_MAX, || text_in(file, FirstLine::default()))?,
        false => secret_in(file, what, JWT_BYTES_MAX, || read_text(file))?,
    };
    Ok(SECRET.get_or_init(|| secret).clone())
}

/// Standard input through its first line that is not empty. It reads byte by byte: a buffer would take what follows.
#[derive(Default)]
struct FirstLine {
    has_begun: bool,
    has_ended: bool,
}

impl Read for FirstLine {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(byte) = into.get_mut(..1).filter(|_| !self.has_ended) else { return Ok(0) };
        let count = rustix::io::read(io::stdin(), &mut *byte)?;
        self.has_ended = self.has_begun && byte[0] == b'\n';
        self.has_begun |= !b"\r\n".contains(&byte[0]);
        Ok(count)
    }
}

/// The one line of a file, or of standard input for `-`.
pub fn read_secret(file: &Path, what: &str) -> Result<String, Failure> {
    secret_in(file, what, PASSWORD_BYTES_MAX, || read_text(file))
}

/// The same for a token, which may be longer. It may come with its header's scheme, in quotes, or in the provider's response.
pub fn read_token(file: &Path) -> Result<String, Failure> {
    let line = secret_in(file, "token", JWT_BYTES_MAX, || {
        let text = read_text(file)?;
        let response: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        Ok(response["access_token"].as_str().unwrap_or(text.trim()).into())
    })?;
    Ok(line.trim_matches('"').trim_start_matches("Bearer ").into())
}

/// A terminal is asked for `what`, and does not show it. Anything else is `read`.
fn secret_in(
    file: &Path,
    what: &str,
    bytes_max: usize,
    read: impl FnOnce() -> Result<String, Failure>,
) -> Result<String, Failure> {
    let text = match tcgetattr(io::stdin()).ok().filter(|_| file == Path::new("-")) {
        None => read()?,
        Some(modes) => {
            let (mut quiet, mut line) = (modes.clone(), String::new());
            quiet.local_modes = (quiet.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &quiet);
            eprint!("{what}: ");
            let read = io::stdin().read_line(&mut line);
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &modes);
            read.map(|_| line).map_err(|error| Failure::usage(format!("cannot read the {what}: {error}")))?
        }
    };
    let fault = match text.trim_matches('\n') {
        "" => "is empty".into(),
        line if line.contains('\n') => "has several lines".into(),
        line if line.trim() != line => "begins or ends with whitespace, which is probably a mistake".into(),
        line if line.len() > bytes_max => format!("is longer than {bytes_max} bytes"),
        line => return Ok(line.to_owned()),
    };
    Err(Failure::usage(format!("the {what} in {} {fault}", file.display())))
}

fn read_text(file: &Path) -> Result<String, Failure> {
    match file == Path::new("-") {
        true => text_in(file, io::stdin()),
        false => text_in(file, File::open(file).map_err(|error| unreadable(file, &error))?),
    }
}

fn unreadable(file: &Path, why: &dyn std::fmt::Display) -> Failure {
    // Every JSON Web Token begins so.
    if file.to_string_lossy().trim_start_matches("Bearer ").starts_with("eyJ") {
        return Failure::usage("a token was given in place of a file name; use - and pass it on standard input");
    }
    Failure::usage(format!("cannot read {}: {why}", file.display()))
}

/// Without a byte order mark, and with the line ends of Unix.
fn text_in(file: &Path, source: impl Read) -> Result<String, Failure> {
    let unreadable = |why: &dyn std::fmt::Display| unreadable(file, why);
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| unreadable(&error))? as u64 == FILE_BYTES_MAX
    {
        return Err(unreadable(&"it is too long"));
    }
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| unreadable(&"its encoding is not UTF-8; convert it"))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

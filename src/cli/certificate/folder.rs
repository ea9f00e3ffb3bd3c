//! A directory with a CA and the certificates it issued. Each is stored as `NAME.pem` and `NAME.key`.
//! A node that has a directory `nodes/NAME`, from `balsa init`, gets them there, with a copy of `ca.pem`.

use balsa_common::clock::Clock;
use balsa_common::directories;
use balsa_common::ids::TimestampMs;
use balsa_net::tls::{self, Holder, Issued, Span, Unfit};
use balsa_terminal::exit::Failure;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The names of an authority's files. `ca.pem` holds all that are trusted, `ca.key` belongs to the one that issues.
pub(super) const AUTHORITY: &str = "ca";
/// While the authority changes: the key of the one that is to issue.
pub(super) const NEXT_AUTHORITY: &str = "ca-next";
/// For how many days what it issues counts, and it itself.
const DAYS: u64 = 365;
const AUTHORITY_DAYS: u64 = 3_650;
/// Clocks differ by so much.
pub(super) const CLOCKS: Duration = Duration::from_secs(60 * 60);

pub(crate) struct Folder {
    dir: PathBuf,
    /// From when on new certificates count.
    pub(super) from: TimestampMs,
    /// For how long; `None`: as is usual for their kind.
    pub(super) valid: Option<Duration>,
}

/// The files of a certificate and its key.
pub(crate) type Pair = [PathBuf; 2];

impl Folder {
    pub fn new(dir: &Path) -> Folder {
        let from = TimestampMs(Clock::default().now().0.saturating_sub(CLOCKS.as_millis() as u64));
        Folder { dir: dir.to_owned(), from, valid: None }
    }

    pub fn has_authority(&self) -> bool {
        self.file(AUTHORITY, "key").exists()
    }

    pub fn make_authority(&self, name: Option<String>) -> Result<Pair, Failure> {
        if self.has_authority() {
            return Err(Failure::precondition(format!(
                "{} already contains a CA, and replacing it would invalidate its certificates: choose another \
                 --dir, or use `balsa certificate rotate`",
                self.dir.display()
            )));
        }
        write(&self.dir, AUTHORITY, &self.new_authority(name)?)
    }

    pub(super) fn new_authority(&self, name: Option<String>) -> Result<Issued, Failure> {
        let called = name.unwrap_or_else(|| format!("Balsa {:08x}", rand::random::<u32>()));
        tls::authority(&called, self.span(AUTHORITY_DAYS)).map_err(unissued)
    }

    /// The first of the names is that of the files.
    pub fn make_node(&self, names: &[String]) -> Result<Pair, Failure> {
        self.issue(&names[0].replace(':', "-"), &Holder::Node(names))
    }

    pub fn make_client(&self, name: &str) -> Result<Pair, Failure> {
        self.issue(name, &Holder::Client(name))
    }

    fn issue(&self, name: &str, holder: &Holder<'_>) -> Result<Pair, Failure> {
        let is_taken = [AUTHORITY, NEXT_AUTHORITY].iter().any(|taken| taken.eq_ignore_ascii_case(name));
        if is_taken || name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
            return Err(Failure::usage(format!("{name:?} is not a valid file name")));
        }
        let (trusted, key) = (self.read(AUTHORITY, "pem")?, self.read(AUTHORITY, "key")?);
        let issued = tls::certificate((&trusted, &key), holder, self.span(DAYS)).map_err(unissued)?;
        let node_dir = self.node_dir(name);
        if matches!(holder, Holder::Client(_)) || !node_dir.is_dir() {
            return write(&self.dir, name, &issued);
        }
        place(&node_dir.join("ca.pem"), &String::from_utf8_lossy(&trusted), false)?;
        write(&node_dir, name, &issued)
    }

    pub fn node_dir(&self, name: &str) -> PathBuf {
        self.dir.join("nodes").join(name)
    }

    pub fn node_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = entries(&self.dir.join("nodes"));
        dirs.retain(|dir| dir.is_dir());
        dirs.sort();
        dirs
    }

    /// The nodes' copies come first, so that an interrupted rotation can be repeated.
    pub(super) fn place_authorities(&self, pem: &str) -> Result<(), Failure> {
        let copies = self.node_dirs().into_iter().map(|dir| dir.join("ca.pem"));
        copies.chain([self.file(AUTHORITY, "pem")]).try_for_each(|file| place(&file, pem, false))
    }

    /// The certificates that have a key, but for the CA's.
    pub(super) fn issued(&self) -> Vec<PathBuf> {
        let mut files = entries(&self.dir);
        files.extend(self.node_dirs().iter().flat_map(|dir| entries(dir)));
        files.retain(|file| file.extension().is_some_and(|it| it == "pem") && file.with_extension("key").exists());
        files.retain(|file| ![AUTHORITY, NEXT_AUTHORITY].iter().any(|name| *file == self.file(name, "pem")));
        files.sort();
        files
    }

    fn span(&self, days: u64) -> Span {
        let (from, valid) = (self.from.0 / 1_000, self.valid.unwrap_or(Duration::from_secs(days * 24 * 60 * 60)));
        Span { from, until: from + valid.as_secs() }
    }

    pub(super) fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{name}.{extension}"))
    }

    /// Reads a file of an authority.
    pub(super) fn read(&self, name: &str, extension: &str) -> Result<Vec<u8>, Failure> {
        let file = self.file(name, extension);
        fs::read(&file).map_err(|error| {
            Failure::not_found(format!("cannot read the CA, {}: {error}", file.display()))
                .advised("create one with `balsa certificate authority`, or specify its directory with --dir")
        })
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path()).collect()
}

fn write(dir: &Path, name: &str, issued: &Issued) -> Result<Pair, Failure> {
    let [certificate, key] = ["pem", "key"].map(|extension| dir.join(format!("{name}.{extension}")));
    place(&key, &issued.key, true)?;
    place(&certificate, &issued.certificate, false)?;
    Ok([certificate, key])
}

fn unissued(Unfit(why): Unfit) -> Failure {
    Failure::failed(format!("cannot create the certificate: {why}"))
}

/// Writes a file. One that is there already is replaced as a whole: a node may be reading it.
pub(crate) fn place(file: &Path, text: &str, is_secret: bool) -> Result<(), Failure> {
    replace(file, text, is_secret).map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))
}

fn replace(file: &Path, text: &str, is_secret: bool) -> io::Result<()> {
    let dir = file.parent().unwrap_or(Path::new(""));
    directories::create_durable(dir)?;
    let new = file.with_extension("new");
    let _ = fs::remove_file(&new); // one that was left would keep its mode
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, if is_secret { 0o600 } else { 0o644 });
    let mut written = options.open(&new)?;
    // Whatever the umask, the node's user must be able to read what is not secret.
    if !is_secret {
        written.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    }
    written.write_all(text.as_bytes())?;
    written.sync_all()?;
    fs::rename(new, file)?;
    directories::sync(dir)
}

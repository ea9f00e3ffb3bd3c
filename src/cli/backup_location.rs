//! Where backups are stored: a local directory, or `s3://bucket/path`.

use super::local::folder;
use balsa_archive::Bucket;
use balsa_node::log_copy::{Copier, CopySizes};
use balsa_s3::{self as s3, S3Disk, Settings};
use balsa_terminal::exit::Failure;
use clap::builder::TypedValueParser;
use clap::{Args, ValueEnum};
use rustix::fs::Mode;
use std::path::{Path, PathBuf};
use std::sync::Arc;

// Flattened into each command that takes a location.
#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// For s3://: keys (default) or cloud
    ///
    /// `keys` reads AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. If they are not set, `cloud` uses the role of the pod
    /// or machine, and may contact the cloud's metadata address.
    #[arg(
        long,
        value_name = "FROM",
        env = "BALSA_S3_CREDENTIALS",
        hide_possible_values = true,
        hide_short_help = true
    )]
    s3_credentials: Option<CredentialSource>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum CredentialSource {
    Keys,
    Cloud,
}

/// Parses a location. URLs are checked when they are opened, because a parser's error would repeat a password in one.
pub(super) fn backup_folder() -> impl TypedValueParser<Value = PathBuf> {
    folder()
}

impl StoreArgs {
    /// A copier whose disk serves the files below `location`, and all local paths too. Nothing is contacted yet.
    ///
    /// Code that takes a read error for damage must ask `Disk::failure` afterwards, as `remnant_of` does.
    pub(super) fn copier(&self, location: &Path) -> Result<Copier, Failure> {
        Ok(self.open(location)?.0)
    }

    /// The bucket of an archive. Nothing is contacted yet.
    pub(super) fn archive(&self, location: &str) -> Result<Bucket, Failure> {
        let location = super::archive::checked_location(location)?;
        let store = s3::open_store(location, self.s3_credentials == Some(CredentialSource::Cloud));
        Ok(Bucket::new(location, store.map_err(Failure::usage)?))
    }

    /// Also returns the bucket, which a writer must unlock.
    pub(super) fn open(&self, location: &Path) -> Result<(Copier, Option<S3Disk>), Failure> {
        let local = copier()?;
        let Some(bucket) = s3::bucket_of(location).map_err(Failure::usage)? else { return Ok((local, None)) };
        let may_ask_cloud = self.s3_credentials == Some(CredentialSource::Cloud);
        let settings = Settings::new(bucket, may_ask_cloud, |name| std::env::var(name).ok()).map_err(Failure::usage)?;
        let disk = S3Disk::new(settings, local.disk, notify).map_err(Failure::usage)?;
        Ok((Copier::new(Arc::new(disk.clone()), local.sizes), Some(disk)))
    }
}

/// From here on only the owner can read the files that this process makes: they hold verifiers of passwords.
pub(super) fn copier() -> Result<Copier, Failure> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    Ok(Copier::new(Arc::new(super::disk()?), CopySizes::default()))
}

/// Prints a line in place of the progress bar.
fn notify(line: &str) {
    eprintln!("{}{line}", if balsa_terminal::output::stderr_is_terminal() { "\r\x1b[K" } else { "" });
}

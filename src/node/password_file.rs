//! Reads the password of a new cluster's first administrator.

use crate::NodeError;
use balsa_common::limits::PASSWORD_BYTES_MAX;
use std::path::Path;

/// The file's text, without a final line break.
///
/// # Errors
/// If the file cannot be read, or its text is not a valid password.
pub fn read_password(file: &Path) -> Result<String, NodeError> {
    let unusable = |why: String| NodeError::PasswordFile { file: file.to_owned(), why };
    let text = std::fs::read_to_string(file).map_err(|error| unusable(error.to_string()))?;
    let password = text.trim_end_matches(['\r', '\n']);
    match (1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        true => Ok(password.to_owned()),
        false => Err(unusable(format!("a password must be 1 to {PASSWORD_BYTES_MAX} bytes"))),
    }
}

//! Has no code, and depends on every third-party crate of the workspace. Each crate's tests depend on it.
//!
//! Cargo chooses a dependency's features by the crates that a command selects. Without this crate, `cargo test -p` would
//! therefore build most dependencies again for each crate.

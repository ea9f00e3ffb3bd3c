//! Whom a port takes: callers with TLS, without, or both.

/// The numbers stand in the catalog and on the wire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum TlsMode {
    /// Callers without TLS.
    #[default]
    Off = 0,
    /// Callers with TLS and without.
    Also = 1,
    /// Callers with TLS.
    Only = 2,
}

impl TlsMode {
    #[must_use]
    pub fn from_code(code: u32) -> Option<TlsMode> {
        [TlsMode::Off, TlsMode::Also, TlsMode::Only].into_iter().find(|mode| *mode as u32 == code)
    }
}

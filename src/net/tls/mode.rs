//! Whether a port accepts TLS connections, plaintext connections, or both.

/// Callers without TLS, `Also` those with it, or `Only` those. The numbers stand in the catalog and on the wire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, serde::Serialize)]
#[cfg_attr(feature = "server", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum TlsMode {
    #[default]
    Off = 0,
    Also = 1,
    Only = 2,
}

impl TlsMode {
    #[must_use]
    pub fn from_code(code: u32) -> Option<TlsMode> {
        [TlsMode::Off, TlsMode::Also, TlsMode::Only].into_iter().find(|mode| *mode as u32 == code)
    }
}

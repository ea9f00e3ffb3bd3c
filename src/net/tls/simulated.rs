//! The simulation has no TLS.

mod mode;

pub use mode::TlsMode;

/// Nobody connects by it.
#[derive(Clone, Debug)]
pub enum Connector {}

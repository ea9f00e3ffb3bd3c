//! Encodes and decodes records with the schemas of the registry.

mod decode;
mod encode;
pub mod registry;

pub use decode::{Decoded, Decoder};
pub use encode::{Encoder, Writer};

//! What a mirror should do, given what it has read. Nothing here prints, uses a socket or reads the clock.

pub(crate) mod acls;
pub(crate) mod copies;
pub(crate) mod lookups;
pub(crate) mod offsets;
pub(crate) mod report;

#[cfg(test)]
mod tests;

//! Generates the parts of `docs/reference/` that need a running node. `BALSA_REWRITE=1` updates the pages.

mod json;
mod metrics;

//! The page in Chromium.

mod browser;
mod heavy;
mod in_browser;

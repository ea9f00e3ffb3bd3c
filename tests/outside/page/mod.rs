//! The page in Chromium.

mod browser;
mod console;
mod heavy;
mod in_browser;

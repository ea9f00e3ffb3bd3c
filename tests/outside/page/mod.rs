//! The page in Chromium.

pub mod browser;
mod console;
mod heavy;
mod in_browser;
mod logins;
mod minority;
mod simulation;

//! The page in Chromium.

pub mod browser;
mod console;
mod forms;
mod groups;
mod heavy;
mod in_browser;
mod keys;
mod logins;
mod minority;
mod records;
mod simulation;

//! `balsa::client::views`, as release 0.4.0 has it. It is only compiled.

use balsa::batch::Record;
use balsa::client::views::*;
use balsa::client::{Client, ClientError};
use balsa::ids::{Offset, TimestampMs};
use bytes::Bytes;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::path::PathBuf;
use std::sync::Arc;

open_structs! {
    ViewOptions: Clone Debug { dir: PathBuf, anew: bool }
    Standing: Clone Debug { entries: u64, partitions: Vec<(u32, Span)> }
    Entry: Clone PartialEq Eq Debug { value: Bytes, partition: u32, offset: Offset, timestamp: TimestampMs }
    Span: Clone Copy PartialEq Eq Debug { from: Offset, next: Offset }
}
open_enums! {
    ViewError: Debug Display Error {
        InUse(PathBuf), Database(String), Client(ClientError), Stopped(Arc<ViewError>), Replaced(String),
        Trimmed { topic: String, partition: u32, next: Offset }, OtherHistory { topic: String, partition: u32 },
        MissedDeletions { topic: String, partition: u32, next: Offset },
    }
}
implement! {
    Changes: Sized;
    Newest: Clone Copy Debug Default Fold;
    View: Sized;
}

const _: Newest = Newest;
const _: fn(PathBuf, std::io::Error) -> ViewError = ViewError::Files;
const _: fn(ClientError) -> ViewError = ViewError::from;
const _: fn(Change) -> (Bytes, Option<Entry>) = |change| change;
const _: fn(&'static str) -> ViewOptions = ViewOptions::new;
const _: fn(&View) -> Standing = View::standing;
const _: fn(&View) -> Option<&str> = View::built_anew;
const _: fn(&View, &[u8]) -> Result<Option<Entry>, ViewError> = View::get;
const _: fn(&View, &[u8], fn(Bytes, Entry) -> bool) -> Result<Changes, ViewError> = View::list;
const _: fn(&Least) -> bool = Least::newest_wins;
futures! {
    View::open(&Client, &str, Least, ViewOptions) -> Result<View, ViewError>;
    View::reach_end(&View) -> Result<(), ViewError>;
    View::close(View) -> ();
    Changes::next(&mut Changes) -> Option<Vec<Change>>;
}

/// A fold with nothing but the required items.
#[allow(dead_code)] // only its type is used
struct Least;

impl Fold for Least {
    fn name(&self) -> &str {
        "least"
    }

    fn definition(&self) -> String {
        String::new()
    }

    fn key(&self, _: &Record) -> Option<Bytes> {
        None
    }

    fn value(&self, _: Option<&[u8]>, _: &Record) -> Option<Bytes> {
        None
    }
}

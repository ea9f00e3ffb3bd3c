//! The loops of `balsa view` that handle every record: building the view, listing it, and following its changes.

use crate::schema::Decoder;
use balsa_client::json_record::JsonRecord;
use balsa_client::views::{Change, Changes, Newest, View, ViewError, ViewOptions};
use balsa_client::Client;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::Running;
use futures::future::LocalBoxFuture;
use std::io;
use std::sync::Arc;

/// Listed entries that wait to be decoded. The listing blocks while there are this many.
const ENTRIES_AHEAD: usize = 64;

/// Opens the view of the latest value of each key, and starts the task that applies the topic's records to it.
pub fn open<'a>(
    client: &'a Client,
    topic: &'a str,
    options: ViewOptions,
) -> LocalBoxFuture<'a, Result<View, ViewError>> {
    Box::pin(View::open(client, topic, Newest, options))
}

/// As [`list`], for a printer that decodes.
pub fn list_decoded<'a>(
    printer: &'a mut Printer<'_>,
    view: Arc<View>,
    prefix: String,
) -> LocalBoxFuture<'a, Result<Changes, Failure>> {
    Box::pin(decode_listed(printer, view, prefix))
}

/// Prints the changes after a listing, until it fails.
pub fn follow<'a>(printer: &'a mut Printer<'_>, view: &'a View, changes: Changes) -> Running<'a> {
    Box::pin(go_on(printer, view, changes))
}

/// Prints the entries whose keys have this prefix, and returns the changes that follow.
pub fn list(printer: &mut Printer<'_>, view: &View, prefix: &str) -> Result<Changes, Failure> {
    let mut written = Ok(());
    let changes = view.list(prefix.as_bytes(), |key, entry| {
        written = printer.print_stored(&(key, Some(entry)));
        written.is_ok()
    })?;
    written?;
    Ok(changes)
}

/// Lists on another thread, because this one has to fetch schemas meanwhile.
async fn decode_listed(printer: &mut Printer<'_>, view: Arc<View>, prefix: String) -> Result<Changes, Failure> {
    let (sender, mut entries) = tokio::sync::mpsc::channel::<Change>(ENTRIES_AHEAD);
    let listing = tokio::task::spawn_blocking(move || {
        view.list(prefix.as_bytes(), |key, entry| sender.blocking_send((key, Some(entry))).is_ok())
    });
    while let Some(entry) = entries.recv().await {
        printer.print(&entry).await?;
    }
    Ok(listing.await.map_err(|error| Failure::failed(format!("cannot list the view: {error}")))??)
}

/// Prints what changes.
async fn go_on(printer: &mut Printer<'_>, view: &View, mut changes: Changes) -> Result<(), Failure> {
    loop {
        printer.out.flush()?;
        let Some(batch) = changes.next().await else {
            view.reach_end().await?; // says why it is written no more
            return Err(Failure::failed("the output fell too far behind the changes; run the command again"));
        };
        for change in &batch {
            printer.print(change).await?;
        }
    }
}

/// Prints entries and changes.
pub struct Printer<'a> {
    pub out: Out,
    pub topic: &'a str,
    /// JSON always has the keys.
    pub shows_keys: bool,
    pub decoder: Option<Decoder>,
}

impl Printer<'_> {
    pub async fn print(&mut self, change: &Change) -> Result<(), Failure> {
        let Some(decoder) = &mut self.decoder else { return Ok(self.print_stored(change)?) };
        let (key, entry) = (&*change.0, change.1.as_ref());
        let place = || format!("the value of key {}", key.escape_ascii());
        let decoded = decoder.decode(Some(key), entry.map(|entry| &*entry.value), [None, None], place).await?;
        match self.out.is_json() {
            true => self.out.json(&decoded.to_json(JsonRecord::of_entry(self.topic, key, entry)))?,
            false => self.line(decoded.key.bytes().unwrap_or_default(), decoded.value.bytes())?,
        }
        Ok(())
    }

    fn print_stored(&mut self, (key, entry): &Change) -> io::Result<()> {
        match self.out.is_json() {
            true => self.out.json(&JsonRecord::of_entry(self.topic, key, entry.as_ref())),
            false => self.line(key, entry.as_ref().map(|entry| &*entry.value)),
        }
    }

    fn line(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        match value {
            Some(value) if self.shows_keys => self.out.cells(&[key, value]),
            Some(value) => self.out.cells(&[value]),
            None => self.out.cells(&[key]),
        }
    }
}

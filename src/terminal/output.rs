//! Output formatting: JSON lines and aligned tables.

use bytesize::ByteSize;
use rustix::event::{poll, PollFd, PollFlags, Timespec};
use rustix::fs::{fstat, FileType};
use rustix::io::Errno;
use serde::Serialize;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;
use std::time::{Duration, Instant};

const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    #[default]
    Table,
    Json,
}

/// Buffered standard output. What is buffered when it is dropped is lost: call `flush`.
pub struct Out {
    writer: BufWriter<Counted>,
    format: Format,
}

/// Standard output without the standard library's buffer, so that the count is exact after a failed write too.
struct Counted {
    bytes: u64,
}

impl Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = rustix::io::write(io::stdout(), bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Out {
    pub(super) fn new(format: Format) -> Out {
        Out { writer: BufWriter::with_capacity(64 << 10, Counted { bytes: 0 }), format }
    }

    #[inline]
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints one of the two, by the format that was asked for.
    pub fn print(&mut self, json: impl Serialize, text: &str) -> io::Result<()> {
        match self.format {
            Format::Json => self.json(&json),
            Format::Table => self.line(text),
        }
    }

    /// One JSON object on a line of its own.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.writer, value)?;
        self.writer.write_all(b"\n")
    }

    pub fn line(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.writer, "{text}")
    }

    /// A line of any bytes, with tabs between its cells.
    pub fn cells(&mut self, cells: &[&[u8]]) -> io::Result<()> {
        self.bytes(&cells.join(&b'\t'))?;
        self.bytes(b"\n")
    }

    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_all(bytes)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    /// The number of bytes printed, including those in the buffer.
    #[inline]
    pub fn position(&self) -> u64 {
        self.writer.get_ref().bytes + self.writer.buffer().len() as u64
    }

    /// The position up to which the output has left the buffer, and also the pipe if it is one.
    pub fn delivered(&self) -> u64 {
        self.writer.get_ref().bytes.saturating_sub(bytes_in_pipe())
    }
}

/// What the reader of standard output has not taken yet, or never took. Zero unless it is a pipe.
fn bytes_in_pipe() -> u64 {
    let stdout = io::stdout();
    match fstat(&stdout) {
        // Linux reports it to the first call, and macOS as the size.
        Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Fifo => {
            rustix::io::ioctl_fionread(&stdout).unwrap_or(0).max(stat.st_size as u64)
        }
        _ => 0,
    }
}

/// Waits until the pipe of standard output is empty, or has lost its reader. No event reports the former.
pub async fn pipe_drained() {
    let is_closed = || {
        let stdout = io::stdout();
        poll(&mut [PollFd::new(&stdout, PollFlags::empty())], Some(&Timespec::default())).is_ok_and(|events| events > 0)
    };
    while bytes_in_pipe() > 0 && !is_closed() {
        tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
    }
}

/// Waits until nobody reads standard output any more, because the other end of its pipe or socket was closed. Without
/// this, `read --follow` would find out only with the next record, perhaps never. A file has no end to close.
///
/// A TCP connection closed by the other side looks like one that will only send no more, so there the next write finds
/// out.
pub(super) async fn reader_gone() {
    let hung_up = tokio::task::spawn_blocking(|| {
        let stdout = io::stdout();
        // No events are asked for: errors and hang-ups are always reported.
        let mut told = [PollFd::new(&stdout, PollFlags::empty())];
        loop {
            match poll(&mut told, None) {
                Err(Errno::INTR) => {}
                ended => return ended.is_ok(),
            }
        }
    });
    if !hung_up.await.unwrap_or(false) {
        std::future::pending().await
    }
}

/// Whether people watch standard output.
pub fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Whether people watch standard error, so that progress makes sense.
pub fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}

const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Tells people how far it is, now and then.
pub fn show(shown: &mut Option<Instant>, text: impl FnOnce() -> String) {
    if stderr_is_terminal() && shown.is_none_or(|at| at.elapsed() >= PROGRESS_EVERY) {
        *shown = Some(Instant::now());
        eprint!("\r\x1b[K{}", text());
        let _ = std::io::stderr().flush();
    }
}

pub fn clear(shown: &mut Option<Instant>) {
    if shown.take().is_some() {
        eprint!("\r\x1b[K");
    }
}

/// A table with aligned columns. Numbers go to the right.
///
/// A library would replace only the padding, and needs as many lines to turn off its borders and margins.
pub struct Table {
    heads: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(heads: &[&'static str]) -> Table {
        Table { heads: heads.to_vec(), rows: Vec::new() }
    }

    pub fn row(&mut self, cells: &[&dyn Display]) {
        assert_eq!(cells.len(), self.heads.len());
        self.rows.push(cells.iter().map(ToString::to_string).collect());
    }

    /// Inserts a column into the finished rows, unless none of them has a value for it.
    pub fn optional_column(&mut self, at: usize, head: &'static str, values: Vec<Option<String>>) {
        if values.iter().any(Option::is_some) {
            self.heads.insert(at, head);
            self.rows.iter_mut().zip(values).for_each(|(row, value)| row.insert(at, cell(value, "-")));
        }
    }

    /// The table as lines: its heads, then one line per row.
    pub fn lines(&self) -> Vec<String> {
        let column = |at: usize| self.rows.iter().map(move |row| row[at].as_str());
        let shapes: Vec<(usize, bool)> = (self.heads.iter().enumerate())
            .map(|(at, head)| {
                let width = column(at).map(|cell| cell.chars().count()).max().unwrap_or(0).max(head.len());
                let numeric =
                    column(at).all(|cell| cell.starts_with(|c: char| c.is_ascii_digit()) && !cell.contains(':'));
                (width, numeric && !column(at).any(|cell| cell.contains(' ')))
            })
            .collect();
        let heads = self.heads.iter().map(ToString::to_string).collect();
        std::iter::once(&heads).chain(&self.rows).map(|cells| draw(cells, &shapes)).collect()
    }

    pub fn text(&self) -> String {
        self.lines().join("\n")
    }
}

/// A value for a table, or the sign for its absence.
pub fn cell(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

fn draw(cells: &[String], shapes: &[(usize, bool)]) -> String {
    let padded = cells.iter().zip(shapes).map(|(cell, (width, right))| {
        let pad = " ".repeat(width - cell.chars().count());
        if *right {
            pad + cell
        } else {
            format!("{cell}{pad}")
        }
    });
    padded.collect::<Vec<_>>().join("  ").trim_end().to_string()
}

/// 1234567 as 1,234,567.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Bytes in a unit that fits.
pub fn bytes_text(bytes: u64) -> String {
    let decimals = if bytes < bytesize::GB { 1 } else { 2 };
    format!("{:.decimals$}", ByteSize(bytes).display().si())
}

/// "1 record", "2 records".
pub fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// A path as one word for a shell.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|it| it.is_alphanumeric() || "/._-@:".contains(it)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_numbers_go_to_the_right() {
        let mut table = Table::new(&["TOPIC", "TAIL", "NOTE"]);
        table.row(&[&"a", &5, &"x"]);
        table.row(&[&"access", &1234, &""]);
        assert_eq!(table.lines(), ["TOPIC   TAIL  NOTE", "a          5  x", "access  1234"]);
    }

    #[test]
    fn a_path_is_quoted_where_a_shell_would_change_it() {
        let quoted = ["/a-1/b_c.toml", "root@a:/etc", "/a b", "/$a", "/it's"].map(|path| quoted(Path::new(path)));
        assert_eq!(quoted, ["/a-1/b_c.toml", "root@a:/etc", "'/a b'", "'/$a'", r"'/it'\''s'"]);
    }

    #[test]
    fn numbers_are_grouped_by_thousands() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn bytes_are_shown_in_the_largest_unit_of_which_there_is_one() {
        let shown = [999, 1_000, 999_949, 1_000_000, 999_949_999, 1_000_000_000, 1_234_000_000_000].map(bytes_text);
        assert_eq!(shown, ["999 B", "1.0 kB", "999.9 kB", "1.0 MB", "999.9 MB", "1.00 GB", "1.23 TB"]);
    }

    #[test]
    fn addresses_and_words_that_begin_with_a_digit_stay_left_and_a_letter_has_one_width() {
        let mut table = Table::new(&["ADDRESS", "SIZE", "WHO", "N"]);
        table.row(&[&"1:2", &"1 kB", &"Łódź", &1]);
        table.row(&[&"10:20", &"100 kB", &"7", &10]);
        assert_eq!(
            table.lines(),
            ["ADDRESS  SIZE    WHO    N", "1:2      1 kB    Łódź   1", "10:20    100 kB  7     10"]
        );
    }
}

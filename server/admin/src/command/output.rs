//! Writes command output as text, tables or JSON lines, to standard output or to a buffer for an HTTP response.
//!
//! Everything that is written here is [escaped](waltz_core::text::escape), so commands pass names and data as they are.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufWriter, Stdout, Write};
use std::os::fd::AsFd;

use serde::Serialize;
use thiserror::Error;
use tokio::io::Interest;
use tokio::net::unix::pipe;
use unicode_width::UnicodeWidthStr;
use waltz_core::text::escape::Escaped;

use crate::json::{Object, push_json_line, push_object};

/// How much is written to standard output at once: what a pipe holds on Linux.
const PIPE_BYTES: usize = 64 << 10;

/// The destination of a command's output.
#[derive(Debug)]
pub struct Output {
    writer: Writer,
    /// The last line of JSON, whose memory the next one reuses.
    json: Vec<u8>,
}

#[derive(Debug)]
enum Writer {
    Pipe(BufWriter<Pipe>),
    Kept(Vec<u8>),
}

impl Writer {
    fn as_dyn(&mut self) -> &mut dyn Write {
        match self {
            Self::Pipe(pipe) => pipe,
            Self::Kept(text) => text,
        }
    }
}

/// What [`Output::line`] prints: any value as one line, or a [`Table`] as a line for each row.
pub trait Printable {
    /// Writes the escaped lines, each with its line feed.
    ///
    /// # Errors
    /// When they can't be written.
    fn print(&self, out: &mut dyn Write) -> io::Result<()>;
}

impl<T: Display> Printable for T {
    fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", Escaped(self))
    }
}

/// Standard output was closed, as in `waltz feed | head`. A command that only prints then exits successfully.
#[derive(Debug, Error)]
#[error("standard output is closed")]
pub struct ReaderGone;

impl Output {
    /// For commands that only print: they end with [`ReaderGone`] when nobody reads that.
    pub fn new() -> Self {
        Self::to(Pipe { stdout: io::stdout(), is_needed: true })
    }

    /// For commands that do something, or find something out, and print beside that: they go on when
    /// nobody reads it, and tell by their exit status.
    pub fn aside() -> Self {
        Self::to(Pipe { stdout: io::stdout(), is_needed: false })
    }

    /// For commands that are run on behalf of somebody else, who is given the text.
    pub fn kept() -> Self {
        Self { writer: Writer::Kept(Vec::new()), json: Vec::new() }
    }

    fn to(pipe: Pipe) -> Self {
        Self { writer: Writer::Pipe(BufWriter::with_capacity(PIPE_BYTES, pipe)), json: Vec::new() }
    }

    /// What was written, if it was kept.
    pub fn text(&self) -> Option<Cow<'_, str>> {
        match &self.writer {
            Writer::Pipe(_) => None,
            Writer::Kept(text) => Some(String::from_utf8_lossy(text)),
        }
    }

    /// Writes a line of text, or a table. A line feed in the text is escaped like any other control character.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn line(&mut self, text: impl Printable) -> io::Result<()> {
        text.print(self.writer.as_dyn())
    }

    /// Writes an empty line, and then a line of text or a table.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn paragraph(&mut self, text: impl Printable) -> io::Result<()> {
        self.line("")?;
        self.line(text)
    }

    /// Writes a document that is built into the program, such as the manual page, without escaping it.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn document(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.writer.as_dyn(), "{}", text.trim_end())
    }

    /// Writes a value as one line of JSON.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.json.clear();
        push_json_line(&mut self.json, value)?;
        self.writer.as_dyn().write_all(&self.json)
    }

    /// Writes an object with these fields as one line of JSON.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn object(&mut self, fields: impl FnOnce(&mut Object<'_>)) -> io::Result<()> {
        self.json.clear();
        push_object(&mut self.json, fields);
        self.json.push(b'\n');
        self.writer.as_dyn().write_all(&self.json)
    }

    /// Hands everything to the reader.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn flush(&mut self) -> io::Result<()> {
        self.writer.as_dyn().flush()
    }
}

impl Default for Output {
    fn default() -> Self {
        Self::new()
    }
}

/// Standard output, which tells a reader that has gone from all other failures.
#[derive(Debug)]
struct Pipe {
    stdout: Stdout,
    is_needed: bool,
}

impl Pipe {
    fn heed<T>(&self, result: io::Result<T>, done: T) -> io::Result<T> {
        match result {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            Err(_) if self.is_needed => Err(io::Error::new(io::ErrorKind::BrokenPipe, ReaderGone)),
            Err(_) => Ok(done),
            written => written,
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.stdout.write(bytes);
        self.heed(written, bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.stdout.flush();
        self.heed(flushed, ())
    }
}

/// Waits until nobody reads standard output any more, for commands that may print nothing for long.
/// That of a file is never over.
pub async fn reader_gone() {
    let output = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(watched) = output.and_then(pipe::Sender::from_owned_fd_unchecked)
        && watched.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Says on standard error what went wrong, in one line.
pub fn complain(text: impl Display) {
    complain_in_lines(&Escaped(text).to_string());
}

/// Says on standard error what went wrong, and keeps the line feeds of the text. The caller has to escape the
/// untrusted parts, so that they add no lines.
pub fn complain_in_lines(text: &str) {
    let lines: Vec<_> = text.lines().map(|line| Escaped(line).to_string()).collect();
    // Nothing is left to be done when standard error is gone, too.
    let _ = writeln!(io::stderr(), "waltz: {}", lines.join("\n"));
}

/// An invariant and its violations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What must hold.
    pub name: &'static str,
    /// Empty if the invariant holds.
    pub violations: Vec<String>,
}

impl Check {
    /// Prints whether the invariant holds, and its first violations.
    ///
    /// # Errors
    /// When it can't be printed.
    pub fn print(&self, output: &mut Output) -> io::Result<()> {
        const SHOWN: usize = 5;
        let Self { name, violations } = self;
        let verdict = if violations.is_empty() { "ok  " } else { "FAIL" };
        output.line(format_args!("{verdict}  {name}"))?;
        for violation in violations.iter().take(SHOWN) {
            output.line(format_args!("      {violation}"))?;
        }
        match violations.len().checked_sub(SHOWN) {
            Some(more @ 1..) => output.line(format_args!("      and {more} more")),
            _ => Ok(()),
        }
    }
}

/// Rows under a header, in aligned columns. Columns of numbers are aligned to the right.
///
/// Text is measured as a terminal shows it: a Chinese character is two cells wide, and a combining accent takes none.
#[derive(Debug, Clone, Default)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with columns of these names, such as `partition, owner`.
    pub fn new(header: &str) -> Self {
        Self { rows: vec![header.split(", ").map(str::to_owned).collect()] }
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.iter().map(|cell| Escaped(cell).to_string()).collect());
    }

    /// Whether there is no row under the header.
    pub fn is_empty(&self) -> bool {
        self.rows.len() <= 1
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.width()).max().unwrap_or(0)
    }

    fn is_number(&self, column: usize) -> bool {
        let mut cells = self.rows.iter().skip(1).filter_map(|row| row.get(column)).peekable();
        cells.peek().is_some()
            && cells.all(|cell| cell == "none" || cell.bytes().all(|byte| byte.is_ascii_digit()))
    }
}

impl Printable for Table {
    fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let columns = 0..self.rows[0].len();
        let shapes: Vec<_> =
            columns.map(|column| (self.width(column), self.is_number(column))).collect();
        for row in &self.rows {
            let mut line = String::new();
            for (column, (cell, &(width, is_number))) in row.iter().zip(&shapes).enumerate() {
                let gap = if column == 0 { "" } else { "  " };
                // The padding of `format!` counts characters, and not their width.
                let padding = " ".repeat(width - cell.width());
                if is_number {
                    line += &format!("{gap}{padding}{cell}");
                } else {
                    line += &format!("{gap}{cell}{padding}");
                }
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_numbers_stand_right() {
        let mut table = Table::new("partition, hwm, state");
        table.row(["p0".into(), "9".into(), "open".into()]);
        table.row(["p10".into(), "120".into(), "opening".into()]);
        table.row(["p\r\n\x1b".into(), "1".into(), "open".into()]);
        let mut output = Output::kept();
        output.line(table).unwrap();
        assert_eq!(
            output.text().unwrap(),
            "partition    hwm  state\n\
             p0             9  open\n\
             p10          120  opening\n\
             p\\r\\n\\u{1b}    1  open\n"
        );
    }

    #[test]
    fn columns_line_up_after_wide_characters_and_combining_accents() {
        let mut table = Table::new("name, jobs");
        table.row(["订单处理".into(), "7".into()]);
        table.row(["cafe\u{301}".into(), "12".into()]);
        table.row(["mail".into(), "3".into()]);
        let mut output = Output::kept();
        output.line(table).unwrap();
        assert_eq!(
            output.text().unwrap(),
            "name      jobs\n\
             订单处理     7\n\
             cafe\u{301}        12\n\
             mail         3\n"
        );
    }
}

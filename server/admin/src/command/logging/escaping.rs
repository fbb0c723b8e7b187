//! Keeps each event on one line of the log, and control characters out of it, whatever its fields contain.

use std::fmt;
use std::io::{self, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use waltz_client::standard_error;
use waltz_core::text::escape::{Escaped, escape_json};

/// Formats the message and the fields of events and spans for the text format.
#[derive(Debug)]
pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(out, "{}", Escaped(text))
    }
}

/// Standard error, without blocking. The formatter passes each event in a single write.
#[derive(Debug)]
pub(super) struct EventWriter {
    pub(super) is_json: bool,
}

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut line = event.to_vec();
        if self.is_json {
            escape_json(&mut line, 0);
        }
        standard_error::write_line(line);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

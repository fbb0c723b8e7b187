//! Splits standard input into lines, each of which becomes the data of one record.
//!
//! Lines end with LF or CRLF, which is optional on the last line. Bytes are passed on unchanged, unless the input
//! starts with a byte order mark: a UTF-8 mark is dropped, and a UTF-16 mark converts all lines to UTF-8.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncBufReadExt};
use waltz_core::text::Utf16;

/// Reads lines. Of those that are longer than a limit, only the length is kept.
#[derive(Debug)]
pub(super) struct Lines<R> {
    input: R,
    line: Partial,
}

/// What one line is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Line {
    Data(Bytes),
    /// Too much of it: so many bytes, which were passed over.
    TooLong(u64),
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    /// Lines of up to `limit` bytes.
    pub(super) fn new(input: R, limit: usize) -> Self {
        let line = Partial { limit, form: Form::Unknown, kept: Vec::new(), length: 0, last: 0 };
        Self { input, line }
    }

    /// The next line; none at the end. Loses nothing when dropped.
    ///
    /// # Errors
    /// When the input can't be read, or is damaged UTF-16.
    pub(super) async fn next(&mut self) -> io::Result<Option<Line>> {
        loop {
            let bytes = self.input.fill_buf().await?;
            if bytes.is_empty() {
                return if self.line.length == 0 {
                    Ok(None)
                } else {
                    self.line.end(false).map(Some)
                };
            }
            let (taken, has_ended) = self.line.take(bytes);
            self.input.consume(taken);
            if has_ended {
                return self.line.end(true).map(Some);
            }
        }
    }
}

/// A line that is being read.
#[derive(Debug)]
struct Partial {
    limit: usize,
    form: Form,
    /// Its beginning, and all of it within the limit.
    kept: Vec<u8>,
    length: u64,
    /// Its last byte.
    last: u8,
}

/// What the input is taken for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// It has hardly begun.
    Unknown,
    Bytes,
    Utf16(Utf16),
}

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

impl Partial {
    /// Adds bytes up to the line's end; says how many, and whether it ended.
    fn take(&mut self, bytes: &[u8]) -> (usize, bool) {
        match self.form {
            Form::Unknown => (self.begin(bytes[0]), false),
            Form::Bytes => {
                let end = bytes.iter().position(|byte| *byte == b'\n');
                self.add(&bytes[..end.unwrap_or(bytes.len())], self.limit + 1);
                (end.map_or(bytes.len(), |end| end + 1), end.is_some())
            }
            Form::Utf16(order) => {
                for (index, byte) in bytes.iter().enumerate() {
                    let pair = [self.last, *byte];
                    // ASCII takes two bytes a letter here, and one in UTF-8.
                    self.add(&[*byte], 2 * self.limit + 4);
                    if self.length.is_multiple_of(2) && order.unit(pair) == u16::from(b'\n') {
                        return (index + 1, true);
                    }
                }
                (bytes.len(), false)
            }
        }
    }

    fn add(&mut self, bytes: &[u8], room: usize) {
        let kept = bytes.len().min(room.saturating_sub(self.kept.len()));
        self.kept.extend_from_slice(&bytes[..kept]);
        self.length += bytes.len() as u64;
        self.last = bytes.last().copied().unwrap_or(self.last);
    }

    /// Looks for a byte order mark; says whether the byte is a part of one, or may be.
    fn begin(&mut self, byte: u8) -> usize {
        self.kept.push(byte);
        let is_marked = self.kept == UTF8_MARK;
        let utf16 = Utf16::marked(&self.kept);
        if is_marked || utf16.is_some() {
            self.form = utf16.map_or(Form::Bytes, Form::Utf16);
            self.length = 0;
            self.last = 0;
            self.kept.clear();
            return 1;
        }
        if UTF16_MARKS.iter().chain([&UTF8_MARK]).any(|mark| mark.starts_with(&self.kept)) {
            self.length += 1;
            self.last = byte;
            return 1;
        }
        self.kept.pop();
        self.form = Form::Bytes;
        0
    }

    /// The line, which a line feed ended or the input's end; the next one begins.
    fn end(&mut self, by_line_feed: bool) -> io::Result<Line> {
        let mut kept = std::mem::take(&mut self.kept);
        let length = std::mem::take(&mut self.length);
        if kept.len() as u64 != length {
            let is_wide = matches!(self.form, Form::Utf16(_));
            return Ok(Line::TooLong(if is_wide { length / 2 } else { length }));
        }
        if let Form::Utf16(order) = self.form {
            kept = utf8(order, &kept)?;
            if by_line_feed {
                kept.pop();
            }
        }
        if by_line_feed && kept.last() == Some(&b'\r') {
            kept.pop();
        }
        match kept.len() > self.limit {
            true => Ok(Line::TooLong(kept.len() as u64)),
            false => Ok(Line::Data(kept.into())),
        }
    }
}

fn utf8(order: Utf16, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "invalid UTF-16");
    let (pairs, rest) = bytes.as_chunks::<2>();
    let letters = char::decode_utf16(pairs.iter().map(|pair| order.unit(*pair)));
    let text = letters.collect::<Result<String, _>>().map_err(|_| damaged())?;
    if rest.is_empty() { Ok(text.into_bytes()) } else { Err(damaged()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines of an input that comes in pieces of this size.
    async fn read(input: &[u8], chunk_bytes: usize) -> io::Result<Vec<Line>> {
        let mut lines = Lines::new(tokio::io::BufReader::with_capacity(chunk_bytes, input), 9);
        let mut read = Vec::new();
        while let Some(line) = lines.next().await? {
            read.push(line);
        }
        Ok(read)
    }

    fn data(lines: &[&[u8]]) -> Vec<Line> {
        lines.iter().map(|line| Line::Data(Bytes::copy_from_slice(line))).collect()
    }

    #[tokio::test]
    async fn bytes_between_line_feeds_are_data() {
        let cases: [(&[u8], &[&[u8]]); 8] = [
            (b"", &[]),
            (b"a\nb\n", &[b"a", b"b"]),
            (b"a\r\n\r\nb", &[b"a", b"", b"b"]),
            (b"\n\xff\0 \r\r\n\xef\xbb\xbf\n\r", &[b"", b"\xff\0 \r", b"\xef\xbb\xbf", b"\r"]),
            (b"\xef\xbb\xbfa\n", &[b"a"]),
            (b"\xef\xbb\xbf", &[]),
            (b"\xef\xbb\nb", &[b"\xef\xbb", b"b"]),
            (b"\xef", &[b"\xef"]),
        ];
        for (input, expected) in cases {
            for chunk_bytes in 1..9 {
                assert_eq!(
                    read(input, chunk_bytes).await.unwrap(),
                    data(expected),
                    "{input:?} {chunk_bytes}"
                );
            }
        }
    }

    #[tokio::test]
    async fn utf16_with_its_mark_becomes_utf8() {
        let text = "\u{feff}Köln\r\n\u{a0a}\u{10a}\n🏦";
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let input: Vec<u8> = text.encode_utf16().flat_map(order).collect();
            let expected = ["Köln", "\u{a0a}\u{10a}", "🏦"].map(str::as_bytes);
            for chunk_bytes in 1..9 {
                assert_eq!(read(&input, chunk_bytes).await.unwrap(), data(&expected));
            }
            let cut = read(&input[..input.len() - 1], 4).await.unwrap_err();
            assert_eq!(cut.to_string(), "invalid UTF-16");
        }
    }

    #[tokio::test]
    async fn of_long_lines_only_the_length_is_kept() {
        let input = [&b"123456789\r\n1234567890\n"[..], &[b'x'; 999], b"\nend"].concat();
        let [nine, end] = data(&[b"123456789", b"end"]).try_into().unwrap();
        let expected = [nine, Line::TooLong(10), Line::TooLong(999), end];
        assert_eq!(read(&input, 4).await.unwrap(), expected);
        let wide: Vec<u8> =
            "\u{feff}1234567890\n12345\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = [Line::TooLong(10), data(&[b"12345"]).remove(0)];
        assert_eq!(read(&wide, 3).await.unwrap(), expected);
    }
}

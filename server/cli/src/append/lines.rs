//! Splits standard input into lines, each of which becomes the data of one record.
//!
//! Lines end with LF or CRLF, which is optional on the last line. Bytes are passed on unchanged, unless the input
//! starts with a byte order mark: a UTF-8 mark is dropped, and a UTF-16 mark converts all lines to UTF-8.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// The length of the longest byte order mark.
const MAX_MARK_BYTES: usize = 3;

/// Reads lines. Of a line that is longer than a limit, only the length is kept.
pub(super) struct Lines<R> {
    input: R,
    state: State,
    /// Decoded bytes that are not yet part of a line.
    decoded: BytesMut,
    line: Partial,
}

/// One line of the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Line {
    Data(Bytes),
    /// A line of this many bytes, which were skipped.
    TooLong(u64),
}

/// How the next bytes of the input are decoded.
enum State {
    /// The input's first bytes, while they are too few to hold a byte order mark.
    Start(Vec<u8>),
    Unchanged,
    Utf16(Decoder),
    Damaged,
    Ended,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    /// Reads lines of up to `limit` bytes.
    pub(super) fn new(input: R, limit: usize) -> Self {
        let line = Partial { limit, kept: Vec::new(), length: 0 };
        Self { input, state: State::Start(Vec::new()), decoded: BytesMut::new(), line }
    }

    /// Returns the next line, or `None` at the end. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// When the input can't be read, or is damaged UTF-16.
    pub(super) async fn next(&mut self) -> io::Result<Option<Line>> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.decoded) {
                self.line.add(&self.decoded[..end]);
                self.decoded.advance(end + 1);
                return Ok(Some(self.line.end(true)));
            }
            self.line.add(&self.decoded);
            self.decoded.clear();
            match self.state {
                State::Damaged => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid UTF-16"));
                }
                State::Ended => return Ok((self.line.length > 0).then(|| self.line.end(false))),
                State::Start(_) | State::Unchanged | State::Utf16(_) => {}
            }
            let chunk = self.input.fill_buf().await?;
            let length = chunk.len();
            self.state.decode(chunk, length == 0, &mut self.decoded);
            self.input.consume(length);
        }
    }
}

impl State {
    /// Appends the decoded form of `chunk` to `output`, up to any damage in it.
    fn decode(&mut self, chunk: &[u8], is_last: bool, output: &mut BytesMut) {
        match self {
            Self::Start(start) => {
                start.extend_from_slice(chunk);
                // A short first line must not wait for more input.
                if start.len() >= MAX_MARK_BYTES || start.contains(&b'\n') || is_last {
                    let start = std::mem::take(start);
                    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
                    *self = match encoding == UTF_8 {
                        true => Self::Unchanged,
                        false => Self::Utf16(encoding.new_decoder_without_bom_handling()),
                    };
                    self.decode(&start[mark_bytes..], is_last, output);
                }
                return;
            }
            Self::Unchanged => output.extend_from_slice(chunk),
            Self::Utf16(decoder) => {
                let most = decoder.max_utf8_buffer_length_without_replacement(chunk.len());
                let mut text = String::with_capacity(most.expect("a chunk is small"));
                let (result, _) =
                    decoder.decode_to_string_without_replacement(chunk, &mut text, is_last);
                output.extend_from_slice(text.as_bytes());
                if result != DecoderResult::InputEmpty {
                    *self = Self::Damaged;
                    return;
                }
            }
            Self::Damaged | Self::Ended => return,
        }
        if is_last {
            *self = Self::Ended;
        }
    }
}

/// A line that is being read.
struct Partial {
    limit: usize,
    /// The line's bytes, up to the limit and a carriage return.
    kept: Vec<u8>,
    length: u64,
}

impl Partial {
    fn add(&mut self, bytes: &[u8]) {
        let kept = bytes.len().min(self.limit + 1 - self.kept.len());
        self.kept.extend_from_slice(&bytes[..kept]);
        self.length += bytes.len() as u64;
    }

    /// Returns the line, which a line feed or the input's end has ended, and begins the next line.
    fn end(&mut self, by_line_feed: bool) -> Line {
        let mut kept = std::mem::take(&mut self.kept);
        let length = std::mem::take(&mut self.length);
        if kept.len() as u64 != length {
            return Line::TooLong(length);
        }
        if by_line_feed && kept.last() == Some(&b'\r') {
            kept.pop();
        }
        match kept.len() > self.limit {
            true => Line::TooLong(kept.len() as u64),
            false => Line::Data(kept.into()),
        }
    }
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
    async fn the_lines_before_damaged_utf16_are_read() {
        let mut lines = Lines::new(&b"\xff\xfea\0\n\0b\0\0\xdc\n\0"[..], 9);
        assert_eq!(lines.next().await.unwrap(), data(&[b"a"]).pop());
        assert!(lines.next().await.is_err());
    }

    #[tokio::test]
    async fn a_short_first_line_does_not_wait_for_more_input() {
        use tokio::io::AsyncWriteExt;
        let (mut writer, reader) = tokio::io::duplex(8);
        writer.write_all(b"a\n").await.unwrap();
        let mut lines = Lines::new(tokio::io::BufReader::new(reader), 9);
        let line = tokio::time::timeout(std::time::Duration::ZERO, lines.next()).await;
        assert_eq!(line.unwrap().unwrap(), data(&[b"a"]).pop());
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

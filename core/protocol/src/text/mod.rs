//! Text utilities. This file decodes text files as editors, shells and spreadsheets save them.
//!
//! It accepts UTF-8 and UTF-16, with or without a byte order mark, and normalizes line endings to `\n`. A legacy code
//! page can't be detected from the bytes, so its non-ASCII characters are never guessed. [`decode`] refuses them and
//! reports the line. [`decode_around`] is for formats in which they can only occur where they are ignored, as in
//! comments.
//!
//! Submodules: [`duration`] parses durations, [`escape`] escapes untrusted text, [`lists`] formats lists and partition
//! names, [`repeats`] suppresses repeated log lines, and [`secret`] redacts credentials.

pub mod duration;
pub mod escape;
pub mod lists;
pub mod repeats;
pub mod secret;

use thiserror::Error;

/// Stands for what [`decode_around`] could not read.
pub const UNREAD: char = char::REPLACEMENT_CHARACTER;

/// Why bytes can't be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TextError {
    /// Neither UTF-8 nor UTF-16.
    #[error("line {line} has a letter that is not in UTF-8; save the file as UTF-8")]
    Encoding {
        /// The line, from 1.
        line: usize,
    },
    /// Marked as UTF-16, and cut or damaged.
    #[error("line {line} is damaged UTF-16; save the file as UTF-8")]
    Damaged {
        /// The line, from 1.
        line: usize,
    },
    /// It has bytes that no text has.
    #[error("it is not a text file: line {line} has a NUL byte")]
    Binary {
        /// The line, from 1.
        line: usize,
    },
}

/// Reads a text in which every letter counts.
///
/// ```
/// use waltz_protocol::text::{TextError, decode};
///
/// assert_eq!(decode(b"\xef\xbb\xbfa\r\nb").as_deref(), Ok("a\nb"));
/// assert_eq!(decode(b"a\nK\xf6ln"), Err(TextError::Encoding { line: 2 }));
/// ```
///
/// # Errors
/// When it is none, or in an encoding that can't be told.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = match Utf16::of(bytes) {
        Some(utf16) => utf16.decode(bytes)?,
        None => match std::str::from_utf8(without_mark(bytes)) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let before = &without_mark(bytes)[..error.valid_up_to()];
                return Err(TextError::Encoding { line: line_after(before) });
            }
        },
    };
    finish(text)
}

/// Reads a text in which only ASCII counts; letters of an unknown encoding become [`UNREAD`].
///
/// ```
/// use waltz_protocol::text::decode_around;
///
/// assert_eq!(decode_around(b"id = 1 # K\xf6ln").as_deref(), Ok("id = 1 # K\u{fffd}ln"));
/// ```
///
/// # Errors
/// When it is none.
pub fn decode_around(bytes: &[u8]) -> Result<String, TextError> {
    finish(match Utf16::of(bytes) {
        Some(utf16) => utf16.decode(bytes)?,
        None => String::from_utf8_lossy(without_mark(bytes)).into_owned(),
    })
}

/// UTF-8's byte order mark, which says nothing about bytes.
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes)
}

/// The line that the next letter is on.
fn line_after(before: &[u8]) -> usize {
    let ends = before.iter().enumerate().filter(|(at, byte)| match byte {
        b'\n' => true,
        b'\r' => before.get(at + 1) != Some(&b'\n'),
        _ => false,
    });
    1 + ends.count()
}

fn finish(text: String) -> Result<String, TextError> {
    if let Some((before, _)) = text.split_once('\0') {
        return Err(TextError::Binary { line: line_after(before.as_bytes()) });
    }
    match text.contains('\r') {
        true => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        false => Ok(text),
    }
}

/// The byte order of UTF-16 text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Utf16 {
    /// The low byte first, as Windows writes it.
    LittleEndian,
    /// The high byte first.
    BigEndian,
}

impl Utf16 {
    /// What a byte order mark at the start says.
    pub fn marked(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0xff, 0xfe, ..] => Some(Self::LittleEndian),
            [0xfe, 0xff, ..] => Some(Self::BigEndian),
            _ => None,
        }
    }

    /// The number that two bytes stand for.
    pub fn unit(self, bytes: [u8; 2]) -> u16 {
        match self {
            Self::LittleEndian => u16::from_le_bytes(bytes),
            Self::BigEndian => u16::from_be_bytes(bytes),
        }
    }

    /// By the mark, or by a first letter that is ASCII: no other text has a NUL there.
    fn of(bytes: &[u8]) -> Option<Self> {
        Self::marked(bytes).or(match bytes {
            [1..=0x7f, 0, ..] => Some(Self::LittleEndian),
            [0, 1..=0x7f, ..] => Some(Self::BigEndian),
            _ => None,
        })
    }

    fn decode(self, bytes: &[u8]) -> Result<String, TextError> {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let mut units = pairs.iter().map(|pair| self.unit(*pair)).peekable();
        units.next_if_eq(&0xfeff);
        let mut text = String::with_capacity(pairs.len());
        for letter in char::decode_utf16(units) {
            let damaged = |_| TextError::Damaged { line: line_after(text.as_bytes()) };
            let letter = letter.map_err(damaged)?;
            text.push(letter);
        }
        match rest {
            [] => Ok(text),
            _ => Err(TextError::Damaged { line: line_after(text.as_bytes()) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(order: fn(u16) -> [u8; 2], text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "name = \"Köln 🏦\"\nid = 1\n";
        let windows = text.replace('\n', "\r\n");
        for bytes in [
            text.as_bytes().to_vec(),
            windows.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{windows}").into_bytes(),
            utf16(u16::to_le_bytes, &format!("\u{feff}{windows}")),
            utf16(u16::to_be_bytes, &format!("\u{feff}{text}")),
            utf16(u16::to_le_bytes, text),
            utf16(u16::to_be_bytes, text),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            assert_eq!(decode_around(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(empty).as_deref(), Ok(""), "{empty:?}");
        }
    }

    #[test]
    fn what_can_not_be_read_is_named_by_its_line() {
        let mut cut = utf16(u16::to_le_bytes, "\u{feff}a\r\nb");
        cut.pop();
        let half = [utf16(u16::to_le_bytes, "\u{feff}a\n"), vec![0x00, 0xd8]].concat();
        for (bytes, error) in [
            (&b"a\r\nb\rK\xf6ln\n"[..], TextError::Encoding { line: 3 }),
            (b"a\n\0", TextError::Binary { line: 2 }),
            (b"\xff\xfe\0\0a\0\0\0", TextError::Binary { line: 1 }),
            (&cut, TextError::Damaged { line: 2 }),
            (&half, TextError::Damaged { line: 2 }),
        ] {
            assert_eq!(decode(bytes), Err(error), "{bytes:?}");
        }
        assert_eq!(decode_around(b"K\xf6ln").as_deref(), Ok("K\u{fffd}ln"));
    }
}

//! Text utilities. This file decodes text files as editors, shells and spreadsheets save them.
//!
//! A file is in UTF-8, unless a byte order mark says that it is in UTF-16. Line endings are normalized to `\n`. No other
//! encoding is guessed: [`decode`] refuses what is not valid UTF-8, and reports the line. [`decode_around`] is for
//! formats in which such bytes can only occur where they are ignored, as in comments.
//!
//! Submodules: [`duration`] parses durations, [`escape`] escapes untrusted text, [`lists`] formats lists and partition
//! names, [`repeats`] suppresses repeated log lines, and [`secret`] redacts credentials.

pub mod duration;
pub mod escape;
pub mod lists;
pub mod repeats;
pub mod secret;

use encoding_rs::UTF_8;
use thiserror::Error;

/// Stands for what [`decode_around`] could not read.
pub const UNREAD: char = char::REPLACEMENT_CHARACTER;

/// Why bytes can't be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TextError {
    /// The text has no byte order mark of UTF-16, and is not valid UTF-8.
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
    /// The bytes contain a NUL, as binary files and UTF-16 without a byte order mark do.
    #[error(
        "it is not a text file, or it is UTF-16 without a byte order mark: line {line} has a NUL byte; \
         save the file as UTF-8"
    )]
    Binary {
        /// The line, from 1.
        line: usize,
    },
}

/// Decodes a text file in which every character matters.
///
/// ```
/// use waltz_protocol::text::{TextError, decode};
///
/// assert_eq!(decode(b"\xef\xbb\xbfa\r\nb").as_deref(), Ok("a\nb"));
/// assert_eq!(decode(b"a\nK\xf6ln"), Err(TextError::Encoding { line: 2 }));
/// ```
///
/// # Errors
/// When the bytes are not valid in their encoding, or contain a NUL.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    match decode_lossy(bytes)? {
        (text, false) => Ok(text),
        (text, true) => Err(TextError::Encoding { line: first_line_with(&text, UNREAD) }),
    }
}

/// Decodes a text file in which only ASCII matters. Bytes that are not valid UTF-8 become [`UNREAD`].
///
/// ```
/// use waltz_protocol::text::decode_around;
///
/// assert_eq!(decode_around(b"id = 1 # K\xf6ln").as_deref(), Ok("id = 1 # K\u{fffd}ln"));
/// ```
///
/// # Errors
/// When the bytes are damaged UTF-16, or contain a NUL.
pub fn decode_around(bytes: &[u8]) -> Result<String, TextError> {
    decode_lossy(bytes).map(|(text, _)| text)
}

/// Returns the text, and whether invalid UTF-8 in it was replaced by [`UNREAD`].
fn decode_lossy(bytes: &[u8]) -> Result<(String, bool), TextError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if text.contains('\0') {
        return Err(TextError::Binary { line: first_line_with(&text, '\0') });
    }
    if has_errors && encoding != UTF_8 {
        return Err(TextError::Damaged { line: first_line_with(&text, UNREAD) });
    }
    Ok((text, has_errors))
}

/// Returns the number of the first line that contains `character`, from 1.
fn first_line_with(text: &str, character: char) -> usize {
    1 + text.lines().take_while(|line| !line.contains(character)).count()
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
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            assert_eq!(decode_around(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(empty).as_deref(), Ok(""), "{empty:?}");
        }
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_refused() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for text in ["id = 1", "Köln\n", "\u{6771}\u{4eac}\n"] {
                let bytes = utf16(order, text);
                for result in [decode(&bytes), decode_around(&bytes)] {
                    let error = result.expect_err(text).to_string();
                    assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
                }
            }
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

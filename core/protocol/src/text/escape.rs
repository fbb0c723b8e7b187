//! Escapes untrusted text for logs, terminals and JSON.
//!
//! [`is_control`] says which characters never reach an output as they are. [`Escaped`] is for a whole line,
//! [`Quoted`] for a name within a line, and [`escape_json`] for JSON.

use std::fmt::{self, Display, Write};

/// Whether a character can end a line, command a terminal or reorder the text around it: the C0 and C1 controls,
/// DEL, the line and paragraph separators, and Unicode's bidirectional controls.
///
/// The console has the same list in `dom.js`.
pub fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// How many bytes are tested together.
const BLOCK: usize = 64;

/// Finds the [control characters](is_control) of a text, with their offsets.
fn controls(text: &str) -> impl Iterator<Item = (usize, char)> {
    let blocks = text.as_bytes().chunks(BLOCK).enumerate();
    blocks
        .flat_map(|(index, block)| candidates(block).map(move |at| index * BLOCK + at))
        .filter_map(|at| Some((at, text[at..].chars().next()?)))
        .filter(|(_, character)| is_control(*character))
}

/// The offsets in a block at which a control character may begin.
fn candidates(block: &[u8]) -> impl Iterator<Item = usize> + use<> {
    let mut bits = 0_u64;
    // Without early exits, the compiler tests a whole block with a few vector instructions.
    if block.iter().fold(false, |any, byte| any | may_begin_control(*byte)) {
        let mut flags = [0; BLOCK];
        flags
            .iter_mut()
            .zip(block)
            .for_each(|(flag, byte)| *flag = may_begin_control(*byte).into());
        for eight in flags.as_chunks().0.iter().rev() {
            // The multiplication gathers the lowest bit of each byte in the highest byte.
            bits = bits << 8 | u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        }
    }
    std::iter::from_fn(move || {
        let lowest = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        lowest
    })
}

/// Whether the UTF-8 of some control character begins with this byte.
fn may_begin_control(byte: u8) -> bool {
    (byte < b' ') | (byte == 0x7f) | (byte == 0xc2) | (byte == 0xd8) | (byte == 0xe2)
}

/// Displays a value on one line, with each [control character](is_control) written as in a Rust string.
///
/// Backslashes stay as they are, so escaping a text twice does not change it further.
///
/// ```
/// use waltz_protocol::text::escape::Escaped;
///
/// assert_eq!(Escaped("café\n\x1b[2J").to_string(), r"café\n\u{1b}[2J");
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(EscapingWriter(f), "{}", self.0)
    }
}

struct EscapingWriter<W>(W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, control) in controls(text) {
            self.0.write_str(&text[written..at])?;
            match control {
                // This is by far the most frequent one, and formatting it would write each character by itself.
                '\n' => self.0.write_str(r"\n")?,
                _ => write!(self.0, "{}", control.escape_default())?,
            }
            written = at + control.len_utf8();
        }
        self.0.write_str(&text[written..])
    }
}

/// Displays a name so that it cannot pass for the words around it. A single word stays as it is. Any other name
/// is put in double quotes and [escaped](Escaped), with a backslash before each quote and backslash.
///
/// ```
/// use waltz_protocol::text::escape::Quoted;
///
/// assert_eq!(Quoted("orders.eu-1").to_string(), "orders.eu-1");
/// assert_eq!(Quoted("orders: deleted\n").to_string(), r#""orders: deleted\n""#);
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Quoted<'a>(pub &'a str);

impl Quoted<'_> {
    fn is_word(self) -> bool {
        // Unicode counts these fillers as letters, but they look like spaces.
        const BLANK_LETTERS: [char; 4] = ['\u{115f}', '\u{1160}', '\u{3164}', '\u{ffa0}'];
        let is_part_of_word = |character: char| {
            (character.is_alphanumeric() && !BLANK_LETTERS.contains(&character))
                || "._-+*/:@".contains(character)
        };
        !self.0.is_empty() && !self.0.ends_with(':') && self.0.chars().all(is_part_of_word)
    }
}

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_word() {
            true => f.write_str(self.0),
            false => write!(f, "\"{}\"", Escaped(self.0.replace('\\', r"\\").replace('"', "\\\""))),
        }
    }
}

/// Rewrites the JSON in `json[start..]` so that it has no [control character](is_control) in a string. The
/// values do not change.
///
/// JSON encoders escape only the C0 controls. The others can occur only within strings, where `\uXXXX` means the same.
pub fn escape_json(json: &mut Vec<u8>, start: usize) {
    const DEL: u8 = 0x7f;
    let may_need_it = |byte: u8| (byte >= DEL) & may_begin_control(byte);
    if !json[start..].iter().fold(false, |any, byte| any | may_need_it(*byte)) {
        return;
    }
    for chunk in json.split_off(start).utf8_chunks() {
        let text = chunk.valid();
        let mut written = 0;
        for (at, control) in controls(text).filter(|(_, control)| *control >= char::from(DEL)) {
            json.extend_from_slice(&text.as_bytes()[written..at]);
            json.extend_from_slice(format!("\\u{:04x}", u32::from(control)).as_bytes());
            written = at + control.len_utf8();
        }
        json.extend_from_slice(&text.as_bytes()[written..]);
        json.extend_from_slice(chunk.invalid());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDINARY: &str = "Zoë e\u{301} 注文 हिन्दी שלום 👩\u{200d}🔧";

    #[test]
    fn control_characters_are_escaped_once_and_other_text_stays() {
        let escaped = Escaped("\0\t\r\n\x1b\x7f\u{85}\u{9b}\u{2028}\u{2029}\u{202e}\u{2066}");
        let expected = r"\u{0}\t\r\n\u{1b}\u{7f}\u{85}\u{9b}\u{2028}\u{2029}\u{202e}\u{2066}";
        assert_eq!(escaped.to_string(), expected);
        assert_eq!(Escaped(escaped).to_string(), expected);
        assert_eq!(Escaped(ORDINARY).to_string(), ORDINARY);
    }

    #[test]
    fn every_control_character_is_found_wherever_a_block_ends() {
        let all = String::from_iter(char::MIN..=char::MAX);
        for padding in 0..4 {
            let text = " ".repeat(padding) + &all;
            let expected = text.char_indices().filter(|(_, character)| is_control(*character));
            assert!(controls(&text).eq(expected));
        }
    }

    #[test]
    fn only_a_single_word_goes_without_quotes() {
        for word in ["orders", "注文", "payments.*", "spiffe://example/node", "ops@example"] {
            assert_eq!(Quoted(word).to_string(), word);
        }
        for name in ["", "a b", "a:", "a,b", "a=b", "a]", "a\u{a0}b", "a\u{3164}b", ORDINARY] {
            assert_eq!(Quoted(name).to_string(), format!("\"{name}\""));
        }
        assert_eq!(Quoted("\" \\n \n").to_string(), r#""\" \\n \n""#);
    }

    #[test]
    fn json_is_escaped_from_the_given_offset_on() {
        let mut json = format!("\x7f[\"{ORDINARY}\x7f\u{9b}\u{202e}\\n\"]\n").into_bytes();
        escape_json(&mut json, 1);
        let expected = format!("\x7f[\"{ORDINARY}\\u007f\\u009b\\u202e\\n\"]\n");
        assert_eq!(String::from_utf8(json), Ok(expected));
    }
}

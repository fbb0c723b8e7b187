//! Generates awkward texts from a seed, and checks outputs for traces of them.

use serde_json::Value;
use waltz_core::codec::hash::stable_hash;

/// Follows the line feed in every text. A line that begins with it was forged.
pub(super) const MARKER: &str = "FORGED";

const ASCII_CONTROLS: [&str; 7] = ["\r", "\t", "\x07", "\x08", "\x0b", "\x1b[2J", "\x1b]0;"];
/// JSON encoders leave these unescaped.
const OTHER_CONTROLS: [&str; 11] = [
    "\x7f", "\u{85}", "\u{9b}", "\u{61c}", "\u{200f}", "\u{2028}", "\u{2029}", "\u{202a}",
    "\u{202e}", "\u{2066}", "\u{2069}",
];
const SYNTAX: [&str; 12] =
    ["\"", "\\", "\\n", "\\\"", "\"} 1", ": made", "] ", "<b>", "%0a", "&a", "{}", "', "];
/// Every text has one of these, and outputs have to keep it readable.
const ORDINARY: [&str; 4] = ["Zoë", "注文", "🦀", "שלום"];

/// A seeded source of texts.
pub(super) struct Texts {
    seed: u64,
    drawn: u64,
}

impl Texts {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, drawn: 0 }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.drawn += 1;
        let hash = stable_hash([self.seed, self.drawn].into_iter().flat_map(u64::to_le_bytes));
        (hash >> 32) as usize % bound
    }

    /// A text with one fragment of each kind, in random order. It is short enough for any name. It has no `=`,
    /// `/`, `#` or NUL, so that it also fits a label, a path, a line of a file and a command line.
    pub(super) fn next(&mut self) -> String {
        let forged = format!("\n{MARKER}");
        let mut fragments = vec![forged.as_str()];
        for kind in [&ASCII_CONTROLS[..], &OTHER_CONTROLS, &SYNTAX, &SYNTAX, &ORDINARY] {
            let fragment = kind[self.below(kind.len())];
            fragments.insert(self.below(fragments.len() + 1), fragment);
        }
        format!("t{}.", fragments.concat())
    }
}

/// The part of a text that is ordinary language.
pub(super) fn ordinary_part(text: &str) -> &'static str {
    ORDINARY.into_iter().find(|word| text.contains(word)).expect("every text has one")
}

/// Checks that an output has no control character but line feeds, and no forged line.
#[track_caller]
pub(super) fn assert_escaped(source: &str, output: &[u8]) -> String {
    let output = String::from_utf8(output.to_vec()).expect("outputs are UTF-8");
    for line in output.split('\n') {
        let has_control = line.contains(char::is_control)
            || OTHER_CONTROLS.iter().any(|control| line.contains(control));
        assert!(!has_control, "{source:?} has a control character in {line:?}");
        assert!(!line.starts_with(MARKER), "{source:?} has the forged line {line:?}");
    }
    output
}

/// A line without the parts that are in double quotes.
pub(super) fn outside_quotes(line: &str) -> String {
    let mut outside = String::new();
    let mut is_quoted = false;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => drop(characters.next()),
            _ if is_quoted => {}
            _ => outside.push(character),
        }
    }
    assert!(!is_quoted, "a quote is left open in {line:?}");
    outside
}

/// Whether a text is among the strings and keys of a value, unchanged.
pub(super) fn has_string(value: &Value, text: &str) -> bool {
    match value {
        Value::String(string) => string == text,
        Value::Array(values) => values.iter().any(|value| has_string(value, text)),
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| key == text || has_string(value, text))
        }
        _ => false,
    }
}

/// A text as a part of a URL.
pub(super) fn percent_encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

//! Finds a text in a transaction's data: exactly for programs, or as a person means it.

use std::borrow::Cow;

/// The parameter `match` of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Match {
    #[default]
    Exact,
    /// Ignores case and JSON's escapes. It finds all that [`Self::Exact`] finds.
    Loose,
}

impl Match {
    pub(super) fn read(text: &str) -> Result<Self, &'static str> {
        match text {
            "exact" => Ok(Self::Exact),
            "loose" => Ok(Self::Loose),
            _ => Err("write exact or loose"),
        }
    }
}

#[derive(Debug)]
pub(super) enum TextFilter {
    Exact(String),
    /// The text in upper case, as it was written and with its escapes resolved. Unlike lower case, upper case does not
    /// depend on a letter's place in its word, and makes `ß` equal to `ss`.
    Loose(Vec<String>),
}

impl TextFilter {
    pub(super) fn new(text: String, matching: Match) -> Self {
        match matching {
            Match::Exact => Self::Exact(text),
            Match::Loose => {
                let resolved = unescaped(&text).map(|resolved| resolved.to_uppercase());
                Self::Loose([text.to_uppercase()].into_iter().chain(resolved).collect())
            }
        }
    }

    /// Data is not parsed, because JSON may be inside a batch, and a backslash may be meant as one.
    pub(super) fn is_in(&self, data: &[u8]) -> bool {
        // For valid text, `from_utf8` is several times as fast as `from_utf8_lossy`.
        let data = str::from_utf8(data).map_or_else(|_| String::from_utf8_lossy(data), Cow::from);
        match self {
            Self::Exact(text) => data.contains(text),
            Self::Loose(forms) => {
                let is_in = |data: &str| {
                    let data = data.to_uppercase();
                    forms.iter().any(|form| data.contains(form))
                };
                is_in(&data) || unescaped(&data).is_some_and(|data| is_in(&data))
            }
        }
    }
}

/// Resolves the escapes of JSON strings, and keeps any other backslash. `None` if there is no backslash.
fn unescaped(text: &str) -> Option<String> {
    let (first, mut rest) = text.split_once('\\')?;
    let mut resolved = String::with_capacity(text.len());
    resolved.push_str(first);
    loop {
        let (letter, after) = escape(rest).unwrap_or(('\\', rest));
        resolved.push(letter);
        let Some((plain, next)) = after.split_once('\\') else { return Some(resolved + after) };
        resolved.push_str(plain);
        rest = next;
    }
}

/// Reads an escape that follows its backslash, and returns the text after it.
fn escape(text: &str) -> Option<(char, &str)> {
    let letter = match text.as_bytes().first()? {
        b'u' => {
            let (unit, rest) = code_unit(text)?;
            if let Some(letter) = char::from_u32(unit.into()) {
                return Some((letter, rest));
            }
            let (low, rest) = code_unit(rest.strip_prefix('\\')?)?;
            return Some((char::decode_utf16([unit, low]).next()?.ok()?, rest));
        }
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        _ => return None,
    };
    Some((letter, &text[1..]))
}

/// Reads `u` and four hexadecimal digits.
fn code_unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.strip_prefix('u')?.split_at_checked(4)?;
    let unit = u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?;
    Some((unit, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(matching: Match, text: &str, data: impl AsRef<[u8]>) -> bool {
        TextFilter::new(text.to_owned(), matching).is_in(data.as_ref())
    }

    #[test]
    fn only_a_loose_search_ignores_case_and_escapes() {
        for (text, data) in [
            ("walnut", "Walnut"),
            ("Müller", r#"{"note": "M\u00fcller"}"#),
            ("müller", r#"{"note": "M\u00DCLLER"}"#),
            (r"M\u00fcller", "Müller"),
            ("straße", "STRASSE"),
            ("οδός", "ΟΔΌΣΑ"),
            ("🙂", r#""\ud83d\ude42""#),
            (r#"a/b "c""#, r#""a\/b \"c\"""#),
            (r"C:\new", r#""C:\\new""#),
            (r"c:\new", r"C:\New"),
        ] {
            assert!(finds(Match::Loose, text, data), "{text} in {data}");
            assert!(!finds(Match::Exact, text, data), "{text} in {data}");
        }
        assert!(finds(Match::Loose, "MÜLLER", b"\xff\x00\"M\\u00fcller\"\x80"));
        assert!(!finds(Match::Loose, "Muller", "Müller"));
        assert!(!finds(Match::Loose, "ü", r#""\\u00fc""#));
    }

    #[test]
    fn a_loose_search_finds_every_part_of_the_data() {
        let data = r#"ΑΣ ß "M\u00fcller\n\\ \ud83d\ude42\"#;
        let bounds = || (0..=data.len()).filter(|at| data.is_char_boundary(*at));
        for (start, end) in bounds().flat_map(|end| bounds().map(move |start| (start, end))) {
            let Some(part) = data.get(start..end) else { continue };
            assert!(finds(Match::Exact, part, data) && finds(Match::Loose, part, data), "{part}");
        }
    }

    #[test]
    fn escapes_are_resolved_as_json_does_and_broken_ones_stay() {
        let all = r#"\"\\\/\b\f\n\r\t \u0000\u00e4\uFFFF\ud83d\ude42x"#;
        assert_eq!(unescaped(all), Some(serde_json::from_str(&format!("\"{all}\"")).unwrap()));
        for broken in [r"\", r"\ü", r"\u00f", r"\u00€", r"\u+0fc", r"\ud83d", r"\ude42\ud83d"] {
            assert_eq!(unescaped(broken).as_deref(), Some(broken));
        }
    }
}

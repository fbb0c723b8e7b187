//! Reads a job's key from a JSON field, exactly and whatever the other fields contain.
//!
//! A JSON parser refuses a whole document for one `NaN` or lone surrogate, which Python and JavaScript both write, and
//! rounds long numbers. This scanner only finds the ends of the other values, and does not interpret them.

use serde_json::Value;

/// An `f64` keeps every decimal number of up to so many digits.
const EXACT_DIGITS: usize = 15;

/// The data may have the key, but its value is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UnreadableKey;

/// Returns the text of the field `name`, or else of the nested field that its dots describe. `None` if there is neither.
pub(super) fn read(data: &[u8], name: &str) -> Result<Option<String>, UnreadableKey> {
    let mut value = field(data, name)?;
    if value.is_none() && name.contains('.') {
        value = Some(data);
        for part in name.split('.') {
            value = value.map_or(Ok(None), |object| field(object, part))?;
        }
    }
    value.map(|value| text_of(value).ok_or(UnreadableKey)).transpose()
}

/// Returns the source text of an object's last field with this name.
fn field<'a>(data: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, UnreadableKey> {
    let mut tokens = Tokens(data);
    if tokens.next() != Some(b"{") {
        return Ok(None);
    }
    // Binary data can begin with a brace too, so a malformed object counts only if it mentions the field.
    let mentions_name =
        || !name.is_empty() && data.windows(name.len()).any(|it| it == name.as_bytes());
    match tokens.find_field(name) {
        Some(found) => Ok(found),
        None if mentions_name() => Err(UnreadableKey),
        None => Ok(None),
    }
}

/// A string is its content. Any other value has its normal form, unless that would round one of its numbers.
fn text_of(source: &[u8]) -> Option<String> {
    match serde_json::from_slice::<Value>(source) {
        Ok(Value::String(text)) => Some(text),
        Ok(value) if !Tokens(source).any(is_rounded) => Some(value.to_string()),
        _ => {
            let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(source).is_ok();
            let compact = String::from_utf8(Tokens(source).collect::<Vec<_>>().concat()).ok();
            compact.filter(|text| is_json && !text.starts_with('"'))
        }
    }
}

/// Whether a token is a number that fits neither a 64-bit integer nor an `f64`.
fn is_rounded(token: &[u8]) -> bool {
    let Ok(number) = serde_json::from_slice::<serde_json::Number>(token) else { return false };
    let mantissa = token.split(|byte| matches!(byte, b'e' | b'E')).next().unwrap_or_default();
    let digits = mantissa.iter().filter(|byte| byte.is_ascii_digit());
    let significant = digits.skip_while(|digit| **digit == b'0').count();
    let is_normal = number.as_f64().is_some_and(f64::is_normal);
    number.is_f64() && significant > 0 && (significant > EXACT_DIGITS || !is_normal)
}

/// Splits JSON into strings, punctuation and bare words. It ends early at a string that is not closed.
struct Tokens<'a>(&'a [u8]);

fn is_punctuation(byte: u8) -> bool {
    b"{}[]:,".contains(&byte)
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let rest = self.0.trim_ascii_start();
        let length = match *rest.first()? {
            b'"' => {
                let mut end = 1;
                while *rest.get(end)? != b'"' {
                    end += if rest[end] == b'\\' { 2 } else { 1 };
                }
                end + 1
            }
            byte if is_punctuation(byte) => 1,
            _ => {
                let ends_word = |byte: &u8| {
                    is_punctuation(*byte) || *byte == b'"' || byte.is_ascii_whitespace()
                };
                rest.iter().position(ends_word).unwrap_or(rest.len())
            }
        };
        let (token, rest) = rest.split_at(length);
        self.0 = rest;
        Some(token)
    }
}

impl<'a> Tokens<'a> {
    /// Takes one value, and returns its source text.
    fn value(&mut self) -> Option<&'a [u8]> {
        let start = self.0.trim_ascii_start();
        let mut depth = 0_usize;
        loop {
            match self.next()? {
                b"{" | b"[" => depth += 1,
                b"}" | b"]" => depth = depth.checked_sub(1)?,
                b":" | b"," if depth == 0 => return None,
                _ => {}
            }
            if depth == 0 {
                return Some(&start[..start.len() - self.0.len()]);
            }
        }
    }

    /// Takes the rest of an object after its opening brace. Returns `None` if the object is malformed, or more follows it.
    fn find_field(&mut self, name: &str) -> Option<Option<&'a [u8]>> {
        let mut found = None;
        let mut token = self.next()?;
        while token != b"}" {
            let plain = token.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
            let is_wanted = match plain.contains(&b'\\') {
                true => serde_json::from_slice::<String>(token).is_ok_and(|it| it == name),
                false => plain == name.as_bytes(),
            };
            self.next().filter(|colon| *colon == b":")?;
            let value = self.value()?;
            found = if is_wanted { Some(value) } else { found };
            token = match self.next()? {
                b"," => self.next()?,
                end @ b"}" => end,
                _ => return None,
            };
        }
        self.0.trim_ascii().is_empty().then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_fields_do_not_change_the_key() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        for other in
            ["NaN", "-Infinity", "1e999", r#""\ud83d""#, r#""\"}\\""#, r#"{"k": 1}"#, &deep]
        {
            let data = format!(r#"{{"a": {other}, "k": "ada", "\ud83d": {other}}}"#);
            assert_eq!(read(data.as_bytes(), "k"), Ok(Some("ada".to_owned())), "{data}");
            let nested = format!(r#"{{"a": {other}, "b": {data}}}"#);
            assert_eq!(read(nested.as_bytes(), "b.k"), Ok(Some("ada".to_owned())), "{nested}");
        }
        assert_eq!(read(b"{\"a\": \"\xff\", \"\\u006b\": 7}", "k"), Ok(Some("7".to_owned())));
    }

    #[test]
    fn a_key_has_its_normal_form_unless_that_rounds_it() {
        for (source, key) in [
            (r#""\u00e9""#, "é"),
            ("1.50", "1.5"),
            ("0.00", "0.0"),
            ("null", "null"),
            ("[1, true]", "[1,true]"),
            ("18446744073709551615", "18446744073709551615"),
            ("12345678901234567890123", "12345678901234567890123"),
            ("0.12345678901234567890123", "0.12345678901234567890123"),
            ("[1, 12345678901234567890123]", "[1,12345678901234567890123]"),
            ("1e999", "1e999"),
            ("1e-999", "1e-999"),
        ] {
            let data = format!(r#"{{"k": 0, "k": {source}}}"#);
            assert_eq!(read(data.as_bytes(), "k"), Ok(Some(key.to_owned())), "{data}");
        }
    }

    #[test]
    fn an_unreadable_key_differs_from_a_missing_one() {
        for data in
            [r#"{"k": NaN}"#, r#"{"k": "\ud83d"}"#, r#"{"k": 7"#, "{'k': 7}", r#"{"k": 7} 8"#]
        {
            assert_eq!(read(data.as_bytes(), "k"), Err(UnreadableKey), "{data}");
        }
        for data in ["", "k", "{", "{}", r#"[{"k": 7}]"#, r#"{"a": {"k": NaN}}"#] {
            assert_eq!(read(data.as_bytes(), "k"), Ok(None), "{data}");
        }
    }
}

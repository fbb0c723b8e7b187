//! A JSON tree that keeps each value's text and position. `serde_json::Value` rounds numbers and drops repeated keys.

use std::borrow::Cow;
use std::ops::Range;

use serde::de::IgnoredAny;

/// How deeply arrays and objects may be nested in a change. `serde_json` reads no more, and Python and Java only a little more.
const MAX_DEPTH: usize = 127;

#[derive(Debug)]
pub(super) struct Node<'a> {
    /// The value as it is written.
    pub(super) text: &'a str,
    start: usize,
    pub(super) shape: Shape<'a>,
}

#[derive(Debug)]
pub(super) enum Shape<'a> {
    Null,
    Boolean,
    Number,
    Text(Cow<'a, str>),
    Array(Vec<Node<'a>>),
    Object(Vec<(Cow<'a, str>, Node<'a>)>),
}

/// Returns the `X` of a change `"X"` or `{"X":…}`. In `{"type":"X"}` either may be the name, so that gives `None`.
#[cfg(feature = "workers")]
pub(crate) fn evident_name(json: &[u8]) -> Option<String> {
    match &Node::parse(json).ok()?.shape {
        Shape::Text(name) => Some(name.to_string()),
        Shape::Object(members) if let [(name, fields)] = &members[..] => {
            (!matches!(fields.shape, Shape::Text(_))).then(|| name.to_string())
        }
        _ => None,
    }
}

impl<'a> Node<'a> {
    /// Fails if [`check`] does.
    pub(super) fn parse(json: &'a [u8]) -> Result<Self, String> {
        check(json)?;
        let json = str::from_utf8(json).map_err(|error| error.to_string())?;
        Ok(Parser { json, at: 0 }.value())
    }

    pub(super) fn span(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.shape, Shape::Null)
    }

    /// The members of an object. Other values have none.
    pub(super) fn members(&self) -> &[(Cow<'a, str>, Self)] {
        if let Shape::Object(members) = &self.shape { members } else { &[] }
    }

    /// The items of an array. Other values have none.
    pub(super) fn items(&self) -> &[Self] {
        if let Shape::Array(items) = &self.shape { items } else { &[] }
    }

    /// The keys that lead to the innermost value around a byte.
    pub(super) fn path_at(&self, offset: usize) -> Vec<&str> {
        let members = self.members().iter().map(|(key, value)| (Some(&**key), value));
        let mut parts = members.chain(self.items().iter().map(|item| (None, item)));
        let part = parts.find(|(_, part)| part.span().contains(&offset));
        part.map_or_else(Vec::new, |(key, part)| {
            key.into_iter().chain(part.path_at(offset)).collect()
        })
    }
}

/// Checks that every language can parse a text. A serializer may well accept its own output although no other does.
pub(super) fn check(json: &[u8]) -> Result<(), String> {
    serde_json::from_slice::<IgnoredAny>(json).map_err(|error| error.to_string())?;
    let (mut depth, mut is_text, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_text = !is_text,
            b'[' | b'{' if !is_text => depth += 1,
            b']' | b'}' if !is_text => depth -= 1,
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Err(format!("it is nested more than {MAX_DEPTH} deep"));
        }
    }
    Ok(())
}

/// Reads a text that has passed [`check`].
struct Parser<'a> {
    json: &'a str,
    at: usize,
}

impl<'a> Parser<'a> {
    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) {
        let rest = &self.json.as_bytes()[self.at..];
        self.at += rest.iter().take_while(|byte| is_skipped(**byte)).count();
    }

    /// Moves to the next token that is not a separator, and returns its first byte.
    fn peek(&mut self) -> u8 {
        self.skip(|byte| byte.is_ascii_whitespace() || matches!(byte, b',' | b':'));
        self.json.as_bytes()[self.at]
    }

    fn value(&mut self) -> Node<'a> {
        let first = self.peek();
        let start = self.at;
        let shape = match first {
            b'"' => Shape::Text(self.text()),
            b'[' => Shape::Array(self.parts(Self::value)),
            b'{' => Shape::Object(self.parts(|parser| (parser.text(), parser.value()))),
            _ => {
                self.skip(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
                match first {
                    b'n' => Shape::Null,
                    b't' | b'f' => Shape::Boolean,
                    _ => Shape::Number,
                }
            }
        };
        Node { text: &self.json[start..self.at], start, shape }
    }

    fn parts<T>(&mut self, part: impl Fn(&mut Self) -> T) -> Vec<T> {
        let mut parts = Vec::new();
        self.at += 1;
        while !matches!(self.peek(), b']' | b'}') {
            parts.push(part(self));
        }
        self.at += 1;
        parts
    }

    fn text(&mut self) -> Cow<'a, str> {
        let (start, bytes) = (self.at, self.json.as_bytes());
        self.at += 1;
        while bytes[self.at] != b'"' {
            self.at += if bytes[self.at] == b'\\' { 2 } else { 1 };
        }
        self.at += 1;
        let inner = &self.json[start + 1..self.at - 1];
        match inner.contains('\\') {
            // A lone surrogate has no UTF-8, and keeps its escape.
            true => {
                serde_json::from_str(&self.json[start..self.at]).map_or(inner.into(), Cow::Owned)
            }
            false => inner.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_may_be_nested_as_deeply_as_serde_json_reads() {
        for depth in [MAX_DEPTH, MAX_DEPTH + 1] {
            let change = format!(r#"{}"[\"[\\"{}"#, "[".repeat(depth), "]".repeat(depth));
            assert_eq!(Node::parse(change.as_bytes()).is_ok(), depth == MAX_DEPTH);
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(&change).is_ok(),
                depth == MAX_DEPTH
            );
        }
    }
}

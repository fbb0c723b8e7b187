//! Writes JSON in which all control characters are [escaped](escape_json).
//!
//! Most values go through serde. Feeds write millions of transactions, so they use [`Object`], which does not scan the names
//! of fields, and escapes text with vector instructions.

use serde::Serialize;
use waltz_core::text::escape::escape_json;

/// Appends a value as JSON, and a line feed.
///
/// # Errors
/// When the value has no form as JSON.
pub fn push_json_line(out: &mut Vec<u8>, value: &impl Serialize) -> serde_json::Result<()> {
    let start = out.len();
    serde_json::to_writer(&mut *out, value)?;
    escape_json(out, start);
    out.push(b'\n');
    Ok(())
}

/// Appends an object with the fields that `fields` adds.
pub fn push_object(out: &mut Vec<u8>, fields: impl FnOnce(&mut Object<'_>)) {
    let start = out.len();
    Object::write(out, fields);
    escape_json(out, start);
}

/// An object that is being written. The names of its fields must need no escaping.
#[derive(Debug)]
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl Object<'_> {
    fn write(out: &mut Vec<u8>, fields: impl FnOnce(&mut Object<'_>)) {
        out.push(b'{');
        fields(&mut Object { out, is_empty: true });
        out.push(b'}');
    }

    #[inline]
    pub fn text(&mut self, name: &'static str, text: &str) {
        json_escape_simd::escape_into(text, self.field(name));
    }

    /// # Panics
    /// When the value has no form as JSON, like a map whose keys are not text.
    #[inline]
    pub fn value(&mut self, name: &'static str, value: &impl Serialize) {
        serde_json::to_writer(self.field(name), value).expect("the value has a form as JSON");
    }

    /// Adds a list with an object for each item.
    pub fn list<T>(
        &mut self,
        name: &'static str,
        items: impl IntoIterator<Item = T>,
        mut fields: impl FnMut(&mut Object<'_>, T),
    ) {
        let out = self.field(name);
        out.push(b'[');
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            Self::write(out, |object| fields(object, item));
        }
        out.push(b']');
    }

    /// Begins a field, and returns the buffer for its value.
    #[inline(always)]
    fn field(&mut self, name: &'static str) -> &mut Vec<u8> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_is_written_as_in_a_serialized_value() {
        let all = String::from_iter(char::MIN..=char::MAX);
        let mut written = Vec::new();
        push_object(&mut written, |object| object.text("text", &all));
        let mut serialized = Vec::new();
        push_json_line(&mut serialized, &serde_json::json!({"text": all})).unwrap();
        assert!(written == serialized.trim_ascii_end());
    }

    #[test]
    fn objects_nest_and_have_no_control_characters() {
        let mut out = b"before ".to_vec();
        push_object(&mut out, |object| {
            object.text("text", "\u{9b}\u{202e}");
            object.value("value", &["\x7f"]);
            object.list("none", [(); 0], |_, ()| {});
            object.list("two", [1, 2], |item, number| item.value("id", &number));
        });
        let expected = r#"before {"text":"\u009b\u202e","value":["\u007f"],"none":[],"two":[{"id":1},{"id":2}]}"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}

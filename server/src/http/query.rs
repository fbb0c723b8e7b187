//! Parses query strings. Unknown parameters are refused, because a misspelled lock parameter would otherwise silently
//! skip its conflict check.

use std::borrow::Cow;
use std::fmt::Display;

use axum::http::Uri;

use super::bounds::WORD_BYTES;
use super::parse::check_length;
use super::refusal::Refusal;

/// Parameters that were not read yet.
#[derive(Debug)]
pub(super) struct Query<'a> {
    left: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    known: Vec<&'static str>,
}

impl<'a> Query<'a> {
    pub(super) fn of(uri: &'a Uri) -> Self {
        let left = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
        Self { left, known: Vec::new() }
    }

    /// All values of a parameter that may be given `most` times, with up to `longest` bytes each.
    ///
    /// # Errors
    /// When it is over one of these bounds.
    pub(super) fn all(
        &mut self,
        name: &'static str,
        most: usize,
        longest: usize,
    ) -> Result<Vec<Cow<'a, str>>, Refusal> {
        self.known.push(name);
        let values = self.left.extract_if(.., |(given, _)| given == name);
        let values: Vec<_> = values.map(|(_, value)| value).collect();
        if values.len() > most {
            let count = values.len();
            return Err(Refusal::wrong(format_args!(
                "{name} is given {count} times; the limit is {most}"
            )));
        }
        values.iter().try_for_each(|value| check_length(name, value, longest))?;
        Ok(values)
    }

    /// The value of a parameter that is a mark, a number, a time or a keyword, if it is there.
    ///
    /// # Errors
    /// As [`Self::text`], with a bound of [`WORD_BYTES`].
    pub(super) fn one<T, E: Display>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Refusal> {
        self.text(name, WORD_BYTES, read)
    }

    /// The value of a parameter of up to `longest` bytes, if it is there.
    ///
    /// # Errors
    /// When it is there more than once, is longer, or can't be read.
    pub(super) fn text<T, E: Display>(
        &mut self,
        name: &'static str,
        longest: usize,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Refusal> {
        let Some(value) = self.all(name, 1, longest)?.pop() else { return Ok(None) };
        match read(&value) {
            Ok(value) => Ok(Some(value)),
            Err(error) => Err(Refusal::wrong(format_args!("{name}={value}: {error}"))),
        }
    }

    /// Makes sure that everything was read.
    ///
    /// # Errors
    /// What nobody knows.
    pub(super) fn end(self) -> Result<(), Refusal> {
        let Some((name, _)) = self.left.first() else { return Ok(()) };
        let known = match self.known.is_empty() {
            true => "valid parameters: none".to_owned(),
            false => format!("valid parameters: {}", self.known.join(", ")),
        };
        Err(Refusal::wrong(format_args!("unknown parameter {name:?}; {known}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_read_once_and_completely() {
        let uri = "/?write=account:7&at=17&write=user%3Dad%20a&wirte=a:1".parse().unwrap();
        let mut query = Query::of(&uri);
        assert_eq!(query.all("write", 2, 9).unwrap(), ["account:7", "user=ad a"]);
        assert_eq!(query.one("at", str::parse::<u64>).unwrap(), Some(17));
        assert_eq!(query.one("header", str::parse::<u32>).unwrap(), None);
        let unknown = query.end().unwrap_err().body.error;
        assert_eq!(unknown, "unknown parameter \"wirte\"; valid parameters: write, at, header");
    }

    #[test]
    fn one_value_is_one() {
        let uri = "/?at=1&at=2&header=x".parse().unwrap();
        let mut query = Query::of(&uri);
        let twice = query.one("at", str::parse::<u64>).unwrap_err().body.error;
        assert_eq!(twice, "at is given 2 times; the limit is 1");
        assert!(query.one("header", str::parse::<u32>).is_err());
    }
}

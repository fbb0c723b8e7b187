//! `Home`, the part of a key that selects its partition, in a form that the log can record and compare.

use std::fmt;

/// The part of an entity's key that selects its partition. Entities of one decision need the same home.
///
/// The log records it with a type's first change, and refuses a program that has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Home<T = &'static str> {
    /// The whole key.
    Key,
    /// The part before the first occurrence of this separator, or the whole key if it has none.
    Before(T),
    /// This text for every key, so that all entities share one partition.
    Constant(T),
}

impl<'a> Home<&'a str> {
    /// Returns the home of a key.
    ///
    /// ```
    /// use waltz_client::Home;
    ///
    /// assert_eq!(Home::Before("/").of("tosca/row-3/7"), "tosca");
    /// assert_eq!(Home::Before("/").of("tosca"), "tosca");
    /// ```
    pub fn of(self, key: &'a str) -> &'a str {
        match self {
            Self::Key => key,
            Self::Before(separator) => key.split_once(separator).map_or(key, |(home, _)| home),
            Self::Constant(home) => home,
        }
    }

    pub(super) fn owned(self) -> Home<String> {
        match self {
            Self::Key => Home::Key,
            Self::Before(separator) => Home::Before(separator.to_owned()),
            Self::Constant(home) => Home::Constant(home.to_owned()),
        }
    }
}

impl Home<String> {
    pub(super) fn borrowed(&self) -> Home<&str> {
        match self {
            Self::Key => Home::Key,
            Self::Before(separator) => Home::Before(separator),
            Self::Constant(home) => Home::Constant(home),
        }
    }
}

impl<T: AsRef<str>> fmt::Display for Home<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => f.write_str("the whole key"),
            Self::Before(separator) => write!(f, "the part before {:?}", separator.as_ref()),
            Self::Constant(home) => write!(f, "the constant {:?}", home.as_ref()),
        }
    }
}

//! Keeps tokens, passwords and keys out of logs, error messages and flight recordings.

use std::borrow::Cow;
use std::fmt;

/// Replaces a secret in text that is shown.
const MASK: &str = "***";

/// A value that must not be printed or recorded.
///
/// It implements neither `Display` nor `Serialize`, and `Debug` hides the value. So it can't become part of a
/// message or of a node's recorded state, except through [`Secret::expose`].
///
/// ```
/// use waltz_protocol::text::secret::Secret;
///
/// let password = Secret::from("open sesame");
/// assert_eq!(format!("{password:?}"), "***");
/// assert_eq!(password.expose(), "open sesame");
/// ```
///
/// ```compile_fail
/// let password = waltz_protocol::text::secret::Secret::from("open sesame");
/// println!("{password}");
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Secret<T = String>(T);

impl<T> Secret<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(value)
    }

    /// Returns the value. Call this only to hash or parse it, or to send it to the party that checks it.
    pub fn expose(&self) -> &T {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

/// Masks the secrets in a URL, address or file name that a user gave, so that a message can quote it.
///
/// It masks the user info, query and fragment of a URL. It also masks a private key or a token that was given
/// in place of the name of its file. The text does not have to be valid: error messages quote invalid input.
///
/// ```
/// use waltz_protocol::text::secret::redact;
///
/// assert_eq!(redact("s3://id:key@backups/waltz?token=1"), "s3://***@backups/waltz?***");
/// assert_eq!(redact("/mnt/archive"), "/mnt/archive");
/// ```
pub fn redact(text: &str) -> Cow<'_, str> {
    if text.contains("PRIVATE KEY-----") || looks_like_token(text.trim()) {
        return MASK.into();
    }
    let (scheme, rest) = split_scheme(text);
    let is_path = scheme.is_empty() && !authority(rest).contains(':');
    let query_at = rest.find(['?', '#']).filter(|_| !is_path);
    match (user_info_end(text), query_at) {
        (None, None) => text.into(),
        (None, Some(query)) => format!("{scheme}{}{MASK}", &rest[..=query]).into(),
        (Some(at), None) => format!("{scheme}{MASK}{}", &rest[at..]).into(),
        (Some(at), Some(query)) if at < query => {
            format!("{scheme}{MASK}{}{MASK}", &rest[at..=query]).into()
        }
        // Either the password has a `?` or the query has an `@`, so no part is safe to show.
        (Some(_), Some(_)) => format!("{scheme}{MASK}").into(),
    }
}

/// Whether a URL or an address has a user name or a password before its host.
pub fn has_user_info(text: &str) -> bool {
    user_info_end(text).is_some()
}

/// Returns the position, counted from the end of the scheme, of the `@` that ends the user info.
///
/// S3 keys contain slashes, and people paste them without percent-encoding. So a colon before the first slash
/// makes the last `@` count, even if a URL parser would take that `@` for a part of the path.
fn user_info_end(text: &str) -> Option<usize> {
    let (scheme, rest) = split_scheme(text);
    let authority = authority(rest);
    match authority.contains(':') {
        true => rest.rfind('@'),
        false => authority.rfind('@').filter(|_| !scheme.is_empty()),
    }
}

/// Returns the text before the first slash.
fn authority(text: &str) -> &str {
    text.split('/').next().unwrap_or_default()
}

/// Splits after `://`. The first part is empty if the text has no scheme.
fn split_scheme(text: &str) -> (&str, &str) {
    let end = text.find("://").filter(|end| !text[..*end].contains([':', '@']));
    text.split_at(end.map_or(0, |end| end + "://".len()))
}

/// `waltz token` prints 64 hexadecimal digits.
fn looks_like_token(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_masked_even_in_malformed_urls() {
        for (text, shown) in [
            ("s3://id:key@bucket/folder", "s3://***@bucket/folder"),
            ("s3://id@bucket", "s3://***@bucket"),
            ("s3://id:k/e+y@bucket/folder", "s3://***@bucket/folder"),
            ("s3://id:k@y@bucket", "s3://***@bucket"),
            ("s3://id:k?y@bucket", "s3://***"),
            ("s3://bucket?key=a@b", "s3://***"),
            ("s3://bucket/folder?key=a@b", "s3://bucket/folder?***"),
            ("s3://bucket/folder#key", "s3://bucket/folder#***"),
            ("etcd://a:1,user:pass,word@b:2", "etcd://***@b:2"),
            ("user:password@host:7400", "***@host:7400"),
            ("host:2379?password=a", "host:2379?***"),
            ("user:pass://word@host:7400", "***@host:7400"),
            ("-----BEGIN EC PRIVATE KEY-----\nMHc", "***"),
            (&"0af3".repeat(16), "***"),
        ] {
            assert_eq!(redact(text), shown, "{text}");
        }
    }

    #[test]
    fn text_without_credentials_is_unchanged() {
        for text in [
            "",
            "s3://",
            "s3://bucket/team@example/waltz",
            "file:///mnt/a@b",
            "/mnt/a:b@c?d",
            "me@work/archive",
            "[::1]:7400",
            "etcd://a:1,b:2",
        ] {
            assert_eq!(redact(text), text);
            assert!(!has_user_info(text), "{text}");
        }
    }
}

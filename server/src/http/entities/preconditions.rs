//! Versions as entity tags: the headers `ETag`, `If-Match` and `If-None-Match` of RFC 9110.

use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use waltz_admin::values::log_mark::LogMark;
use waltz_client::Mark;

use crate::http::bounds::MARK_LIST_BYTES;
use crate::http::parse::check_length;
use crate::http::refusal::Refusal;

/// The header `ETag` for a version.
pub(super) fn etag(version: &str) -> [(HeaderName, HeaderValue); 1] {
    [(ETAG, HeaderValue::from_str(&format!("\"{version}\"")).expect("a version is ASCII"))]
}

/// The conditional headers of a request. Each is the list of its entity tags, as they were sent.
#[derive(Debug)]
pub(super) struct Preconditions<'a> {
    if_match: Vec<&'a str>,
    if_none_match: Vec<&'a str>,
}

impl<'a> Preconditions<'a> {
    pub(super) fn of(headers: &'a HeaderMap) -> Result<Self, Refusal> {
        Ok(Self {
            if_match: tags(headers, &IF_MATCH)?,
            if_none_match: tags(headers, &IF_NONE_MATCH)?,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.if_match.is_empty() && self.if_none_match.is_empty()
    }

    /// The version that a write requires. `If-None-Match: *` stands for an entity without changes.
    pub(super) fn expected_version(&self) -> Result<LogMark, Refusal> {
        match (&self.if_match[..], &self.if_none_match[..]) {
            ([] | ["*"], []) => Err(Refusal::new(
                StatusCode::PRECONDITION_REQUIRED,
                "a write needs the version that it was decided on: send the entity's ETag as If-Match, \
                 or If-None-Match: * for a new entity",
            )),
            ([], ["*"]) => Ok(Mark::NONE.into()),
            ([tag], []) => unquoted(tag).and_then(|text| text.parse().ok()).ok_or_else(|| {
                Refusal::wrong(format_args!(
                    "If-Match: {tag} is not a version in double quotes, such as \"17\""
                ))
            }),
            _ => Err(Refusal::wrong(
                "a write takes either If-Match with one version, or If-None-Match: *",
            )),
        }
    }

    /// Whether a read of this version satisfies `If-Match`.
    pub(super) fn is_matched(&self, version: &str, exists: bool) -> bool {
        let fits = |tag: &&str| (*tag == "*" && exists) || unquoted(tag) == Some(version);
        self.if_match.is_empty() || self.if_match.iter().any(fits)
    }

    /// Whether the reader has this version already.
    pub(super) fn is_cached(&self, version: &str, exists: bool) -> bool {
        self.if_none_match
            .iter()
            .any(|tag| (*tag == "*" && exists) || unquoted(tag) == Some(version))
    }
}

/// No version has a comma, so a tag with one can't match whether or not it is split.
fn tags<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Vec<&'a str>, Refusal> {
    let mut tags = Vec::new();
    for value in headers.get_all(name) {
        let text =
            value.to_str().map_err(|_| Refusal::wrong(format_args!("{name} is not ASCII")))?;
        check_length(name.as_str(), text, MARK_LIST_BYTES)?;
        tags.extend(text.split(',').map(str::trim));
    }
    Ok(tags)
}

/// A proxy that compresses an answer makes its tag weak. The tag still names the entity's exact version.
fn unquoted(tag: &str) -> Option<&str> {
    tag.strip_prefix("W/").unwrap_or(tag).strip_prefix('"')?.strip_suffix('"')
}

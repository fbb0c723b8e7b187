//! Builds JSON and binary responses, and adds browser security headers to every response.

use axum::body::{Body, Bytes};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use waltz_admin::json::{Object, push_json_line, push_object};

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// What a browser may do with data that somebody wrote to the log: show it to the pages of this origin, and
/// take it for nothing else than it is called.
const CAREFUL: [(HeaderName, &str); 4] = [
    (CACHE_CONTROL, "no-store"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'; sandbox"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// A value as the body of an answer.
pub(super) fn json(value: &impl Serialize) -> Response {
    let mut text = Vec::new();
    push_json_line(&mut text, value).expect("answers have text for keys");
    bytes(JSON, text.into())
}

/// An object with these fields as the body of an answer.
pub(super) fn object(fields: impl FnOnce(&mut Object<'_>)) -> Response {
    let mut text = Vec::new();
    push_object(&mut text, fields);
    text.push(b'\n');
    bytes(JSON, text.into())
}

/// Bytes as the body of an answer.
pub(super) fn bytes(kind: HeaderValue, bytes: Bytes) -> Response {
    ([(CONTENT_TYPE, kind)], Body::from(bytes)).into_response()
}

/// Adds to an answer what it does not say itself.
pub(super) fn with_care(mut response: Response) -> Response {
    for (name, value) in CAREFUL {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

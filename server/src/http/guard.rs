//! Protects the HTTP interface against DNS rebinding and cross-site request forgery, and extracts the caller's token.
//!
//! ```text
//!  DNS rebinding                       Host must be one of the node's names
//!  cross-site scripts, forms, images   detected by Origin or Sec-Fetch-Site
//!  form posts without a preflight      their content types are refused
//! ```
//!
//! Clients other than browsers send neither Origin nor Sec-Fetch-Site, and are let through.

use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use waltz_core::text::secret::Secret;

use super::refusal::Refusal;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
/// The cookie that a page may keep a token in, for feeds: `EventSource` can't send other headers.
const TOKEN_COOKIE: &str = "waltz-token";
/// What a browser sends to other sites without asking them.
const FORMS: [&str; 4] =
    ["", "application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];

/// The names by which the interface is reached, beside those of loopback and addresses.
#[derive(Debug)]
pub(super) struct Guard {
    hosts: Vec<String>,
}

impl Guard {
    pub(super) fn new(hosts: impl IntoIterator<Item = String>) -> Self {
        Self { hosts: hosts.into_iter().map(|host| plain(&host)).collect() }
    }

    /// Lets a request through that no other site has made.
    ///
    /// # Errors
    /// What gives it away.
    pub(super) fn check(&self, request: &Parts) -> Result<(), Refusal> {
        let host = text(&request.headers, &HOST)
            .ok_or_else(|| Refusal::wrong("the request has no Host header"))?;
        if !self.knows(host_of(host)) {
            let error = format!(
                "this node does not accept the host name {:?}; allow it with --http-host (http.hosts)",
                host_of(host)
            );
            return Err(Refusal::new(StatusCode::MISDIRECTED_REQUEST, error));
        }
        if is_of_another_site(request, host) {
            let error = "the request comes from a page of another site; serve that page under the \
                         same host name and port as this interface, by a proxy";
            return Err(Refusal::new(StatusCode::FORBIDDEN, error));
        }
        if request.method == Method::POST && FORMS.contains(&content_type(&request.headers)) {
            let error = "set Content-Type: application/json for a JSON transaction, or \
                application/octet-stream for raw data";
            return Err(Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error));
        }
        Ok(())
    }

    /// No other site can have an address for its name, nor one of loopback.
    fn knows(&self, host: &str) -> bool {
        let host = plain(host);
        let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        literal.unwrap_or(&host).parse::<IpAddr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.hosts.contains(&host)
    }
}

fn is_of_another_site(request: &Parts, host: &str) -> bool {
    let headers = &request.headers;
    let is_link = request.method == Method::GET && text(headers, &FETCH_MODE) == Some("navigate");
    match text(headers, &FETCH_SITE) {
        // A proxy may have put another name into Host.
        Some("same-origin") => return false,
        None | Some("none") => {}
        Some(_) if is_link => {}
        Some(_) => return true,
    }
    let Some(origin) = headers.get(ORIGIN) else { return false };
    // A proxy may have taken TLS off, so that the scheme is not compared.
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    origin.is_none_or(|(_, origin)| without_usual_port(origin) != without_usual_port(host))
}

/// The token that a request presents. In a cookie it is good for reading only, as a browser sends those
/// whoever made the page.
///
/// # Errors
/// When it presents something else.
pub(super) fn token(request: &Parts) -> Result<Option<Secret>, Refusal> {
    let headers = &request.headers;
    if headers.contains_key(AUTHORIZATION) {
        let bearer = text(headers, &AUTHORIZATION).and_then(|text| text.split_once(' '));
        return match bearer {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                Ok(Some(token.trim().into()))
            }
            // It was for a proxy that asks for a name and a password.
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("basic") => Ok(None),
            _ => Err(Refusal::new(
                StatusCode::UNAUTHORIZED,
                "write the token as Authorization: Bearer TOKEN",
            )),
        };
    }
    if !request.method.is_safe() {
        return Ok(None);
    }
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies = cookies.flat_map(|cookies| cookies.split(';')).map(str::trim);
    Ok(cookies.find_map(|cookie| {
        let (name, value) = cookie.split_once('=')?;
        (name == TOKEN_COOKIE && !value.is_empty()).then(|| value.into())
    }))
}

/// The type of a body, without its parameters.
pub(super) fn content_type(headers: &HeaderMap) -> &str {
    let kind = text(headers, &CONTENT_TYPE).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    FORMS.into_iter().find(|form| form.eq_ignore_ascii_case(kind)).unwrap_or(kind)
}

/// The only value of a header, if it is text.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?.to_str().ok()?;
    values.next().is_none().then_some(value)
}

/// A host without its port.
fn host_of(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn without_usual_port(host: &str) -> String {
    let host = plain(host);
    let bare = host.strip_suffix(":443").or_else(|| host.strip_suffix(":80"));
    bare.unwrap_or(&host).to_owned()
}

/// A name in the form in which it is compared.
fn plain(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn request(method: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn status(method: &str, headers: &[(&str, &str)]) -> u16 {
        let guard = Guard::new(["Waltz.example".to_owned()]);
        guard.check(&request(method, headers)).map_or_else(|error| error.status.as_u16(), |()| 200)
    }

    #[test]
    fn only_names_of_the_node_are_answered() {
        for host in [
            "127.0.0.1:7480",
            "[::1]:7480",
            "10.1.2.3",
            "localhost:1",
            "LOCALHOST",
            "waltz.example:7480",
            "waltz.example.",
        ] {
            assert_eq!(status("GET", &[("host", host)]), 200, "{host}");
        }
        for host in ["evil.example:7480", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert_eq!(status("GET", &[("host", host)]), 421, "{host}");
        }
        assert_eq!(status("GET", &[]), 400);
        assert_eq!(status("GET", &[("host", "localhost"), ("host", "evil.example")]), 400);
    }

    #[test]
    fn pages_of_other_sites_are_refused() {
        let from = |headers: &[(&str, &str)]| {
            status("GET", &[&[("host", "127.0.0.1:7480")], headers].concat())
        };
        assert_eq!(from(&[("origin", "http://127.0.0.1:7480")]), 200);
        for origin in ["http://evil.example", "http://127.0.0.1:3000", "null", ""] {
            assert_eq!(from(&[("origin", origin)]), 403, "{origin}");
        }
        assert_eq!(from(&[("sec-fetch-site", "same-origin")]), 200);
        assert_eq!(from(&[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")]), 403);
        assert_eq!(from(&[("sec-fetch-site", "same-site")]), 403);
        // A link that somebody follows.
        assert_eq!(from(&[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")]), 200);
        let proxied = [("host", "waltz.example"), ("origin", "https://waltz.example:443")];
        assert_eq!(status("GET", &proxied), 200);
        // The browser knows which site it asked, whatever the proxy calls the node.
        assert_eq!(
            from(&[("origin", "https://waltz.example"), ("sec-fetch-site", "same-origin")]),
            200
        );
    }

    #[test]
    fn forms_append_nothing() {
        let post = |kind: &str| status("POST", &[("host", "localhost"), ("content-type", kind)]);
        assert_eq!(post("application/json; charset=utf-8"), 200);
        assert_eq!(post("application/octet-stream"), 200);
        for kind in ["text/plain;charset=UTF-8", "Multipart/Form-Data; boundary=a", ""] {
            assert_eq!(post(kind), 415, "{kind}");
        }
        assert_eq!(status("POST", &[("host", "localhost")]), 415);
    }

    #[test]
    fn a_cookie_is_good_for_reading_only() {
        let cookie = ("cookie", "theme=dark; waltz-token=0af3");
        let token = |method, headers: &[_]| {
            token(&request(method, headers)).map_err(|error| error.status.as_u16())
        };
        assert_eq!(token("GET", &[cookie]), Ok(Some("0af3".into())));
        assert_eq!(token("POST", &[cookie]), Ok(None));
        let header = ("authorization", "bearer 17b");
        assert_eq!(token("POST", &[cookie, header]), Ok(Some("17b".into())));
        assert_eq!(token("GET", &[("authorization", "Basic YTpi")]), Ok(None));
        assert_eq!(token("GET", &[cookie, ("authorization", "Digest YTpi")]), Err(401));
        assert_eq!(token("GET", &[]), Ok(None));
    }
}

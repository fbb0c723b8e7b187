//! Serves the web console, which shows and operates the cluster through the public HTTP API.
//!
//! The files in `page/` are embedded in the binary, and `main.js` is their entry point. The content security policy
//! allows only these scripts, and only requests to this node.

use axum::http::HeaderValue;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get};

/// What the page may do. Texts can't become markup: `require-trusted-types-for` forbids what would make it.
const MAY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                   base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                   require-trusted-types-for 'script'; trusted-types 'none'";

/// The path of a file, and the file.
macro_rules! part {
    ($name:literal) => {
        (concat!("/console/", $name), include_str!(concat!("page/", $name)))
    };
}

const FILES: &[(&str, &str)] = &[
    ("/", include_str!("page/page.html")),
    part!("style.css"),
    part!("entities.css"),
    part!("main.js"),
    part!("address.js"),
    part!("api.js"),
    part!("changes.js"),
    part!("cluster.js"),
    part!("cluster-view.js"),
    part!("conflicts-view.js"),
    part!("consumers-view.js"),
    part!("details.js"),
    part!("dom.js"),
    part!("entities-view.js"),
    part!("entity-changes.js"),
    part!("entity-links.js"),
    part!("entity-pages.js"),
    part!("entity-panel.js"),
    part!("exact-json.js"),
    part!("filters.js"),
    part!("history-view.js"),
    part!("ids.js"),
    part!("operate.js"),
    part!("partition-map.js"),
    part!("partitions-view.js"),
    part!("plots.js"),
    part!("poll.js"),
    part!("records.js"),
    part!("search.js"),
    part!("service-problems.js"),
    part!("table.js"),
    part!("transactions-view.js"),
    part!("trouble.js"),
    part!("words.js"),
    part!("worker-polls.js"),
    part!("workers-view.js"),
];

/// The routes of all files.
pub(super) fn files<S: Clone + Send + Sync + 'static>()
-> impl Iterator<Item = (&'static str, MethodRouter<S>)> {
    FILES.iter().map(|&(path, text)| {
        let kind = match path.rsplit_once('.') {
            Some((_, "js")) => "text/javascript; charset=utf-8",
            Some((_, "css")) => "text/css; charset=utf-8",
            _ => "text/html; charset=utf-8",
        };
        let answer = move || async move {
            let headers = [(CONTENT_TYPE, kind), (CONTENT_SECURITY_POLICY, MAY)]
                .map(|(name, value)| (name, HeaderValue::from_static(value)));
            (headers, text).into_response()
        };
        (path, get(answer))
    })
}

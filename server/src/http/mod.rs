//! The node's HTTP API for appending, reading and operating the cluster.
//!
//! ```text
//!   request ─▶ listener ─▶ guard ─▶ routes ─▶ caller (a client for each token and log) ─▶ any node
//!              limit, TLS  CSRF               ├─ attempt   idempotent appends
//!                                             ├─ history   checks marks against the current log
//!                                             ├─ reading   pages, histories, long polls, one transaction
//!                                             ├─ search    the newest transactions that pass a filter
//!                                             ├─ feed      server-sent events, NDJSON
//!                                             ├─ entities  an entity's changes, and appends on condition of versions
//!                                             ├─ operations  admin operations
//!                                             ├─ workers   hosted workers, which have a client for each log
//!                                             └─ overview  the whole cluster, for the console's page
//! ```
//!
//! The API is a gateway built on `waltz-client`: it makes no decisions about the log, and grants no permissions. It has
//! a thread of its own, and reaches its own node as any client does. `docs/http.md` is the user guide.

mod answer;
mod append_request;
mod attempt;
mod bounds;
mod callers;
mod console;
mod consumers;
mod credit;
mod cursors;
mod ends;
mod entities;
mod feed;
mod filter;
mod groups;
mod guard;
mod history;
mod hot_locks;
mod lists;
mod log;
mod many;
mod operations;
mod overview;
mod page_json;
mod parse;
mod path_params;
mod posted_query;
mod query;
mod reading;
mod refusal;
mod request_names;
mod routes;
mod search;
mod shutdown;
mod text_filter;
mod timeline;
mod transaction_json;
mod trend;
mod workers;
mod writer_check;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::ListenerExt;
use callers::Callers;
use guard::Guard;
use routes::{Front, router};
use waltz_client::operator::{Limits, NodeId};
use waltz_client::{ClientConfig, FeedMode};
use waltz_runtime_tokio::Tls;

use crate::config::Settings;
use crate::endpoint::{Endpoint, Listeners};
use crate::listener::HttpListener;
use crate::own_client;

/// The most bytes of one write. Copying a whole page into its socket would hold up all other requests for milliseconds.
const WRITE_BYTES: usize = 64 << 10;

/// How long a connection may be silent: longer than any answer is waited for, and than load balancers keep one
/// that they may use again, usually a minute.
const SILENCE: Duration = Duration::from_secs(75);

/// Answers from now on, so many connections at once.
///
/// # Errors
/// When the operating system has no thread to give.
pub(crate) fn start(
    endpoint: Endpoint,
    settings: &Settings,
    node: SocketAddr,
    places: u32,
    tls: Option<Tls>,
    listeners: &Listeners,
) -> anyhow::Result<()> {
    let record = settings.limits.record.0;
    let longest = bounds::append_bytes(record);
    let advertised = settings.node.advertise.as_ref().map(|address| address.0.as_str());
    let hosts =
        advertised.and_then(|address| address.rsplit_once(':')).map(|(host, _)| host.to_owned());
    let guard = Guard::new(settings.http.hosts.0.iter().cloned().chain(hosts));
    let config = client_config(settings, node, record);
    let id = NodeId(settings.node.id);
    let (shutdown, open) = listeners.add();
    endpoint.serve("http", move |listener| async move {
        let feeds = places as usize * 3 / 4;
        let front = Front::new(id, Callers::new(config), guard, longest, feeds, shutdown.clone());
        let router = router(Arc::new(front));
        let http_listener = HttpListener::open(listener, places, SILENCE, tls)?;
        let http_listener = http_listener.tap_io(|stream| stream.write_in_turns_of(WRITE_BYTES));
        // A plain router would be built again for each connection.
        let service = router.clone().into_make_service();
        axum::serve(http_listener, service).with_graceful_shutdown(shutdown.begun()).await?;
        drop(open);
        // Dropping the router would fail the attempts of the jobs that callers have taken.
        std::future::pending().await
    })
}

/// How the cluster is asked: at this node first.
fn client_config(settings: &Settings, node: SocketAddr, record: u32) -> ClientConfig {
    let credit_bytes = credit::SMALL;
    let batch_bytes = credit::SMALL / 4;
    ClientConfig { credit_bytes, batch_bytes, ..own_client::config(settings, node) }
        .feed(FeedMode::Headers)
        .limits(Limits { record, ..Limits::WIDEST })
}

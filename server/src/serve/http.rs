//! Validates the settings of the HTTP interface, and binds its socket.

#[cfg(not(feature = "http"))]
use std::net::SocketAddr;

#[cfg(not(feature = "http"))]
use waltz_runtime_tokio::Tls;

use super::{Conflict, security};
use crate::config::{Listen, Settings, TlsClients};
use crate::endpoint::Endpoint;
#[cfg(not(feature = "http"))]
use crate::endpoint::Listeners;
#[cfg(feature = "http")]
pub(super) use crate::http::start;

/// Takes the interface's address, if there is to be one.
///
/// # Errors
/// When it can't be had.
pub(super) fn listen(settings: &Settings) -> anyhow::Result<Option<Endpoint>> {
    let Some(Listen(address)) = settings.http.listen else { return Ok(None) };
    Endpoint::bind(address, "HTTP requests").map(Some)
}

/// Makes sure that callers are who they say, and get no right of this node.
pub(super) fn check(settings: &Settings) -> Result<(), Conflict> {
    let Some(Listen(address)) = settings.http.listen else { return Ok(()) };
    if cfg!(not(feature = "http")) {
        return Err(Conflict::new(
            "this program was built without the HTTP interface; build it with the feature `http`",
        ));
    }
    security::check(settings, address)?;
    // With this node's certificate everybody who asks it would have this node's roles.
    if settings.tls.certificate.is_some() && settings.tls.clients == TlsClients::Required {
        return Err(Conflict::new(
            "callers of the HTTP interface use tokens, not certificates: set --tls-clients \
             optional (tls.clients) on all nodes, or leave --http (http.listen) out",
        ));
    }
    Ok(())
}

/// There is nothing to start.
///
/// # Errors
/// Never.
#[cfg(not(feature = "http"))]
pub(super) fn start(
    _: Endpoint,
    _: &Settings,
    _: SocketAddr,
    _: u32,
    _: Option<Tls>,
    _: &Listeners,
) -> anyhow::Result<()> {
    Ok(())
}

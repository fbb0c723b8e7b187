//! TLS: this endpoint's certificate, and the verification of peers.
//!
//! The files are reloaded atomically: later handshakes use all of the new files or none. Existing connections are
//! unaffected. Invalid files are reported, and the previous ones stay in use.
//!
//! Without the feature `tls` no files can be loaded, and all connections are plain.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod certificate;
#[cfg(feature = "tls")]
mod error;
#[cfg(feature = "tls")]
mod identity;
#[cfg(feature = "tls")]
mod material;
#[cfg(feature = "tls")]
mod secured;
#[cfg(all(test, feature = "tls"))]
pub(crate) mod testing;
#[cfg(all(test, feature = "tls"))]
mod tests;
#[cfg(feature = "tls")]
mod validity;
#[cfg(feature = "tls")]
mod watch;

#[cfg(not(feature = "tls"))]
pub use absent::{Secured, Tls, TlsError};
#[cfg(not(feature = "tls"))]
pub(crate) use absent::{identity_of, socket_of};
#[cfg(feature = "tls")]
pub use error::TlsError;
#[cfg(feature = "tls")]
pub(crate) use identity::identity_of;
#[cfg(feature = "tls")]
pub use secured::Tls;

/// A connection after its handshake.
#[cfg(feature = "tls")]
pub type Secured = tokio_rustls::TlsStream<tokio::net::TcpStream>;

/// The socket that it runs over.
#[cfg(feature = "tls")]
pub(crate) fn socket_of(connection: &Secured) -> &tokio::net::TcpStream {
    connection.get_ref().0
}

/// Whether connecting clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCertificates {
    /// A certificate of one of the authorities.
    #[default]
    Required,
    /// None; one that is presented is checked.
    Optional,
}

/// The validity period of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// When its time begins.
    pub from: std::time::SystemTime,
    /// When its time ends, or that of an authority that it was presented with.
    pub until: std::time::SystemTime,
}

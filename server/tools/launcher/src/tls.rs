//! The certificates with which a coordinator secures its port.

use std::path::PathBuf;

/// PEM files for mutual TLS. Clients also need a certificate from one of the authorities.
///
/// ```no_run
/// use waltz_launcher::{CoordinatorKind, CoordinatorServer, ServerTls};
///
/// # fn main() -> Result<(), waltz_launcher::ServerError> {
/// let tls = ServerTls {
///     authorities: "ca.pem".into(),
///     certificate: "server.pem".into(),
///     key: "server.key".into(),
/// };
/// let server = CoordinatorServer::start_secured(CoordinatorKind::ZooKeeper, tls)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerTls {
    /// The certificates of the authorities that clients are checked against.
    pub authorities: PathBuf,
    /// The server's certificate, good for its address.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

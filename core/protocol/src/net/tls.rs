//! The paths of TLS keys and certificates. The core only stores the paths; the runtime reads the files.

use std::path::PathBuf;

/// The TLS files of one endpoint: the certificate authorities that it trusts, and optionally its own certificate. All
/// files are in the PEM format.
///
/// ```
/// use waltz_protocol::net::tls::TlsFiles;
///
/// let anonymous = TlsFiles::new("ca.pem");
/// let known = TlsFiles::new("ca.pem").certificate("service.pem", "service.key");
/// assert!(anonymous.certificate.is_none() && known.certificate.is_some());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA certificates against which peers' certificates are verified.
    pub authorities: PathBuf,
    /// This endpoint's own certificate. It is required for accepting connections, and optional otherwise.
    pub certificate: Option<CertificateFiles>,
}

/// A certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by any intermediate certificates.
    pub chain: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

impl TlsFiles {
    /// Checks peers against these authorities, and presents no certificate.
    pub fn new(authorities: impl Into<PathBuf>) -> Self {
        Self { authorities: authorities.into(), certificate: None }
    }

    /// Sets the certificate chain that is presented to peers, and its private key.
    #[must_use]
    pub fn certificate(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let certificate = CertificateFiles { chain: chain.into(), key: key.into() };
        Self { certificate: Some(certificate), ..self }
    }
}

//! Stubs for builds without the feature `tls`. Loading always fails, so no [`Tls`] value can exist.

use super::Validity;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use waltz_protocol::access::Identity;
use waltz_protocol::net::tls::TlsFiles;

use super::ClientCertificates;

/// TLS was requested, but this build does not support it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("this program was built without TLS; build it with the feature `tls`")]
pub struct TlsError;

impl TlsError {
    /// It, in words.
    pub fn in_one_line(&self) -> String {
        self.to_string()
    }
}

/// An uninhabited stub for keys and certificates.
#[derive(Debug, Clone)]
pub enum Tls {}

impl Tls {
    /// Says that there is no TLS.
    ///
    /// # Errors
    /// Always.
    pub fn load(_: TlsFiles, _: ClientCertificates) -> Result<Self, TlsError> {
        Err(TlsError)
    }

    /// There are no files to look at again.
    ///
    /// # Errors
    /// Never.
    pub fn reload(&self) -> Result<bool, TlsError> {
        match *self {}
    }

    /// There are no files to watch.
    pub fn keep_watch(&self, _: &Handle) {
        match *self {}
    }

    /// There is no certificate.
    pub fn validity(&self) -> Option<Validity> {
        match *self {}
    }

    pub(crate) async fn connect(&self, _: &str, _: TcpStream) -> Result<Secured, String> {
        match *self {}
    }

    /// There is nothing to secure a connection with.
    ///
    /// # Errors
    /// Never.
    pub async fn accept(&self, _: TcpStream) -> Result<Secured, String> {
        match *self {}
    }
}

/// No connection is secured: this one never is made.
pub type Secured = TcpStream;

pub(crate) fn identity_of(_: &Secured) -> Option<Identity> {
    None
}

pub(crate) fn socket_of(connection: &Secured) -> &TcpStream {
    connection
}

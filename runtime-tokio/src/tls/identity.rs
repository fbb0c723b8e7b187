//! Extracts a peer's identity from the names in its verified certificate.

use waltz_protocol::access::Identity;

use super::Secured;
use super::certificate::Certificate;

/// Whom the other end has proved to be, if it has presented a certificate.
pub(crate) fn identity_of(connection: &Secured) -> Option<Identity> {
    names_in(connection.get_ref().1.peer_certificates()?.first()?)
}

/// The names in a certificate. One that can't be read names nobody.
pub(super) fn names_in(certificate: &[u8]) -> Option<Identity> {
    let certificate = Certificate::parse(certificate)?;
    let alternative = certificate.alternative_names();
    Some(
        certificate
            .common_names()
            .into_iter()
            .chain(alternative.iter().map(String::as_str))
            .collect(),
    )
}

//! Extracts a peer's identity from the names in its verified certificate.

use waltz_core::access::Identity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::Secured;

/// Whom the other end has proved to be, if it has presented a certificate.
pub(crate) fn identity_of(connection: &Secured) -> Option<Identity> {
    names_in(connection.get_ref().1.peer_certificates()?.first()?)
}

/// The names in a certificate. One that can't be read names nobody.
pub(super) fn names_in(certificate: &[u8]) -> Option<Identity> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let alternative = alternative.iter().flat_map(|names| &names.value.general_names);
    let alternative = alternative.filter_map(|name| match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => Some(*name),
        _ => None,
    });
    Some(common.chain(alternative).collect())
}

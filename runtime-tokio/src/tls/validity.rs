//! The validity period of this endpoint's certificate.

use super::Validity;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;

/// How much of its time is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Left {
    Enough,
    /// Less than a tenth: by then a new certificate should have come.
    Little,
    Nothing,
}

impl Validity {
    /// That of a chain, which is as good as its shortest part.
    pub(super) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let times = chain.iter().map(|der| Some(Certificate::parse(der)?.validity()));
        let times = times.collect::<Option<Vec<_>>>()?;
        let until = times.iter().map(|validity| validity.until).min()?;
        Some(Self { from: times.first()?.from, until })
    }

    pub(super) fn left(&self, now: SystemTime) -> Left {
        let all = self.until.duration_since(self.from).unwrap_or_default();
        match self.until.duration_since(now) {
            Err(_) => Left::Nothing,
            Ok(left) if left < all / 10 => Left::Little,
            Ok(_) => Left::Enough,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tls::testing::{Authority, load};

    #[test]
    fn a_certificate_that_is_about_to_end_is_told_from_a_new_one() {
        let authority = Authority::new("ours");
        let validity = load(authority.expired("node", "localhost")).validity().unwrap();
        let day = Duration::from_secs(24 * 60 * 60);
        assert_eq!(validity.until, validity.from + 365 * day);
        assert_eq!(validity.left(SystemTime::now()), Left::Nothing);
        assert_eq!(validity.left(validity.until - 36 * day), Left::Little);
        assert_eq!(validity.left(validity.until - 37 * day), Left::Enough);
        assert_eq!(load(authority.anonymous()).validity(), None);
    }
}

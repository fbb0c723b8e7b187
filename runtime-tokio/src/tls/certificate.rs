//! Reads the names and the validity period of an X.509 certificate (RFC 5280, section 4.1).
//!
//! Nothing is verified here. rustls has verified a peer's certificate before its names are read, but it exposes neither
//! the common name nor the validity period.

use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::Validity;

/// The string types that are subsets of UTF-8.
const STRINGS: [Tag; 4] =
    [Tag::Utf8String, Tag::NumericString, Tag::PrintableString, Tag::Ia5String];

/// The profile `Raw` accepts serial numbers that are longer than RFC 5280 allows, as rustls does.
pub(super) struct Certificate(CertificateInner<Raw>);

impl Certificate {
    /// Returns `None` if `der` is not a certificate.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        CertificateInner::from_der(der).ok().map(Self)
    }

    pub(super) fn validity(&self) -> Validity {
        let times = self.0.tbs_certificate().validity();
        Validity {
            from: times.not_before.to_system_time(),
            until: times.not_after.to_system_time(),
        }
    }

    /// The subject's common names. Names in other encodings are left out.
    pub(super) fn common_names(&self) -> Vec<&str> {
        let attributes = self.0.tbs_certificate().subject().iter();
        attributes
            .filter(|attribute| {
                attribute.oid == COMMON_NAME && STRINGS.contains(&attribute.value.tag())
            })
            .filter_map(|attribute| str::from_utf8(attribute.value.value()).ok())
            .collect()
    }

    /// The DNS names and URIs among the subject's alternative names. A malformed extension has none.
    pub(super) fn alternative_names(&self) -> Vec<String> {
        let Ok(Some((_, SubjectAltName(names)))) = self.0.tbs_certificate().get_extension() else {
            return Vec::new();
        };
        let text = |name| match name {
            GeneralName::DnsName(text) | GeneralName::UniformResourceIdentifier(text) => {
                Some(text.to_string())
            }
            _ => None,
        };
        names.into_iter().filter_map(text).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{
        CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyPair, SanType,
        date_time_ymd,
    };

    use super::*;

    /// A certificate with these parameters, from an issuer whose common name is `issuer`.
    fn signed(params: &CertificateParams) -> Vec<u8> {
        let mut issuer = CertificateParams::default();
        issuer.distinguished_name.push(DnType::CommonName, "issuer");
        let issuer = Issuer::new(issuer, KeyPair::generate().unwrap());
        params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().der().to_vec()
    }

    fn with_many_names() -> CertificateParams {
        let mut params =
            CertificateParams::new(["host".to_owned(), "10.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "organization");
        params.distinguished_name.push(DnType::CommonName, "Müller");
        params.subject_alt_names.push(SanType::Rfc822Name("mail@host".try_into().unwrap()));
        params.subject_alt_names.push(SanType::URI("spiffe://host/a".try_into().unwrap()));
        params
    }

    #[test]
    fn only_the_subjects_common_name_dns_names_and_uris_are_read() {
        let der = signed(&with_many_names());
        let certificate = Certificate::parse(&der).unwrap();
        assert_eq!(certificate.common_names(), ["Müller"]);
        assert_eq!(certificate.alternative_names(), ["host", "spiffe://host/a"]);
    }

    #[test]
    fn alternative_names_are_read_when_the_subject_is_empty_and_the_extension_is_critical() {
        let mut params = with_many_names();
        params.distinguished_name = DistinguishedName::new();
        let der = signed(&params);
        let certificate = Certificate::parse(&der).unwrap();
        assert!(certificate.common_names().is_empty());
        assert_eq!(certificate.alternative_names(), ["host", "spiffe://host/a"]);
    }

    #[test]
    fn a_common_name_in_utf_16_is_not_mistaken_for_ascii() {
        let mut params = CertificateParams::default();
        // The two code units have the bytes of "node".
        let name = DnValue::BmpString("\u{6e6f}\u{6465}".try_into().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        assert!(Certificate::parse(&signed(&params)).unwrap().common_names().is_empty());
    }

    #[test]
    fn an_overlong_serial_number_is_accepted() {
        let mut params = with_many_names();
        params.serial_number = Some(vec![0x7f; 32].into());
        assert_eq!(Certificate::parse(&signed(&params)).unwrap().common_names(), ["Müller"]);
    }

    #[test]
    fn dates_are_read_in_both_encodings_and_around_leap_days() {
        let mut params = CertificateParams::default();
        for year in [1970, 1999, 2000, 2024, 2049, 2050, 2100, 9999] {
            for (month, day) in [(1, 1), (2, 28), (3, 1), (12, 31)] {
                params.not_before = date_time_ymd(year, month, day);
                params.not_after = params.not_before + Duration::from_secs(86_399 - 60);
                let [from, until] = [params.not_before, params.not_after].map(SystemTime::from);
                let validity = Certificate::parse(&signed(&params)).unwrap().validity();
                assert_eq!(validity, Validity { from, until }, "{year}-{month}-{day}");
            }
        }
    }

    #[test]
    fn truncated_certificates_are_refused_and_damaged_ones_cause_no_panic() {
        let der = signed(&with_many_names());
        for at in 0..der.len() {
            assert!(Certificate::parse(&der[..at]).is_none(), "cut at {at}");
            for byte in [0, 0x1f, b'0', b'9', 0x7f, 0x80, 0x84, 0xff] {
                let mut damaged = der.clone();
                damaged[at] = byte;
                if let Some(it) = Certificate::parse(&damaged) {
                    let _ = (it.validity(), it.common_names(), it.alternative_names());
                }
            }
        }
    }
}

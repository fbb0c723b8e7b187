//! Reads the names and the validity period of an X.509 certificate (RFC 5280, section 4.1).
//!
//! Nothing is verified here. rustls has verified a peer's certificate before its names are read, but it exposes neither
//! the common name nor the validity period. A general X.509 parser would add some twenty crates to every client.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Validity;

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The string types that are subsets of UTF-8: `UTF8String`, `NumericString`, `PrintableString` and `IA5String`.
const STRINGS: [u8; 4] = [0x0c, 0x12, 0x13, 0x16];

/// The tags of the optional fields of `TBSCertificate`.
const VERSION: u8 = 0xa0;
const ISSUER_UNIQUE_ID: u8 = 0x81;
const SUBJECT_UNIQUE_ID: u8 = 0x82;
const EXTENSIONS: u8 = 0xa3;

/// The tags of two kinds of `GeneralName`.
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;

/// The object ids 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const SUBJECT_ALTERNATIVE_NAME: &[u8] = &[0x55, 29, 17];

/// The fields of a certificate that Waltz uses, still encoded.
pub(super) struct Certificate<'a> {
    validity: Der<'a>,
    subject: Der<'a>,
    extensions: Option<Der<'a>>,
}

impl<'a> Certificate<'a> {
    /// Finds the fields. Returns `None` if `der` is not a certificate.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let mut fields = Der(der).take(SEQUENCE)?.take(SEQUENCE)?;
        fields.take(VERSION);
        let _serial_number = fields.take(INTEGER)?;
        let _signature_algorithm = fields.take(SEQUENCE)?;
        let _issuer = fields.take(SEQUENCE)?;
        let validity = fields.take(SEQUENCE)?;
        let subject = fields.take(SEQUENCE)?;
        let _public_key = fields.take(SEQUENCE)?;
        fields.take(ISSUER_UNIQUE_ID);
        fields.take(SUBJECT_UNIQUE_ID);
        Some(Self { validity, subject, extensions: fields.take(EXTENSIONS) })
    }

    /// The validity period, or `None` if it is malformed.
    pub(super) fn validity(&self) -> Option<Validity> {
        let mut times = self.validity;
        Some(Validity { from: time(times.take_any()?)?, until: time(times.take_any()?)? })
    }

    /// The subject's common names, or `None` if the subject is malformed. Names in other encodings are left out.
    pub(super) fn common_names(&self) -> Option<Vec<&'a str>> {
        let (mut subject, mut names) = (self.subject, Vec::new());
        while !subject.0.is_empty() {
            let mut attributes = subject.take(SET)?;
            while !attributes.0.is_empty() {
                let mut attribute = attributes.take(SEQUENCE)?;
                let (id, (tag, value)) = (attribute.take(OBJECT_ID)?, attribute.take_any()?);
                if id.0 == COMMON_NAME && STRINGS.contains(&tag) {
                    names.extend(str::from_utf8(value).ok());
                }
            }
        }
        Some(names)
    }

    /// The DNS names and URIs among the subject's alternative names, or `None` if that extension is absent or malformed.
    pub(super) fn alternative_names(&self) -> Option<Vec<&'a str>> {
        let mut general_names = self.extension(SUBJECT_ALTERNATIVE_NAME)?.take(SEQUENCE)?;
        let mut names = Vec::new();
        while !general_names.0.is_empty() {
            if let (DNS_NAME | URI, name) = general_names.take_any()? {
                names.extend(str::from_utf8(name).ok());
            }
        }
        Some(names)
    }

    fn extension(&self, id: &[u8]) -> Option<Der<'a>> {
        let mut extensions = self.extensions?.take(SEQUENCE)?;
        loop {
            let mut extension = extensions.take(SEQUENCE)?;
            if extension.take(OBJECT_ID)?.0 == id {
                let _is_critical = extension.take(BOOLEAN);
                return extension.take(OCTET_STRING);
            }
        }
    }
}

/// A cursor over consecutive DER elements, each a tag, a length and contents.
#[derive(Clone, Copy)]
struct Der<'a>(&'a [u8]);

impl<'a> Der<'a> {
    /// Consumes the next element if it has this tag, and returns its contents.
    fn take(&mut self, tag: u8) -> Option<Self> {
        if self.0.first() != Some(&tag) {
            return None;
        }
        self.take_any().map(|(_, contents)| Self(contents))
    }

    /// Consumes the next element, and returns its tag and contents.
    fn take_any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, length], rest) = self.0.split_first_chunk()?;
        // This value announces a tag of several bytes, which certificates don't have.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let (length, rest) = match length {
            0..=0x7f => (usize::from(length), rest),
            0x81..=0x84 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(length - 0x80))?;
                (bytes.iter().fold(0, |length, &byte| length << 8 | usize::from(byte)), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, contents))
    }
}

/// Decodes `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`. A time before 1970 becomes the start of 1970.
fn time((tag, text): (u8, &[u8])) -> Option<SystemTime> {
    let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let number =
        |digits: &[u8]| digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let (year, rest) = match (tag, digits.len()) {
        // Two digits stand for 1950 to 2049.
        (UTC_TIME, 12) => (1950 + (number(&digits[..2]) + 50) % 100, &digits[2..]),
        (GENERALIZED_TIME, 14) => (number(&digits[..4]), &digits[4..]),
        _ => return None,
    };
    let [month, day, hour, minute, second] = [0, 2, 4, 6, 8].map(|at| number(&rest[at..at + 2]));
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let seconds = ((days_since_1970(year, month, day) * 24 + hour) * 60 + minute) * 60 + second;
    Some(UNIX_EPOCH + Duration::from_secs(seconds.max(0).unsigned_abs()))
}

fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    /// The days from 1 March of the year 0 to 1 January 1970.
    const EPOCH: i64 = 719_468;
    // Years are counted from March, so that a leap day is the last day of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1 - EPOCH
}

#[cfg(test)]
mod tests {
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
        assert_eq!(certificate.common_names().unwrap(), ["Müller"]);
        assert_eq!(certificate.alternative_names().unwrap(), ["host", "spiffe://host/a"]);
    }

    #[test]
    fn alternative_names_are_read_when_the_subject_is_empty_and_the_extension_is_critical() {
        let mut params = with_many_names();
        params.distinguished_name = DistinguishedName::new();
        let der = signed(&params);
        let certificate = Certificate::parse(&der).unwrap();
        assert!(certificate.common_names().unwrap().is_empty());
        assert_eq!(certificate.alternative_names().unwrap(), ["host", "spiffe://host/a"]);
    }

    #[test]
    fn a_common_name_in_utf_16_is_not_mistaken_for_ascii() {
        let mut params = CertificateParams::default();
        // The two code units have the bytes of "node".
        let name = DnValue::BmpString("\u{6e6f}\u{6465}".try_into().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        assert!(Certificate::parse(&signed(&params)).unwrap().common_names().unwrap().is_empty());
    }

    #[test]
    fn dates_are_read_in_both_encodings_and_around_leap_days() {
        let mut params = CertificateParams::default();
        for year in [1950, 1970, 1999, 2000, 2024, 2049, 2050, 2100, 9999] {
            for (month, day) in [(1, 1), (2, 28), (3, 1), (12, 31)] {
                params.not_before = date_time_ymd(year, month, day);
                params.not_after = params.not_before + Duration::from_secs(86_399 - 60);
                let [from, until] = [params.not_before, params.not_after]
                    .map(|time| SystemTime::from(time).max(UNIX_EPOCH));
                let validity = Certificate::parse(&signed(&params)).unwrap().validity();
                assert_eq!(validity, Some(Validity { from, until }), "{year}-{month}-{day}");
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

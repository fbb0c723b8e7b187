//! Tests files, good and bad, and the configurations that are made of them.

use std::sync::Arc;

use waltz_protocol::net::tls::TlsFiles;

use super::identity::names_in;
use super::secured::host_of;
use super::testing::{Authority, load};
use super::*;

fn loaded(files: &TlsFiles) -> Result<Tls, TlsError> {
    Tls::load(files.clone(), ClientCertificates::Required)
}

/// A key that OpenSSL made for this test.
const ON_P_521: &str = "\
-----BEGIN PRIVATE KEY-----
MIHuAgEAMBAGByqGSM49AgEGBSuBBAAjBIHWMIHTAgEBBEIAYgQc9gw8CjMwnqVl
smnVGlKpN5dpc0Ntx0oVXFP9Z1fs7eGOdwQ3/vvU8KoUKHhebdhXPXE5qbB+y7mq
6UyppvKhgYkDgYYABAFgAFoRit3DSniIWyBBJ4/OhZCUxWASZyGwkRjIc72tFJ//
8favR57/k124bJqXVVAUwF8KuKCKKnZeept/oMlS8QHnhufeoi1GJvpHd33bD0qS
Txh883i4bV8OmbHTHvFB8RF0GUH2fzq4FDhNhv0lglXw1aDfIcjxJdDxG7smQzSh
rg==
-----END PRIVATE KEY-----
";

#[test]
fn what_is_wrong_with_a_file_is_told_with_its_name() {
    let authority = Authority::new("ours");
    let good = authority.certificate("node", "localhost");
    assert!(loaded(&good).is_ok());
    let missing = loaded(&TlsFiles::new("/nowhere/ca.pem")).unwrap_err().to_string();
    assert_eq!(missing, "could not read /nowhere/ca.pem");

    let empty = authority.path().join("empty.pem");
    std::fs::write(&empty, "").unwrap();
    let no_authority = loaded(&TlsFiles::new(&empty)).unwrap_err().to_string();
    assert!(no_authority.contains("empty.pem has no usable certificate"), "{no_authority}");
    let no_key = authority.anonymous().certificate(authority.path().join("node.pem"), &empty);
    let no_key = loaded(&no_key).unwrap_err().to_string();
    assert!(no_key.contains("empty.pem has no usable private key"), "{no_key}");

    let other_curve = authority.path().join("p521.key");
    std::fs::write(&other_curve, ON_P_521).unwrap();
    let refused = authority.anonymous().certificate(authority.path().join("node.pem"), other_curve);
    let refused = loaded(&refused).unwrap_err().to_string();
    assert!(refused.contains("p521.key has no usable private key"), "{refused}");
    assert!(refused.contains("P-256 or P-384"), "{refused}");

    authority.certificate("other", "localhost");
    let mixed = authority.path();
    let mixed = authority.anonymous().certificate(mixed.join("node.pem"), mixed.join("other.key"));
    let mixed = loaded(&mixed).unwrap_err().to_string();
    assert!(mixed.contains("other.key can't be used together"), "{mixed}");
}

#[test]
fn certificates_and_keys_are_read_however_they_were_saved() {
    let authority = Authority::new("ours");
    let files = authority.certificate("node", "localhost");
    let names = ["ca.pem", "node.pem", "node.key"].map(|name| authority.path().join(name));
    let clean = names.each_ref().map(|name| std::fs::read_to_string(name).unwrap());
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let saved: [fn(&str) -> String; 5] = [
        |text| format!("\u{feff}{text}"),
        |text| text.replace('\n', "\r\n"),
        |text| text.trim_end().to_owned(),
        |text| format!("\n\n{text}\n \n"),
        |text| text.lines().map(|line| format!("    {line} \n")).collect(),
    ];
    for save in saved {
        for (name, text) in names.iter().zip(&clean) {
            std::fs::write(name, save(text)).unwrap();
        }
        assert!(loaded(&files).is_ok(), "{:?}", save(&clean[1]));
    }
    for (name, text) in names.iter().zip(&clean) {
        std::fs::write(name, utf16(&format!("\u{feff}{text}"))).unwrap();
    }
    assert!(loaded(&files).is_ok(), "UTF-16");
    std::fs::write(&names[0], utf16(&clean[0])).unwrap();
    let refusal = loaded(&files).err().unwrap().to_string();
    assert!(refusal.contains("UTF-16 without a byte order mark"), "{refusal}");
    // Tools write about a certificate above it, in whatever encoding they have.
    let about = [&b"Issuer: O=M\xfcller\n"[..], clean[0].as_bytes()].concat();
    std::fs::write(&names[0], about).unwrap();
    assert!(loaded(&files).is_ok(), "with words above it");
}

#[test]
fn new_files_are_used_and_bad_ones_are_told_once() {
    let authority = Authority::new("ours");
    let tls = load(authority.certificate("node", "localhost"));
    assert!(!tls.reload().unwrap(), "nothing has changed");
    let client = tls.loaded().client;
    let chain = authority.path().join("node.pem");
    std::fs::write(&chain, "no certificate").unwrap();
    assert!(tls.reload().is_err());
    assert!(!tls.reload().unwrap(), "it was told before");
    assert!(Arc::ptr_eq(&client, &tls.loaded().client), "the former stays in use");
    authority.certificate("node", "localhost");
    assert!(tls.reload().unwrap());
    assert!(!Arc::ptr_eq(&client, &tls.loaded().client));
}

#[test]
fn all_names_of_a_certificate_are_its_identity() {
    let authority = Authority::new("ours");
    authority.certificate("node-1", "node-1.example");
    let pem = std::fs::read(authority.path().join("node-1.pem")).unwrap();
    let certificate: rustls::pki_types::CertificateDer<'_> =
        rustls::pki_types::pem::PemObject::from_pem_slice(&pem).unwrap();
    let identity = names_in(&certificate).unwrap();
    let expected = ["node-1", "node-1.example", "spiffe://waltz.example/node-1"];
    assert_eq!(identity, expected.into_iter().collect());
    assert_eq!(names_in(&[1, 2, 3]), None);
}

#[test]
fn hosts_are_told_from_ports() {
    for (address, host) in
        [("localhost:7400", "localhost"), ("[::1]:7400", "::1"), ("10.0.0.1:1", "10.0.0.1")]
    {
        assert_eq!(host_of(address), host);
    }
}

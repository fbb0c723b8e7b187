//! Reads the PEM files, and builds the rustls client and server configurations from them.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use waltz_protocol::net::tls::{CertificateFiles, TlsFiles};
use waltz_protocol::text;
use waltz_protocol::text::secret::Secret;

use super::{ClientCertificates, TlsError, Validity};

/// The files' contents, as clean text.
#[derive(PartialEq, Eq)]
pub(super) struct Material {
    authorities: Vec<u8>,
    certificate: Option<(Vec<u8>, Secret<Vec<u8>>)>,
}

/// What handshakes go by.
#[derive(Clone)]
pub(super) struct Loaded {
    pub(super) client: Arc<ClientConfig>,
    /// There is none without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// The time of this end's certificate, if it has one that tells.
    pub(super) validity: Option<Validity>,
}

/// A certificate and its key, decoded.
type Pair = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Material {
    pub(super) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let authorities = read(&files.authorities)?;
        let certificate = match &files.certificate {
            Some(certificate) => {
                Some((read(&certificate.chain)?, Secret::new(read(&certificate.key)?)))
            }
            None => None,
        };
        Ok(Self { authorities, certificate })
    }

    pub(super) fn load(
        &self,
        files: &TlsFiles,
        clients: ClientCertificates,
    ) -> Result<Loaded, TlsError> {
        let roots = Arc::new(self.roots(&files.authorities)?);
        let pair = match (&self.certificate, &files.certificate) {
            (Some((chain, key)), Some(names)) => {
                Some((decode_pair(chain, key.expose(), names)?, names))
            }
            _ => None,
        };
        let client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .with_root_certificates(roots.clone());
        let Some(((chain, key), names)) = pair else {
            let client = Arc::new(client.with_no_client_auth());
            return Ok(Loaded { client, server: None, validity: None });
        };
        let unfit = |error: rustls::Error| TlsError::Pair {
            chain: names.chain.clone(),
            key: names.key.clone(),
            reason: error.to_string(),
        };
        let validity = Validity::of_chain(&chain);
        let server = self.server(files, clients, roots)?;
        let server = server.with_single_cert(chain.clone(), key.clone_key()).map_err(unfit)?;
        let client = client.with_client_auth_cert(chain, key).map_err(unfit)?;
        Ok(Loaded { client: Arc::new(client), server: Some(Arc::new(server)), validity })
    }

    /// How accepted connections are secured, but for the certificate.
    fn server(
        &self,
        files: &TlsFiles,
        clients: ClientCertificates,
        roots: Arc<RootCertStore>,
    ) -> Result<rustls::ConfigBuilder<ServerConfig, rustls::server::WantsServerCert>, TlsError>
    {
        let provider = provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        let verifier = match clients {
            ClientCertificates::Required => verifier,
            ClientCertificates::Optional => verifier.allow_unauthenticated(),
        };
        let verifier = verifier.build().map_err(|error| TlsError::Content {
            path: files.authorities.clone(),
            what: "certificates of authorities",
            reason: error.to_string(),
        })?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions");
        Ok(server.with_client_cert_verifier(verifier))
    }

    fn roots(&self, path: &Path) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authorities, path)? {
            roots.add(certificate).map_err(|error| TlsError::Content {
                path: path.to_owned(),
                what: "certificate of an authority",
                reason: error.to_string(),
            })?;
        }
        Ok(roots)
    }
}

fn decode_pair(chain: &[u8], key: &[u8], names: &CertificateFiles) -> Result<Pair, TlsError> {
    let chain = certificates(chain, &names.chain)?;
    let wrong = |reason| TlsError::Content { path: names.key.clone(), what: "private key", reason };
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| wrong(pem_problem(&error)))?;
    ring::sign::any_supported_type(&key).map_err(|_| {
        wrong("it has to be RSA, Ed25519, or ECDSA on P-256 or P-384, and not on P-521".to_owned())
    })?;
    Ok((chain, key))
}

fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let wrong =
        |reason: String| TlsError::Content { path: path.to_owned(), what: "certificate", reason };
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => {
            Err(wrong("it holds none in the PEM format".into()))
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(wrong(pem_problem(&error))),
    }
}

/// Describes a PEM error without quoting the file. If a key has lost its line breaks, the line that the library
/// quotes is the whole key.
fn pem_problem(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } | pem::Error::IllegalSectionStart { .. } => {
            "its BEGIN or END line is missing or malformed; each needs a line of its own".to_owned()
        }
        other => other.to_string(),
    }
}

/// Reads a PEM file without the indentation that it may have got in a mail or a configuration.
fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let read = std::fs::read(path);
    let bytes = read.map_err(|source| TlsError::Read { path: path.to_owned(), source })?;
    let text = text::decode_around(&bytes).map_err(|error| TlsError::Content {
        path: path.to_owned(),
        what: "PEM text",
        reason: error.to_string(),
    })?;
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>().into())
}

#[expect(deprecated, reason = "the post-quantum provider needs a long build of aws-lc")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

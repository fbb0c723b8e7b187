//! Builds the connection to an external coordinator (etcd or ZooKeeper) from the settings.

#[cfg(feature = "coordinators")]
use anyhow::Context;
use waltz_admin::values::Coordinator;
#[cfg(feature = "coordinators")]
use waltz_coordinators::{Login, Port, Security};
use waltz_core::io::tls::TlsFiles;
use waltz_runtime::CoordinatorPort;
#[cfg(feature = "coordinators")]
use waltz_runtime_tokio::{ClientCertificates, Tls};

use super::node::Conflict;
use crate::config::{CoordinatorLoginSettings, CoordinatorTlsSettings, Settings};

/// Begins to ask a coordinator, on the node's own loop.
pub(super) type Connect = Box<dyn FnOnce() -> Box<dyn CoordinatorPort> + Send>;

/// How a coordinator outside of the cluster is asked, if there is one.
///
/// # Errors
/// When settings don't go together, or a file can't be used.
#[cfg(feature = "coordinators")]
pub(super) fn outside(settings: &Settings) -> anyhow::Result<Option<Connect>> {
    let mut security = Security::default();
    if let Some(files) = files(&settings.coordinator_tls)? {
        let tls = Tls::load(files, ClientCertificates::Required);
        security = security.with_tls(tls.context("TLS with the coordinator can't be used")?);
    }
    if let Some((user, path)) = login(&settings.coordinator_login)? {
        let login = Login::read(user, path);
        security =
            security.with_login(login.context("the login for the coordinator can't be used")?);
    }
    let Some(Coordinator::Outside(address)) = settings.cluster.coordinator.clone() else {
        return Ok(None);
    };
    let cluster = settings.cluster.name.clone();
    Ok(Some(Box::new(move || Box::new(Port::connect_secured(&address, &cluster, security)))))
}

/// Says that no other coordinator can be asked.
///
/// # Errors
/// When one is to be.
#[cfg(not(feature = "coordinators"))]
pub(super) fn outside(settings: &Settings) -> anyhow::Result<Option<Connect>> {
    match settings.cluster.coordinator {
        Some(Coordinator::Outside(_)) => anyhow::bail!(
            "this program was built without etcd and ZooKeeper; build it with the feature `coordinators`"
        ),
        Some(Coordinator::Nodes(_)) | None => Ok(None),
    }
}

/// Makes sure that what is said of the coordinator goes together.
///
/// # Errors
/// When it does not.
pub(super) fn check(settings: &Settings) -> Result<(), Conflict> {
    let is_secured = files(&settings.coordinator_tls)?.is_some();
    let is_named = login(&settings.coordinator_login)?.is_some();
    match &settings.cluster.coordinator {
        Some(Coordinator::Outside(_)) => Ok(()),
        Some(Coordinator::Nodes(_)) | None if is_secured || is_named => Err(Conflict::new(
            "the sections coordinator_tls and coordinator_login are for etcd and ZooKeeper only: \
             name one with --coordinator (cluster.coordinator), such as etcd://HOST:PORT, or leave \
             them out; the section tls configures TLS between nodes",
        )),
        Some(Coordinator::Nodes(_)) | None => Ok(()),
    }
}

fn files(settings: &CoordinatorTlsSettings) -> Result<Option<TlsFiles>, Conflict> {
    let CoordinatorTlsSettings { authorities, certificate, key } = settings;
    match (authorities, certificate, key) {
        (None, None, None) => Ok(None),
        (Some(authorities), None, None) => Ok(Some(TlsFiles::new(authorities))),
        (Some(authorities), Some(certificate), Some(key)) => {
            Ok(Some(TlsFiles::new(authorities).certificate(certificate, key)))
        }
        (None, Some(_), Some(_)) => Err(Conflict::new(
            "a certificate for the coordinator is set, but TLS to it is off: set its CA \
             certificates with --coordinator-tls-ca (coordinator_tls.authorities)",
        )),
        _ => Err(Conflict::new(
            "--coordinator-tls-cert and --coordinator-tls-key (coordinator_tls.certificate and key) \
             go together: name both, or none",
        )),
    }
}

fn login(
    settings: &CoordinatorLoginSettings,
) -> Result<Option<(&str, &std::path::Path)>, Conflict> {
    match (&settings.user, &settings.password_file) {
        (None, None) => Ok(None),
        (Some(user), Some(path)) => Ok(Some((user, path))),
        _ => Err(Conflict::new(
            "--coordinator-user and --coordinator-password-file (coordinator_login.user and \
             password_file) go together: name both, or none",
        )),
    }
}

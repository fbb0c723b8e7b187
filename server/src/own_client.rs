//! The configuration of the cluster clients inside a node, which the HTTP interface and the archiver use.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use waltz_admin::node::cluster_key;
use waltz_client::{ClientConfig, Partitions, TlsFiles};

use crate::config::Settings;

/// How long such a client waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client of the node that listens here. It mounts nothing, and has no certificate.
pub(crate) fn config(settings: &Settings, node: SocketAddr) -> ClientConfig {
    let advertised = settings.node.advertise.as_ref().map(|address| address.0.clone());
    let here = match node {
        SocketAddr::V4(node) if node.ip().is_unspecified() => {
            SocketAddr::from((Ipv4Addr::LOCALHOST, node.port()))
        }
        SocketAddr::V6(node) if node.ip().is_unspecified() => {
            SocketAddr::from((Ipv6Addr::LOCALHOST, node.port()))
        }
        node => node,
    };
    // A certificate is for the name that others know.
    let addresses = match (&settings.tls.authorities, advertised) {
        (Some(_), Some(advertised)) => vec![advertised],
        (_, advertised) => [here.to_string()].into_iter().chain(advertised).collect(),
    };
    let config = ClientConfig::new(addresses)
        .cluster(cluster_key(&settings.cluster.name))
        .partitions(Partitions::none())
        .connect_timeout(TIMEOUT)
        .mount_timeout(TIMEOUT)
        .request_timeout(TIMEOUT);
    match &settings.tls.authorities {
        Some(authorities) => config.tls(TlsFiles::new(authorities)),
        None => config,
    }
}

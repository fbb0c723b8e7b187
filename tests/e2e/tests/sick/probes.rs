//! Checks that the operators' commands and probes name the sick node.

use anyhow::ensure;
use serde_json::Value;

use crate::cluster::{Cluster, HEALTHY};
use crate::faults::Fault;

/// Checks the metrics, `status`, `verify`, the console, dry runs of drains, and `/readyz`.
pub(crate) async fn check_victim_is_named(cluster: &Cluster) -> anyhow::Result<()> {
    let victim = cluster.victim;
    let series = match cluster.fault {
        Fault::ClientsDropped => format!("waltz_node_blocked_clients{{node=\"{victim}\""),
        _ => format!("waltz_node_sick{{node=\"{victim}\""),
    };
    ensure!(cluster.metrics().await?.contains(&series), "the metrics lack {series}");

    let drain =
        async |node: u32| cluster.waltz(&format!("admin server drain {node} --dry-run")).await;
    let (status, verify, overview, drain, safe_drain) = tokio::try_join!(
        cluster.waltz("status --json"),
        cluster.waltz("admin cluster verify"),
        cluster.overview(),
        drain(HEALTHY),
        drain(victim),
    )?;
    let sick = serde_json::from_slice::<Value>(&status.stdout)?["sick_nodes"].take();
    let mut lines = sick.as_array().into_iter().flatten();
    ensure!(lines.any(|line| line["node"] == victim), "`status` has the sick nodes {sick}");

    let found = String::from_utf8_lossy(&verify.stdout);
    let finding = format!("node {victim} is sick: ");
    ensure!(found.contains(&finding) && !verify.status.success(), "`verify` says:\n{found}");
    ensure!(overview.contains(&finding), "the console gets {overview}");
    let warning = String::from_utf8_lossy(&safe_drain.stderr);
    ensure!(!warning.contains("majority"), "the drain of the victim says: {warning}");

    // A node that only clients can't reach is a working replica, and clients must not be able to make it unready.
    if cluster.fault != Fault::ClientsDropped {
        let warning = String::from_utf8_lossy(&drain.stderr);
        ensure!(warning.contains("no working majority"), "the drain says: {warning}");
        let readiness = cluster.readiness().await?;
        ensure!(readiness.contains("sick"), "/readyz says: {readiness}");
    }
    Ok(())
}

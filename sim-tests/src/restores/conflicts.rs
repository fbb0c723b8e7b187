//! The case in which a client can't read the transaction that its append conflicts with. The server's lock table still
//! has that transaction, so the conflict must be reported as exact.

use anyhow::ensure;
use waltz_client::errors::AppendError;
use waltz_client::{AppendRequest, LockId, Mark, PartitionId, Partitions, Query};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_runtime_sim::Chance;

use super::Scene;
use super::site::Site;

pub(super) async fn perform(scene: &Scene) -> anyhow::Result<()> {
    let site = Site::start(scene, 1, false).await?;
    let client = site.connect(DEFAULT_LOG).await?;
    client.set_partitions(Partitions::All).await?;
    let partition = PartitionId(0);
    let lock = LockId::new("account", 1);
    // The server keeps less than this in memory.
    let request = || AppendRequest::new(vec![0; 1_000]);
    let rival = client.append(partition, request().append_lock(lock)).await?;
    client.append(partition, request()).await?;
    scene
        .world
        .disks()
        .change_quality(&site.hosts[0], |disk| disk.failing_read = Chance::percent(100));
    ensure!(client.fetch(partition, rival).await.is_err(), "transaction {rival} can be read");
    let query = Query::new().lock(lock);
    let answer = client.append_unless(partition, request(), &query, Mark::NONE).await;
    ensure!(
        matches!(answer, Err(AppendError::Conflict { id, exact: true, .. }) if id == rival),
        "an exact conflict with transaction {rival} is reported as {answer:?}"
    );
    Ok(())
}

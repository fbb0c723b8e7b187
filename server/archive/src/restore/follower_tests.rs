//! Tests of two followers that copy into one cluster.

use waltz_client::operator::{Lineage, LogId, LogSettings};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{Mark, NoDatabase, Partitions};
use waltz_core::cluster::ALL_LOGS_OF_COPY;
use waltz_core::id::CreationId;

use super::*;
use crate::{Manifest, ManifestLog, ManifestPartition};

fn empty_log(id: u32, name: &str) -> ManifestLog {
    let partition = ManifestPartition {
        lineage: Lineage::unforked(CreationId(100 + u64::from(id))),
        start: Mark::NONE,
        before: Mark::NONE,
        after: Mark::NONE,
        consumers: [].into(),
    };
    let name = name.to_owned();
    let settings = LogSettings::default();
    ManifestLog { id: LogId(id), name, settings, is_exempt: false, partitions: vec![partition] }
}

async fn publish(archive: &Archive, time: u64, log: &ManifestLog) {
    let manifest = Manifest::new(WallTime(time), vec![empty_log(0, "default"), log.clone()]);
    archive.add_catalog(&manifest).await.unwrap();
    archive.complete(&manifest).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_overtaken_does_not_undo_a_change_of_a_log() {
    let before = empty_log(1, "orders");
    let settings = LogSettings { quota_bytes: Some(1 << 30), ..LogSettings::default() };
    for after in [
        empty_log(1, "audit"),
        ManifestLog { settings, ..before.clone() },
        ManifestLog { is_exempt: true, ..before.clone() },
    ] {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        archive.identify().await.unwrap();
        publish(&archive, 1, &before).await;
        let config = TestClusterConfig { partitions: 1, ..TestClusterConfig::default() };
        let cluster = TestCluster::start_with(config).unwrap();
        let config = cluster.client_config().log(ALL_LOGS_OF_COPY).partitions(Partitions::none());
        let client = cluster.connect(config, NoDatabase::newest()).await.unwrap();
        let timeout = Duration::from_secs(60);
        let options = RestoreOptions { accept_gap: false, timeout, progress: &|_, _| {} };
        let [mut slow, mut fast] = [(); 2].map(|()| Restore::new(client.clone(), options));
        slow.begin_following(&archive).await.unwrap();
        fast.begin_following(&archive).await.unwrap();

        let mut outdated = slow.look_up(&archive, RestoreTime::Newest).await.unwrap();
        publish(&archive, 2, &after).await;
        fast.follow(&archive).await.unwrap();
        let copied = slow.copy(&archive, &mut outdated).await;

        let (_, log) = client.logs().await.unwrap().remove(0);
        let is_exempt = client.terms().await.unwrap().is_exempt(after.id);
        assert_eq!(
            (log.name, log.settings, is_exempt),
            (after.name, after.settings, after.is_exempt)
        );
        assert!(copied.unwrap_err().to_string().contains("has changed since"));
        assert_eq!(logs::differing(&slow.target.asker, &outdated.logs).await.unwrap(), ["orders"]);
        let newest = slow.look_up(&archive, RestoreTime::Newest).await.unwrap();
        assert_eq!(logs::differing(&slow.target.asker, &newest.logs).await.unwrap(), [""; 0]);
        assert!(matches!(slow.follow(&archive).await.unwrap(), FollowRound::Copied(_)));
    }
}

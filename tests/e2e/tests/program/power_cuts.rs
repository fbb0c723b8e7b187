//! Cuts the power of real ext4 file systems under each of the program's writers. Unlike SIGKILL, a cut loses the page
//! cache, so only what was synced survives.
//!
//! Mounting needs root. Without it, the tests print a notice and are skipped.

use std::fs;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use waltz_bench::cluster::{ClusterPlan, LocalCluster, Place};
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::{
    AppendRequest, Client, ClientConfig, HistoryOptions, LockId, Mark, NoDatabase, PartitionId,
    Partitions, Query, TransactionId,
};
use waltz_core::index::TableFile;
use waltz_core::journal::DEFAULT_SEGMENT_BYTES;
use waltz_core::wire::Version;

use super::archive_follow::{append, bounds, log};
use super::restore::{Site, done};
use super::support::{is_long_run, json_lines, wait_until, waltz};
use super::{load, upgrade};
use crate::ext4_disk::Ext4Disk;

const LOADED: PartitionId = PartitionId(0);
const TRIMMED: PartitionId = PartitionId(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The numbers of a test's rounds. Each round ends with a cut.
fn rounds(short: u64) -> Range<u64> {
    0..if is_long_run() { 6 * short } else { short }
}

fn mount(path: PathBuf) -> Option<Ext4Disk> {
    let disk = Ext4Disk::mount(path);
    if disk.is_none() {
        // The test harness would hide `eprintln!`.
        let _ = writeln!(std::io::stderr(), "SKIPPED: only root can mount ext4 on a loop device");
    }
    disk
}

/// Cuts the power of all nodes, and starts them again.
async fn black_out(cluster: &mut LocalCluster, disks: &[Ext4Disk]) {
    disks.iter().for_each(Ext4Disk::cut_power);
    for (index, disk) in disks.iter().enumerate() {
        cluster.kill(index).await.unwrap();
        disk.restore_power();
    }
    for index in 0..disks.len() {
        cluster.restart(index).await.unwrap();
    }
}

async fn connect(cluster: &LocalCluster, partition: PartitionId) -> Client {
    let config =
        ClientConfig::new(cluster.addresses()).partitions(Partitions::from_iter([partition]));
    let config = config.connect_timeout(MINUTE).mount_timeout(MINUTE).request_timeout(MINUTE);
    Client::connect(config, NoDatabase::newest()).await.unwrap()
}

/// Transactions of one round in the partition that is trimmed. Together they fill a journal segment and an index table.
const ROUND: u64 = 1500;
/// Transaction `n` has this many locks, from `n` on.
const LOCKS_EACH: u64 = 100;

async fn append_round(client: &Client, round: u64) {
    let data = bytes::Bytes::from(vec![7; DEFAULT_SEGMENT_BYTES as usize / ROUND as usize]);
    let ids = round * ROUND..(round + 1) * ROUND;
    let request = |id| {
        let locks = (id..id + LOCKS_EACH).map(LockId);
        locks.fold(AppendRequest::new(data.clone()), AppendRequest::append_lock)
    };
    for ids in Vec::from_iter(ids).chunks(100) {
        let appends = ids.iter().map(|id| (*id, client.append(TRIMMED, request(*id))));
        for (id, append) in Vec::from_iter(appends) {
            assert_eq!(append.await, Ok(TransactionId(id)));
        }
    }
}

/// Checks that the index finds the transactions of a lock near the end of a round.
async fn check_index(client: &Client, round: u64) {
    let last = (round + 1) * ROUND - 1;
    let options = HistoryOptions::new().after(Mark::before(TransactionId(round * ROUND)));
    let history = client.history_with(TRIMMED, &Query::new().lock(LockId(last)), options).await;
    let ids = history.unwrap().transactions.into_iter().map(|one| one.id().0);
    assert_eq!(Vec::from_iter(ids), Vec::from_iter(last + 1 - LOCKS_EACH..=last));
}

fn has_index_table(data: &Path) -> bool {
    let mut files = fs::read_dir(data.join("journal")).unwrap().flatten();
    files.any(|file| file.file_name().to_str().and_then(TableFile::parse).is_some())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_its_appends_through_checkpoints_index_files_and_trims() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = mount(directory.path().join("node-1")) else { return };
    let checkpoints = format!("WALTZ_STORAGE__CHECKPOINT_EVERY={DEFAULT_SEGMENT_BYTES}");
    let place = Place { prefix: vec!["env".to_owned(), checkpoints], ..Place::default() };
    let plan = ClusterPlan { places: vec![place], ..load::plan(directory.path(), 1, 2) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let disks = [disk];
    let addresses = cluster.addresses();
    let client = connect(&cluster, TRIMMED).await;
    load::check(addresses.clone(), LOADED, async || {
        for round in rounds(2) {
            append_round(&client, round).await;
            check_index(&client, round).await;
            wait_until(|| has_index_table(disks[0].path()), "an index table is stored");
            let start = Mark::before(TransactionId(round * ROUND));
            client.operate(OperatorRequest::Trim { partition: TRIMMED, start }).await.unwrap();
            load::grow(addresses.clone(), LOADED, 200 * (round % 3)).await;
            black_out(&mut cluster, &disks).await;
            check_index(&client, round).await;
        }
        load::grow(addresses.clone(), LOADED, 200).await;
    })
    .await;
    cluster.stop(MINUTE).await.unwrap();
}

/// The partition has one replica, so a move that drops the old one too early loses it.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_moved_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let disks = ["node-1", "node-2"].map(|node| mount(directory.path().join(node)));
    let Some(disks) = disks.into_iter().collect::<Option<Vec<_>>>() else { return };
    let plan = ClusterPlan { replicas: 1, ..load::plan(directory.path(), 2, 1) };
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let addresses = cluster.addresses();
    let servers = addresses.join(",");
    let replicas = || {
        let status = json_lines(&waltz(["status", "--json", "--server", &servers])).pop()?;
        let members = status["partitions"][0]["members"].as_array()?.iter();
        members.map(|member| member["node"].as_u64()).collect::<Option<Vec<_>>>()
    };
    load::check(addresses.clone(), LOADED, async || {
        for round in rounds(2) {
            load::grow(addresses.clone(), LOADED, 1_000).await;
            let target = if replicas() == Some(vec![1]) { 2 } else { 1 };
            let nodes = vec![NodeId(target)];
            let operator = connect(&cluster, LOADED).await;
            operator
                .operate(OperatorRequest::SetReplicas { partition: LOADED, nodes })
                .await
                .unwrap();
            operator.close().await;
            let has_moved = || replicas() == Some(vec![target.into()]);
            // Every other cut comes during the move.
            if round % 2 == 0 {
                wait_until(has_moved, "the replica has moved");
            }
            black_out(&mut cluster, &disks).await;
            wait_until(has_moved, "the move is finished after the cut");
        }
        load::grow(addresses.clone(), LOADED, 200).await;
    })
    .await;
    cluster.stop(MINUTE).await.unwrap();
}

#[test]
fn a_finished_upgrade_stays_finished() {
    let site = Site::new();
    let Some(disk) = mount(site.path("")) else { return };
    upgrade::unpack("e7d34bb", &site);
    disk.sync();
    for (version, finishes) in
        [(Version::RELEASE_0_1, false), (Version::RELEASE_0_1, true), (Version::NEWEST, false)]
    {
        let nodes = upgrade::start(&site, &[]);
        upgrade::until_all_speak(&nodes[0], version);
        assert_eq!(upgrade::count(&nodes[0], "orders"), 20);
        if finishes {
            done(nodes[0].run(upgrade::UPGRADE));
        }
        disk.cut_power();
        drop(nodes);
        disk.restore_power();
    }
}

#[test]
fn an_archive_keeps_what_the_node_has_trimmed() {
    let site = Site::new();
    let Some(disk) = mount(site.archive("node").into()) else { return };
    fs::remove_dir(disk.path().join("lost+found")).unwrap();
    disk.sync();
    for round in rounds(2) {
        let node = site.archiving("node");
        append(&node, 0, 300);
        wait_until(
            || bounds(&node, 0).0 > 300 * round,
            "new transactions are archived and trimmed",
        );
        disk.cut_power();
        drop(node);
        disk.restore_power();
    }
    let node = site.archiving("node");
    let count = 300 * rounds(2).end;
    site.until_whole("node", count);
    assert_eq!(log(&node, 0).len() as u64, count);
}

#[test]
fn a_backup_is_durable_when_its_command_ends() {
    let site = Site::new();
    let Some(disk) = mount(site.path("backups")) else { return };
    let node = site.plain("node");
    append(&node, 0, 300);
    let backup = disk.path().join("new/whole").display().to_string();
    done(node.run(["backup", "create", "--to", &backup]));
    disk.cut_power();
    disk.restore_power();
    let verified = json_lines(&done(waltz(["backup", "verify", &backup, "--json"])));
    assert_eq!(verified.last().unwrap()["records"], 300, "{verified:?}");
}

//! Tests archiving under load while nodes are killed and the object store has outages.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::time::sleep;
use waltz_bench::cluster::{LocalCluster, Place};
use waltz_client::PartitionId;
use waltz_databases::{Seaweed, ServerTls};

use super::load;
use super::security::Authority;
use super::services::storm;
use super::support::{WALTZ, archiving_prefix, json_lines};

const NODES: u32 = 3;
const PARTITION: PartitionId = PartitionId(0);
/// The store is away during every so many kills.
const KILLS_AN_OUTAGE: usize = 4;
/// Nodes keep less than 64 KiB, and a transaction takes more than its 8 bytes of data.
const MOST_KEPT: u64 = 8 << 10;
/// What a node's journal may take where that is judged: in a long storm, whose transactions are many times as much.
const KEEP: u64 = 1 << 30;
/// From this length on a storm is long.
const LONG: Duration = Duration::from_secs(1800);
const TIMEOUT: Duration = Duration::from_secs(60);

/// The space that the files of a directory take, as far as they are not removed meanwhile.
fn taken(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).unwrap().flatten().filter_map(|file| file.metadata().ok());
    files.map(|file| file.blocks() * 512).sum()
}

/// Every acknowledged transaction is read back, nearly all of them from the archive, which has each once.
#[expect(clippy::print_stdout, reason = "a long run tells how much it has tried")]
async fn weather(url: &str, variables: &[(String, String)], take_away: impl Fn(bool)) {
    let directory = tempfile::tempdir().unwrap();
    let mut plan = load::plan(directory.path(), NODES, 1);
    let prefix = archiving_prefix(variables);
    plan.places = vec![Place { prefix, ..Place::default() }; NODES as usize];
    let is_long = storm() >= LONG;
    let keep = format!("--archive-keep={}B", if is_long { KEEP } else { 64 << 10 });
    let settings =
        [&format!("--archive={url}"), &keep, "--archive-lag=1s", "--archive-batch-for=0s"];
    plan.arguments = settings.map(str::to_owned).into();
    let mut cluster = LocalCluster::start(&plan).await.unwrap();
    let addresses = cluster.addresses();
    let run = |args: &[&str]| -> Output {
        Command::new(WALTZ).args(args).envs(variables.iter().cloned()).output().unwrap()
    };
    let server = format!("--server={}", addresses.join(","));
    let status = || json_lines(&run(&["status", "--json", &server]))[0]["partitions"][0].clone();
    let end = Instant::now() + storm();
    let mut kills = 0;
    let mut most_taken = 0;
    let pace = if is_long { (1 << 10, Duration::from_millis(20)) } else { (8, Duration::ZERO) };
    load::check_paced(addresses.clone(), PARTITION, pace, async || {
        while Instant::now() < end || kills < KILLS_AN_OUTAGE {
            load::grow(addresses.clone(), PARTITION, 3_000).await;
            let is_outage = kills % KILLS_AN_OUTAGE == 1;
            if is_outage {
                take_away(true);
                load::grow(addresses.clone(), PARTITION, 3_000).await;
            }
            let victim = status()["owner"].as_u64().map_or(0, |node| node as usize - 1);
            cluster.kill(victim).await.unwrap();
            kills += 1;
            load::grow(addresses.clone(), PARTITION, 3_000).await;
            let taken = cluster.data_directories().map(|(_, data)| taken(&data.join("journal")));
            most_taken = taken.fold(most_taken, u64::max);
            if is_outage {
                take_away(false);
            }
            cluster.restart(victim).await.unwrap();
        }
    })
    .await;
    assert!(!is_long || most_taken <= KEEP + KEEP / 10, "a journal took {most_taken} bytes");
    let end = Instant::now() + TIMEOUT;
    loop {
        let status = status();
        let archived = json_lines(&run(&["archive", "list", url, "--json"]));
        let kept = status["hwm"].as_u64().zip(status["start"].as_u64()).map(|(to, from)| to - from);
        if let [line] = &archived[..]
            && (&line["last"], &line["doubles"]) == (&status["hwm"], &Value::from(0))
            && kept.is_some_and(|kept| is_long || kept < MOST_KEPT)
        {
            assert_eq!((&line["first"], &line["missing"]), (&0.into(), &Value::Array(vec![])));
            let outages = (kills + 2) / KILLS_AN_OUTAGE;
            let mebibytes = most_taken >> 20;
            println!(
                "{kills} kills, {outages} outages, journals of {mebibytes} MiB at most: {line}"
            );
            break;
        }
        assert!(Instant::now() < end, "{archived:?} of {status}");
        sleep(Duration::from_millis(100)).await;
    }
    let verified = run(&["archive", "verify", url]);
    assert!(verified.status.success(), "{verified:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_has_each_transaction_once() {
    let directory = tempfile::tempdir().unwrap();
    // A link stands for a mount.
    let [disk, empty, archive, next] =
        ["disk", "empty", "archive", "next"].map(|name| directory.path().join(name));
    [&disk, &empty].into_iter().for_each(|made| fs::create_dir(made).unwrap());
    let unmount = |is_away| {
        std::os::unix::fs::symlink(if is_away { &empty } else { &disk }, &next).unwrap();
        fs::rename(&next, &archive).unwrap();
    };
    unmount(false);
    weather(archive.to_str().unwrap(), &[], unmount).await;
    fs::remove_dir(&empty).expect("nothing was written there");
}

#[tokio::test(flavor = "multi_thread")]
async fn seaweedfs_behind_tls_has_each_transaction_once() {
    let Some((store, _authority)) = seaweed() else { return };
    weather("s3://backups/waltz", store.variables(), |is_away| store.hang(is_away).unwrap()).await;
}

/// SeaweedFS with TLS and the bucket `backups`, if it is installed. Its certificates last as long as the authority.
pub(crate) fn seaweed() -> Option<(Seaweed, Authority)> {
    let authority = Authority::new("stores");
    authority.flags("store");
    let [authorities, certificate, key] =
        ["ca.pem", "store.pem", "store.key"].map(|name| authority.path().join(name));
    let tls = ServerTls { authorities, certificate, key };
    Some((Seaweed::start("backups", &tls).unwrap()?, authority))
}

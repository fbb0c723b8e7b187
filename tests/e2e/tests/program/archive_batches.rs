//! Tests batches, the archive objects that many partitions share.

use std::fs;
use std::path::PathBuf;

use super::archive_follow::{append, bounds, log};
use super::restore::{Site, done, order};
use super::support::{assert_fails, json_lines, wait_until, waltz};

fn batches(archive: &str) -> Vec<PathBuf> {
    let files =
        fs::read_dir(format!("{archive}/batches")).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|suffix| suffix == "batch")).collect()
}

#[test]
fn batches_are_read_and_verified_and_end_as_objects_of_their_partitions() {
    let site = Site::new();
    let node = site.archiving("node");
    let archive = site.archive("node");
    append(&node, 0, 1);
    done(node.run(["admin", "partition", "add", "--total=2", "--yes"]));
    for round in 1..=3 {
        (0..2).for_each(|partition| append(&node, partition, 100));
        site.until_whole("node", 1 + 200 * round);
    }
    wait_until(|| bounds(&node, 1).0 > 0, "it is trimmed");
    let all = log(&node, 1);
    assert!(all.len() == 300 && !fs::exists(format!("{archive}/partition-1")).unwrap());
    drop(node);

    let batch = batches(&archive).into_iter().min().unwrap();
    let intact = fs::read(&batch).unwrap();
    for at in [20, intact.len() - 1] {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        fs::write(&batch, damaged).unwrap();
        assert_fails(&waltz(["archive", "verify", &archive]), 1, batch.to_str().unwrap());
    }
    fs::write(&batch, intact).unwrap();

    let node = site.archiving_with("node", &["--archive-batch-for=0s"]);
    wait_until(|| batches(&archive).is_empty(), "the batches are split");
    let listed = json_lines(&done(waltz(["archive", "verify", &archive, "--json"])));
    assert!(listed.len() == 2 && listed.iter().all(|one| one["objects"] == 1), "{listed:?}");
    assert_eq!(log(&node, 1), all);
}

#[test]
fn a_damaged_batch_fails_a_restore_whose_end_no_manifest_records() {
    let site = Site::new();
    let node = site.archiving("node");
    let archive = site.archive("node");
    done(node.run(["admin", "log", "create", "orders", "--partitions=2"]));
    order(&node, "orders", "first");
    site.until_whole("node", 1);
    done(node.run(["admin", "log", "delete", "orders", "--yes"]));

    // Without its index, a batch could have later transactions of any log.
    let intact = batches(&archive).remove(0);
    let name = intact.file_name().unwrap().to_str().unwrap().replace(char::is_numeric, "0");
    fs::write(intact.with_file_name(name), [0; 64]).unwrap();
    assert_fails(&node.run(["restore", &archive, "--log=orders"]), 1, "--accept-gap");
    let other = site.plain("other");
    assert_fails(&other.run(["restore", &archive, "--everything"]), 1, "--accept-gap");
    done(node.run(["restore", &archive, "--log=orders", "--accept-gap"]));
}

#[test]
fn the_requests_of_a_trickle_do_not_grow_with_its_partitions() {
    let site = Site::new();
    let directory = site.archive("bench");
    let output = done(waltz([
        "bench",
        "archive",
        "--json",
        "--history=1K",
        "--trickle=96",
        "--trickle-lag=400ms",
        "--data",
        &directory,
        "--store",
        &directory,
    ]));
    let writes = json_lines(&output)[0]["cost"]["requests_per_hour"]["writes"].as_f64().unwrap();
    // Objects of each partition's own take 34,560. Three nodes take 720 for their batches, and more after a failover.
    assert!((14.0..17_000.0).contains(&writes), "{writes}");
}

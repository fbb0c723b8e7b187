//! Tests the archive that the node has written, and both kinds of backup.

use serde_json::Value;

use super::sample::{OLDEST, Sample, append, feed, finish_upgrade, for_each_sample, until};
use crate::restore::done;
use crate::support::{Node, fed, json_lines, waltz};

/// Verifies an archive or a backup of all logs, and restores it into a new node.
fn restore(sample: &Sample, name: &str) -> Node {
    done(waltz(["archive", "verify", &sample.argument(name)]));
    let node = Node::start(&sample.path(&format!("restored-{name}")), &["--partitions=1"]);
    done(node.run(["restore", &sample.argument(name)]));
    node
}

#[test]
fn the_archive_and_the_backup_restore_all_logs() {
    for_each_sample(OLDEST, async |sample| {
        for name in ["archive", "backup"] {
            let node = restore(sample, name);
            sample.assert_served_by(&node);
            let consumers = json_lines(&done(node.run(["consumer", "list", "--json"])));
            for (name, applied) in [("audit", 14), ("__waltz.kafka.reports", 11)] {
                let is_it = |it: &Value| it["name"] == name && it["applied"] == applied;
                assert!(consumers.iter().any(is_it), "{name} is not in {consumers:?}");
            }
            append(&node, "shop");
        }
    });
}

#[test]
fn the_node_continues_its_archive_without_the_excluded_log() {
    for_each_sample(OLDEST, async |sample| {
        let archived = || {
            let verified = waltz(["backup", "verify", &sample.argument("archive"), "--json"]);
            json_lines(&verified).pop().and_then(|it| it["records"].as_u64())
        };
        let doomed = if sample.release >= [0, 1, 4] { sample.json("doomed-feed").len() } else { 0 };
        let expected = archived().unwrap() + doomed as u64 + 1;

        let mut node = sample.start(&[]);
        finish_upgrade(&node);
        append(&node, "excluded");
        append(&node, "default");
        until(async || archived() >= Some(expected)).await;
        let transactions = feed(&node, "default", 0);
        assert_eq!(node.stop(), Some(0));

        let restored = restore(sample, "archive");
        assert_eq!(feed(&restored, "default", 0), transactions);
        assert_eq!(feed(&restored, "excluded", 0), Vec::<Value>::new());
    });
}

#[test]
fn the_backup_of_one_partition_is_restored() {
    for_each_sample(OLDEST, async |sample| {
        if sample.release >= [0, 2, 0] {
            return;
        }
        let backup = sample.argument("partition.backup");
        done(waltz(["backup", "verify", &backup]));
        let node = Node::start(&sample.path("restored"), &[]);
        done(node.run(["backup", "restore", "--partition=0", "--from", &backup, "--force"]));
        // This restore commits the transactions anew, so their times differ.
        let mut then = sample.json("feeds/default.0");
        for transaction in &mut then {
            transaction.as_object_mut().unwrap().remove("time");
        }
        assert_eq!(fed(&node.run(["feed", "--partition=0", "--data", "--json"])), then);
    });
}

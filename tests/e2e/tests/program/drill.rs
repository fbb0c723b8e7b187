//! A disaster drill against SeaweedFS: a log is deleted by mistake, a standby replaces the lost cluster, and the first
//! region takes over again.

use std::process::{Output, Stdio};

use super::archive_follow::{append, log};
use super::archive_storm::seaweed;
use super::restore::{Follower, Site, assert_refuses_appends, done, order, orders};
use super::support::{Node, assert_fails, bounded_command, json_lines, wait_until};

struct Drill {
    site: Site,
    /// The store's address and keys.
    variables: Vec<(String, String)>,
}

impl Drill {
    fn archiving(&self, name: &str, archive: &str) -> Node {
        let args =
            ["--archive", archive, "--partitions=1", "--archive-keep=all", "--archive-lag=400ms"];
        Node::start_in(&self.variables, &self.site.path(name), &args, Stdio::null())
    }

    fn run(&self, args: &[&str]) -> Output {
        let mut command = bounded_command();
        command.args(args).envs(self.variables.clone()).stdin(Stdio::null()).output().unwrap()
    }

    fn restore(&self, archive: &str, how: &str, node: &Node) -> Output {
        self.run(&["restore", archive, how, "--yes", "--server", &node.address])
    }

    fn until_restorable(&self, archive: &str, logs: u64, transactions: u64) {
        let newest = || json_lines(&self.run(&["backup", "verify", archive, "--json"])).pop();
        let is_there =
            || newest().is_some_and(|it| it["logs"] == logs && it["records"] == transactions);
        wait_until(is_there, &format!("{archive} has {transactions} transactions in {logs} logs"));
    }
}

#[test]
fn a_deleted_log_is_restored_and_a_lost_cluster_fails_over_and_back() {
    let Some((store, _authority)) = seaweed() else { return };
    let drill = Drill { site: Site::new(), variables: store.variables().to_vec() };
    let east = "s3://backups/east";
    let west = "s3://backups/west";
    let east_again = "s3://backups/east-2";
    let primary = drill.archiving("east", east);
    let standby = drill.archiving("west", west);
    done(primary.run(["admin", "log", "create", "orders", "--partitions=2"]));
    append(&primary, 0, 100);
    drill.until_restorable(east, 2, 100);
    let _follower = Follower::start_in(&drill.variables, &standby, east);

    order(&primary, "orders", "the last order");
    let deleted = orders(&primary, "orders");
    done(primary.run(["admin", "log", "delete", "orders", "--yes"]));
    done(drill.restore(east, "--log=orders", &primary));
    assert_eq!((deleted.len(), &orders(&primary, "orders")), (1, &deleted));

    append(&primary, 0, 50);
    wait_until(|| log(&standby, 0).len() == 150, "the standby follows");
    let history = log(&primary, 0);
    drop(primary);
    done(drill.restore(east, "--take-over", &standby));
    assert_eq!(log(&standby, 0), history);
    append(&standby, 0, 25);

    drill.until_restorable(west, 2, 176);
    let rebuilt = drill.archiving("east-2", east_again);
    assert_fails(&drill.restore(east, "--take-over", &rebuilt), 1, "has already taken over");
    append(&standby, 0, 1);
    done(drill.run(&[
        "restore",
        west,
        "--take-over",
        "--yes",
        "--stop-original",
        &standby.address,
        "--server",
        &rebuilt.address,
    ]));
    assert_refuses_appends(&standby, "default", "the cluster is sealed");
    assert_eq!(orders(&rebuilt, "orders"), deleted);
    assert_eq!(log(&rebuilt, 0), log(&standby, 0));
    append(&rebuilt, 0, 1);
    drill.until_restorable(east_again, 2, 178);
    let moved = "s3://backups/moved";
    done(drill.run(&["archive", "move", east_again, "--to", moved]));
    drill.until_restorable(moved, 2, 178);
    for archive in [east, west, moved] {
        done(drill.run(&["archive", "verify", archive]));
    }
}

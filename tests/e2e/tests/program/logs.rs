//! Tests named logs from the command line: each has its own transactions, settings and rights.

use std::path::Path;

use crate::health::{HEALTH, get};
use crate::support::{Node, assert_fails, fed, json_lines, stdout, waltz};

/// The data of what a log's partition holds.
fn read(node: &Node, log: &str, partition: &str) -> Vec<String> {
    let output = node.run(["feed", "--log", log, "--partition", partition, "--data", "--json"]);
    let data = fed(&output).into_iter().map(|record| record["data"].as_str().unwrap().to_owned());
    data.collect()
}

fn append(node: &Node, log: &str, data: &str) {
    let output = node.run(["append", "--log", log, "--partition=1", "--data", data]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn each_log_has_its_own_transactions_until_it_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let archive = archive.display().to_string();
    let node =
        Node::start(&directory.path().join("data"), &["--archive", &archive, "--partitions=4"]);
    let create = ["admin", "log", "create", "orders", "--partitions=2", "--retain-age=30d"];
    assert!(node.run(create).status.success());
    assert_fails(&node.run(create), 1, "orders");
    append(&node, "orders", "an order");
    append(&node, "default", "another thing");
    assert_eq!(read(&node, "orders", "1"), ["an order"]);
    assert_eq!(read(&node, "default", "1"), ["another thing"]);
    assert_eq!(read(&node, "orders", "0"), [""; 0]);
    assert_fails(&node.run(["feed", "--log=payments", "--partition=0"]), 1, "payments");

    // What was archived and trimmed of a log is still there for its readers.
    append(&node, "orders", "another order");
    let trim = ["admin", "partition", "trim", "--log=orders", "--partition=1", "--to=0", "--yes"];
    let trim = [&trim[..], &["--archive", &archive]].concat();
    assert!(node.run::<9>(trim.try_into().unwrap()).status.success());
    assert_eq!(read(&node, "orders", "1"), ["an order", "another order"]);

    let alter = ["admin", "log", "alter", "orders", "--partitions=3", "--quota=1G", "--yes"];
    assert!(node.run(alter).status.success());
    let logs = json_lines(&node.run(["admin", "log", "list", "--json"]));
    assert_eq!((logs.len(), logs[0]["log"].as_str()), (2, Some("default")));
    let [name, partitions, quota] = ["log", "partitions", "quota_bytes"].map(|key| &logs[1][key]);
    assert_eq!((name.as_str(), partitions.as_u64()), (Some("orders"), Some(3)));
    assert_eq!((quota.as_u64(), &logs[1]["retain_seconds"]), (Some(1 << 30), &2_592_000.0.into()));

    let verified = node.run(["admin", "cluster", "verify"]);
    assert!(verified.status.success(), "{verified:?}");

    let unasked = node.run(["admin", "log", "delete", "orders"]);
    assert!(!unasked.status.success(), "nobody was there to say yes");
    assert_eq!(read(&node, "orders", "1"), ["an order", "another order"]);
    assert!(node.run(["admin", "log", "delete", "orders", "--yes"]).status.success());
    assert!(node.run(create).status.success());
    assert_eq!(read(&node, "orders", "1"), [""; 0], "it is another log");
    assert_eq!(read(&node, "default", "1"), ["another thing"]);
}

#[test]
fn a_partition_has_one_name_wherever_people_read_it() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");
    let file = std::fs::File::create(&log).unwrap();
    let node = Node::start_logging(
        &directory.path().join("data"),
        &[HEALTH, "--partitions=4"],
        file.into(),
    );
    assert!(node.run(["admin", "log", "create", "orders", "--partitions=2"]).status.success());
    append(&node, "orders", "an order");
    let trim = ["admin", "partition", "trim", "--log=orders", "--partition=1", "--to=0", "--yes"];
    assert!(node.run(trim).status.success());
    let said = std::fs::read_to_string(&log).unwrap();
    for expected in ["partition=orders/1", "asks to trim partition orders/1 up to 0"] {
        assert!(said.contains(expected), "{said}");
    }
    assert!(!said.contains("partition=16385"), "{said}");
    let metrics = get(&node, "/metrics").1;
    let committed = "waltz_partition_committed_records{partition=\"l1/1\",name=\"orders/1\"} 1\n";
    assert!(metrics.contains(committed), "{metrics}");
    let prefer = ["admin", "server", "prefer", "1", "--partition=all", "--dry-run"];
    let planned = stdout(&node.run(prefer));
    assert!(planned.contains("prefer node 1 for partitions 0-3,orders/0-1"), "{planned}");
    let status = stdout(&node.run(["admin", "server", "list"]));
    assert!(status.contains("0-3,orders/0-1"), "{status}");
}

#[test]
fn disk_commands_print_and_accept_the_names_of_logs() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::start(directory.path(), &[]);
    // The name of the second log looks like the number of the first.
    for log in ["orders", "l1"] {
        assert!(node.run(["admin", "log", "create", log, "--partitions=2"]).status.success());
        append(&node, log, &format!("in {log}"));
    }
    node.stop();
    let data = directory.path().to_str().unwrap();
    for command in ["stats", "index"] {
        let table = stdout(&waltz(["disk", command, data]));
        assert!(table.contains("orders/1") && table.contains("l2/1"), "{table}");
        assert!(!table.contains("l1/1"), "{table}");
    }
    let run =
        |command, partition| waltz(["disk", command, data, "--json", "--partition", partition]);
    assert_eq!(json_lines(&run("records", "orders/1"))[0]["data"], "in orders");
    assert_eq!(json_lines(&run("records", "l2/1"))[0]["data"], "in l1");
    for command in ["records", "index", "dump"] {
        let by_name = json_lines(&run(command, "orders/1"));
        assert!(!by_name.is_empty(), "{command}");
        for number in ["l1/1", "16385"] {
            assert_eq!(json_lines(&run(command, number)), by_name, "{command} {number}");
        }
        let warning = String::from_utf8(run(command, "l1/1").stderr).unwrap();
        assert!(warning.contains("for the log named \"l1\", write l2/1"), "{command}: {warning}");
        assert_fails(&run(command, "payments/1"), 1, "knows no log \"payments\"");
        assert_fails(&run(command, "orders/16385"), 2, "write a partition as");
    }
}

/// Makes a token; the line that nodes know it by.
fn token<const N: usize>(arguments: [&str; N], file: &Path) -> String {
    let made = json_lines(&waltz(arguments)).remove(0);
    std::fs::write(file, made["token"].as_str().unwrap()).unwrap();
    made["line"].as_str().unwrap().to_owned()
}

#[test]
fn a_role_may_be_for_some_logs() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let admin = token(["token", "admin", "--json"], &at("admin"));
    let writer = token(["token", "writer", "--json", "--log", "pay.*"], &at("writer"));
    std::fs::write(at("tokens"), format!("{admin}\n{writer}\n")).unwrap();
    let tokens = format!("--tokens={}", at("tokens").display());
    let node = Node::start(&at("data"), &[&tokens]);
    let [admin, writer] =
        ["admin", "writer"].map(|name| format!("--token-file={}", at(name).display()));
    for name in ["pay.cards", "orders"] {
        let created = node.run(["admin", "log", "create", name, "--partitions=1", &admin]);
        assert!(created.status.success(), "{created:?}");
    }
    let append = |log| node.run(["append", "--log", log, "--partition=0", "--data=text", &writer]);
    let own = append("pay.cards");
    assert!(own.status.success(), "{own:?}");
    let feed = node.run(["feed", "--log=pay.cards", "--partition=0", "--json", &writer]);
    assert_eq!(fed(&feed).len(), 1);
    for log in ["orders", "default"] {
        assert_fails(&append(log), 5, "requires the role");
        let feed = node.run(["feed", "--log", log, "--partition=0", &writer]);
        assert_fails(&feed, 5, "requires the role");
    }
    assert_fails(
        &node.run(["admin", "log", "create", "pay.more", &writer]),
        5,
        "requires the role",
    );
    let refused = waltz(["token", "admin", "--log", "orders"]);
    assert!(!refused.status.success() && refused.stdout.is_empty());
}

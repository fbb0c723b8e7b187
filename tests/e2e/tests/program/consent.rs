//! Tests that nothing which can lose data happens without consent. `http/workers.rs` has the commands for workers.

use crate::restore::done;
use crate::support::{Node, assert_fails, bounded_command, stdout};

const HOLD: &str = "--partition=0 --name=__waltz.entities";

#[test]
fn a_script_has_to_confirm_each_command_that_can_lose_data() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--partitions=1"]);
    let run = |command: &str| {
        let server = format!("--server={}", node.address);
        bounded_command().args(command.split(' ')).arg(server).output().unwrap()
    };
    done(run("admin log create orders --retain-age=7d"));
    done(run("append --partition=0 --data=x"));
    done(run("consumer set --partition=0 --name=audit --applied=none"));
    done(run(&format!("consumer set {HOLD} --applied=none")));

    let refused = run("admin partition trim --partition=0 --to=0 --yes");
    let advice = stdout(&refused) + &String::from_utf8_lossy(&refused.stderr);
    assert!(advice.contains("stores entities") && !advice.contains("consumer remove"), "{advice}");

    for (command, loss) in [
        (&*format!("consumer set {HOLD} --applied=0"), "all entities"),
        (&format!("consumer remove {HOLD}"), "all entities"),
        ("consumer remove --partition=0 --name=audit", "still needs"),
        ("admin log alter orders --retain-bytes=1G", "has no archive"),
        ("admin log alter orders --reset", "has no archive"),
        ("admin log alter orders --partitions=2", "permanently"),
        ("admin log archive orders --off", "is lost"),
    ] {
        let refused = run(command);
        assert_fails(&refused, 1, "add --yes");
        assert_fails(&refused, 1, loss);
        done(run(&format!("{command} --yes")));
    }
    assert_fails(&run("restore --take-over --without-archive"), 1, "add --yes");
    done(run("admin log alter orders --quota=2G"));
}

"""Backups, restores, restarts, the start of commands, and idle processes."""

import contextlib
import subprocess
import time

from logs import filled_node, stored
from measuring import Cost, children_time, nothing, processor_time, row, timed
from processes import PROGRAM, Node, new_folder, new_path, node, program, run, wait_until
from reads import Reader

from waltz import Lock, Match


@row("backup-cluster", 200_000, "rust-feed-events", words=["backup", "create", "--to"])
@row("archive-once", 200_000, "rust-feed-events", words=["archive", "follow", "--once"])
def copy_out(count, words):
    with filled_node("events", count) as source, timed(count, children_time, [source]) as cost:
        source.command(*words, new_folder())
    return cost


@row("restore-cluster", 200_000, "rust-append-1000", kind="events")
@row("restore-cluster-locks", 50_000, "rust-append-1000", kind="write-locks")
def restore_cluster(count, kind):
    with filled_node(kind, count) as source:
        source.command("backup", "create", "--to", backup := new_path())
    with Node("--partitions", 1) as target, timed(count, children_time, [target]) as cost:
        target.command("restore", backup)
    return cost


@row("backup-verify", 200_000, "rust-feed-events")
def backup_verify(count):
    with filled_node("events", count) as source:
        source.command("backup", "create", "--to", backup := new_path())
    with timed(count, children_time, []) as cost:
        run(PROGRAM, "backup", "verify", backup)
    return cost


@row("disk-verify", 200_000, "rust-feed-events")
def disk_verify(count):
    with filled_node("events", count) as own:
        own.process.terminate()
        own.process.wait()
        with timed(count, children_time, []) as cost:
            run(PROGRAM, "disk", "verify", own.data)
    return cost


@row("cli-history", 100_000, "rust-feed-events")
def cli_history(count):
    log = stored("events", count)
    with timed(count, children_time) as cost:
        node().command("history", "--log", log, "order:7")
    return cost


@row("metrics", 1000, unit="partition")
def metrics(partitions):
    with Node("--partitions", partitions, "--health", "127.0.0.1:0") as own:
        own.command("append", "--partition", partitions - 1, "--data", "x")
        with timed(10 * partitions, nothing, [own]) as cost:
            for _ in range(10):
                run(program("curl"), "-sf", "--noproxy", "*", f"{own.listeners['health']}/metrics")
    return cost


@row("node-restart", 200_000, "rust-feed-events")
def node_restart(count):
    """From the start after a kill until the first query is answered."""
    with filled_node("events", count) as own:
        own.kill()
        began = time.monotonic()
        own.start()
        with own.connect() as client:
            client.history(0, Match(locks=[Lock("order", 0)]))
        return Cost(count, 0, processor_time(own.process.pid), time.monotonic() - began)


@row("replica-catch-up", 200_000, "rust-append-1000")
def replica_catch_up(count):
    with filled_node("events", count) as first, Node("--node", 2, "--coordinator", first.address) as second:
        # A node listens before it has joined.
        wait_until(lambda: second.address.encode() in first.command("status", stdout=subprocess.PIPE))
        with timed(count, nothing, [first, second]) as cost:
            first.command("admin", "partition", "assign", "--partition", 0, "--set", "1,2")
    return cost


@row("cli-start-version", 50, "redis-cli-start", unit="start", words=["--version"])
@row("cli-start-append", 50, "redis-cli-start", unit="start", words=["append", "--partition", 0, "--data", "x"])
@row("cli-start-status", 50, "redis-cli-start", unit="start", words=["status"])
def cli_start(count, words):
    with filled_node("plain", 1) as own, timed(count, children_time, [own]) as cost:
        for _ in range(count):
            own.command(*words)
    return cost


@row("py-connect", 200, unit="start")
def py_connect(count):
    with filled_node("plain", 1) as own, timed(count, servers=[own]) as cost:
        for _ in range(count):
            own.connect().close()
    return cost


@row("idle-node", 100, "redis-idle", unit="second")
@row("idle-client", 100, "redis-idle", unit="second", has_client=True)
@row("idle-worker", 100, "redis-idle", unit="partition second", has_client=True, has_worker=True)
def idle(partitions, has_client=False, has_worker=False):
    """A worker watches each partition, so its time counts for each. The time of a node or client must not grow."""
    with Node("--partitions", partitions) as own, contextlib.ExitStack() as stack:
        if has_client:
            client = stack.enter_context(own.connect(callbacks=Reader()))
            client.flush()
        if has_worker:
            client.worker("sweep", events=["job"])(lambda job: None)
        time.sleep(1)
        with timed(2 * partitions if has_worker else 2, servers=[own]) as cost:
            time.sleep(2)
    return cost

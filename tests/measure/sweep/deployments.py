"""What production adds to one plain node: replicas, TLS and an object store."""

import functools
import json
import subprocess

from logs import LARGE, SMALL, filled_node, lines_file
from measuring import children_time, row, timed
from processes import ENVIRONMENT, NUMBERS, Node, free_port, new_folder, new_path, program, run, start, wait_until


@functools.cache
def replicated() -> list[Node]:
    first = Node("--node", 1, "--replicas", 3)
    return [first, *(Node("--node", number, "--coordinator", first.address) for number in (2, 3))]


@functools.cache
def secured() -> list[Node]:
    """A node with TLS. It and its clients have the same certificate."""
    ca_key, ca, key, certificate = (new_path() for _ in range(4))
    new = [program("openssl"), "req", "-x509", "-newkey", "ed25519", "-nodes"]
    run(*new, "-keyout", ca_key, "-out", ca, "-subj", "/CN=authority")
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1,DNS:sweep", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, "-keyout", key, "-out", certificate, "-subj", "/CN=sweep", "-CA", ca, "-CAkey", ca_key, *extensions)
    flags = ["--tls-ca", ca, "--tls-cert", certificate, "--tls-key", key]
    return [Node(*flags, client_flags=flags)]


@row("cli-append-replicated", 300_000, "cli-append", cluster=replicated, data=SMALL)
@row("cli-append-64k-replicated", 1000, "cli-append-64k", cluster=replicated, data=LARGE)
@row("cli-append-tls", 300_000, "cli-append", cluster=secured, data=SMALL)
@row("cli-append-64k-tls", 1000, "cli-append-64k", cluster=secured, data=LARGE)
def cli_append(count, cluster, data):
    first = cluster()[0]
    first.command("append", "--partition", 0, "--data", "x")
    with lines_file(data, count).open("rb") as lines, timed(count, children_time, cluster()) as cost:
        first.command("append", "--partition", 0, "-", stdin=lines)
    return cost


@row("rust-feed-replicated", 500_000, "rust-feed", cluster=replicated, data=SMALL)
@row("rust-feed-tls", 500_000, "rust-feed", cluster=secured, data=SMALL)
@row("rust-feed-64k-tls", 2000, "rust-feed-64k", cluster=secured, data=LARGE)
def rust_feed(count, cluster, data):
    first = cluster()[0]
    appended = first.command("append", "--partition", 0, "--data", "x", "--json", stdout=subprocess.PIPE)
    with lines_file(data, count).open("rb") as lines:
        first.command("append", "--partition", 0, "-", stdin=lines)
    with timed(count, children_time, cluster()) as cost:
        first.command("feed", "--partition", 0, "--after", json.loads(appended)["id"], "--data", "--header", 1)
    return cost


@functools.cache
def object_store() -> dict[str, str]:
    """Starts SeaweedFS with the bucket `sweep`, and returns the environment of a command that uses it."""
    parts = ["s3", "filer", "master", "volume"]
    ports = {f"{part}.{flag}": free_port() for part in parts for flag in ("port", "port.grpc")}
    users = new_path()
    keys = {"accessKey": "key", "secretKey": "secret"}
    users.write_text(json.dumps({"identities": [{"name": "sweep", "credentials": [keys], "actions": ["Admin"]}]}))
    flags = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.peers=none", "-master.telemetry=false", "-s3"]
    flags += ["-master.volumeSizeLimitMB=1024", "-s3.port.iceberg=0", f"-s3.config={users}", f"-dir={new_folder()}"]
    flags += [f"-{name}={port}" for name, port in ports.items()]
    log = new_path()
    with log.open("wb") as output:
        start(program("weed"), "-logtostderr=true", "server", *flags, stdout=output, stderr=output)
    wait_until(lambda: "Start Seaweed S3 API Server" in log.read_text())
    run(program("curl"), "-sf", "--noproxy", "*", "-X", "POST", f"127.0.0.1:{ports['filer.port']}/buckets/sweep/")
    return ENVIRONMENT | {
        "AWS_ENDPOINT": f"http://127.0.0.1:{ports['s3.port']}",
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": keys["accessKey"],
        "AWS_SECRET_ACCESS_KEY": keys["secretKey"],
    }


@row("archive-once-s3", 200_000, "archive-once")
def archive_to_s3(count):
    """The time of the store itself is not counted."""
    environment = object_store()
    with filled_node("events", count) as source, timed(count, children_time, [source]) as cost:
        source.command("archive", "follow", "--once", f"s3://sweep/{next(NUMBERS)}", env=environment)
    return cost


@row("restore-s3", 200_000, "restore-cluster")
def restore_from_s3(count):
    environment, backup = object_store(), f"s3://sweep/{next(NUMBERS)}"
    with filled_node("events", count) as source:
        source.command("backup", "create", "--to", backup, env=environment)
    with Node("--partitions", 1) as target, timed(count, children_time, [target]) as cost:
        target.command("restore", backup, env=environment)
    return cost

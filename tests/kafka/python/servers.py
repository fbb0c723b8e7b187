"""Starts Waltz clusters, a Kafka broker and other programs on loopback, and stops them at the end of a test."""

import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic

import waltz_testkit.nodes

WALTZ = os.environ["WALTZ_TEST_PROGRAM"]
HERE = Path(__file__).resolve().parent
BUILT = HERE.parents[2] / "target/kafka-clients"
JAVA = ["java", "-cp", f"{BUILT}/java/classes:{BUILT}/java/dependency/*"]
# These flags halve the processor time of a short run.
QUICK_JAVA = [*JAVA, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
TIMEOUT = int(os.environ.get("WALTZ_TEST_TIMEOUT", "180"))


def until(look: Callable[[], Any]) -> Any:
    """Returns the first true result."""
    deadline = time.monotonic() + TIMEOUT
    while not (found := look()):
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.05)
    return found


def attempt(*command: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, command)), input=stdin, capture_output=True, encoding="utf-8", timeout=TIMEOUT)


def run(*command: object, stdin: str = "") -> str:
    done = attempt(*command, stdin=stdin)
    assert done.returncode == 0, f"{command}: {done.stdout[-2000:]}{done.stderr[-4000:]}"
    return done.stdout


def kill(process: subprocess.Popen[Any]) -> None:
    with process:
        process.kill()


class Site(ExitStack):
    """A directory, and the ports and processes of one test."""

    def __init__(self, path: Path, program: str = WALTZ) -> None:
        super().__init__()
        self.path, self.program = path, program

    def port(self) -> int:
        """Reserves a port. A server can listen on it, but the system gives it to nobody else."""
        held = self.enter_context(socket.socket())
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("127.0.0.1", 0))
        return held.getsockname()[1]

    def spawn(self, name: str, *command: object) -> subprocess.Popen[bytes]:
        """Starts a program that appends its output to NAME.out and NAME.err."""
        with (self.path / f"{name}.out").open("a") as out, (self.path / f"{name}.err").open("a") as err:
            process = subprocess.Popen(
                list(map(str, command)), stdin=subprocess.PIPE, stdout=out, stderr=err, cwd=self.path
            )
        self.callback(kill, process)
        return process

    def lines(self, file: str) -> list[str]:
        """Returns the complete lines of a file that may still be written."""
        path = self.path / file
        return path.read_text("utf-8", "replace").split("\n")[:-1] if path.exists() else []


class Node(waltz_testkit.nodes.Node):
    """A node with a Kafka listener, an HTTP interface and health checks, each on a reserved port."""

    def __init__(
        self, site: Site, number: int, *flags: str, is_broker: bool = True, open_files: int | None = None
    ) -> None:
        # The flags with which commands authenticate.
        self.login = ""
        self.listen, self.kafka, self.http, self.health = (f"127.0.0.1:{site.port()}" for _ in range(4))
        ports = [f"--http={self.http}", f"--health={self.health}"]
        if is_broker:
            ports.append(f"--kafka={self.kafka}")
        prefix = ["env", "WALTZ_STORAGE__KEEP_FREE=0"]
        if open_files:
            prefix += ["prlimit", f"--nofile={open_files}"]
        super().__init__(
            site.program,
            site.path,
            f"--node={number}",
            *ports,
            *flags,
            name=f"node-{number}",
            listen=self.listen,
            prefix=prefix,
            timeout=TIMEOUT,
        )
        site.callback(self.kill)

    def waltz(self, words: str, stdin: str = "") -> str:
        return run(WALTZ, *f"{words} {self.login}".split(), f"--server={self.listen}", "--timeout=60s", stdin=stdin)

    def json(self, words: str) -> list[Any]:
        return [json.loads(line) for line in self.waltz(f"{words} --json").splitlines()]

    def append(self, log: str, values: str) -> None:
        self.waltz(f"append --log={log} --partition=0 -", "\n".join(values.split()))

    def post(self, transactions: list[dict[str, Any]], atomic: bool = False) -> None:
        body = json.dumps({"transactions": transactions, "atomic": atomic}, ensure_ascii=False)
        results = json.loads(request(f"{self.http}/v1/transactions", body.encode()))["results"]
        assert {result["status"] for result in results} == {201}, results


def request(address: str, body: bytes | None = None) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    asked = urllib.request.Request(f"http://{address}", body, {"Content-Type": "application/json"})
    with direct.open(asked, timeout=TIMEOUT) as answer:
        return answer.read().decode()


def cluster(site: Site, count: int, partitions: int, *flags: str) -> list[Node]:
    """Starts nodes, and waits until every partition and the cluster metadata are on all of them."""
    first = Node(site, 1, f"--partitions={partitions}", f"--replicas={count}", *flags)
    others = [Node(site, number, f"--coordinator={first.listen}", *flags) for number in range(2, count + 1)]
    until(lambda: is_whole(first))
    return [first, *others]


def is_whole(node: Node) -> bool:
    status = json.loads(attempt(WALTZ, "status", "--json", f"--server={node.listen}").stdout or "{}")
    partitions = status.get("partitions", [])
    return (
        bool(partitions)
        and all(one["open"] for one in partitions)
        and all(
            replica["state"] == "joined" and not replica["lag"] for one in partitions for replica in one["replicas"]
        )
        and all(one["record"] == "keeps" for one in status["nodes"] if one["node"] < 1000)
    )


def brokers(nodes: list[Node]) -> str:
    return ",".join(node.kafka for node in nodes)


def real_kafka(site: Site, partitions: int, java: list[str]) -> str:
    """Starts one Kafka broker with the topic `default`, and returns its address."""
    broker, controller = (f"127.0.0.1:{site.port()}" for _ in range(2))
    settings = site.path / "kafka.properties"
    settings.write_text(f"""
        process.roles=broker,controller
        node.id=1
        controller.quorum.voters=1@{controller}
        listeners=PLAINTEXT://{broker},CONTROLLER://{controller}
        controller.listener.names=CONTROLLER
        broker.session.timeout.ms=120000
        log.dirs={site.path}/kafka
        offsets.topic.replication.factor=1
        offsets.topic.num.partitions=1
        offsets.commit.timeout.ms=60000
        group.initial.rebalance.delay.ms=0
        auto.create.topics.enable=false
    """)
    run(*QUICK_JAVA, "kafka.tools.StorageTool", "format", "-t", "waltzComparison0000001", "-c", settings)
    site.spawn("kafka", *java, "-Xmx1g", "kafka.Kafka", settings)
    admin = AdminClient({"bootstrap.servers": broker, "log_level": 0, "reconnect.backoff.max.ms": 200})
    admin.create_topics([NewTopic("default", partitions, 1)], request_timeout=TIMEOUT)["default"].result()
    return broker

"""The yardsticks: the Rust client, Redis Streams, and the bare work."""

import contextlib
import functools
import importlib.util
import json
import socket
import subprocess
import sys
import time

from logs import LARGE, SMALL, length_of, new_log, stored
from measuring import children_time, nothing, row, timed
from processes import NUMBERS, Skipped, free_port, new_folder, node, program, run, start, wait_until


@row("rust-append-1", 10, in_flight=1)
@row("rust-append-64", 10, in_flight=64)
@row("rust-append-1000", 10, in_flight=1000)
def rust_append(tenths, in_flight):
    log = new_log()
    with timed(1, children_time) as cost:
        duration = f"{tenths * 30}ms"
        node().command("bench", "append", "--log", log, "--in-flight", in_flight, "--duration", duration)
    cost.count = length_of(log)
    node().command("admin", "log", "delete", log, "--yes")
    return cost


@row("rust-feed", 500_000, kind="plain")
@row("rust-feed-events", 200_000, kind="events")
@row("rust-feed-64k", 2000, kind="large")
@row("rust-feed-prose", 5000, kind="prose")
def rust_feed(count, kind):
    """No record has this header, so the command loads all data and prints nothing."""
    log = stored(kind, count)
    with timed(count, children_time) as cost:
        node().command("feed", "--log", log, "--partition", 0, "--data", "--header", 1)
    return cost


class Redis:
    """A Redis server that syncs each write before it answers."""

    def __init__(self) -> None:
        try:
            import redis
        except ImportError:
            raise Skipped("needs the packages redis and hiredis") from None
        port = free_port()
        flags = ["--bind", "127.0.0.1", "--port", port, "--dir", new_folder(), "--save", ""]
        flags += ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", 0]
        self.process = start(program("redis-server"), *flags, stdout=subprocess.DEVNULL)
        self.port, self.client = port, redis.Redis("127.0.0.1", port)
        wait_until(
            lambda: (
                b"PONG" in subprocess.run([program("redis-cli"), "-p", str(port), "ping"], capture_output=True).stdout
            )
        )

    def fill(self, stream: str, count: int) -> None:
        for first in range(0, count, 1000):
            commands = self.client.pipeline(transaction=False)
            for _ in range(min(1000, count - first)):
                commands.xadd(stream, {"data": SMALL})
            commands.execute()


redis_server = functools.cache(Redis)


@row("redis-append-1", 2000)
def redis_append(count):
    redis = redis_server()
    with timed(count, servers=[redis]) as cost:
        for _ in range(count):
            redis.client.xadd("single", {"data": SMALL})
    return cost


@row("redis-append-64", 19_200)
def redis_append_connections(count, connections=64):
    """As in `http-append-64`, each connection has one append in flight, and only the server's time counts."""
    redis = redis_server()
    command = b"*5\r\n$4\r\nXADD\r\n$4\r\nmany\r\n$1\r\n*\r\n$4\r\ndata\r\n$%d\r\n%b\r\n" % (len(SMALL), SMALL)
    with contextlib.ExitStack() as stack:
        callers = [stack.enter_context(socket.create_connection(("127.0.0.1", redis.port))) for _ in range(connections)]
        readers = [stack.enter_context(caller.makefile("rb")) for caller in callers]
        with timed(count, nothing, [redis]) as cost:
            for first in range(0, count, connections):
                for caller in callers[: count - first]:
                    caller.sendall(command)
                for reader in readers[: count - first]:
                    assert reader.readline().startswith(b"$") and reader.readline()
    return cost


@row("redis-append-1000", 30_000)
def redis_append_pipelined(count):
    with timed(count, servers=[redis_server()]) as cost:
        redis_server().fill("pipelined", count)
    return cost


@row("redis-page-10", 20_000, limit=10)
@row("redis-page-100", 50_000, limit=100)
def redis_pages(count, limit):
    redis, stream, after = redis_server(), f"stream-{next(NUMBERS)}", b"-"
    redis.fill(stream, count)
    with timed(count, nothing, [redis]) as cost:
        while page := redis.client.xrange(stream, after, count=limit):
            after = b"(" + page[-1][0]
    return cost


@row("redis-worker", 10_000, unit="job")
def redis_worker(count):
    """A consumer group takes eight jobs at a time, and acknowledges them together."""
    redis, stream = redis_server(), f"stream-{next(NUMBERS)}"
    redis.fill(stream, count)
    redis.client.xgroup_create(stream, "sweep", 0)
    with timed(count, servers=[redis]) as cost:
        while taken := redis.client.xreadgroup("sweep", "one", {stream: ">"}, count=8):
            redis.client.xack(stream, "sweep", *(id for id, _ in taken[0][1]))
    return cost


@row("redis-cli-start", 50, unit="start")
def redis_cli(count):
    redis = redis_server()
    with timed(count, children_time, [redis]) as cost:
        for _ in range(count):
            run(program("redis-cli"), "-h", "127.0.0.1", "-p", redis.port, "xadd", "cli", "*", "data", "x")
    return cost


@row("redis-idle", 20, unit="second")
def redis_idle(tenths):
    with timed(tenths / 10, nothing, [redis_server()]) as cost:
        time.sleep(tenths / 10)
    return cost


@row("json-dumps-64k", 1000)
def json_dumps(count):
    """Python's own encoder turns the large record into a JSON string."""
    with timed(count, servers=[]) as cost:
        for _ in range(count):
            json.dumps(LARGE.decode())
    return cost


@row("python-start", 10, unit="start", code="pass")
@row("import-redis", 10, unit="start", code="import redis")
@row("import-waltz", 10, "import-redis", unit="start", code="import waltz")
def python_start(count, code):
    if code == "import redis" and importlib.util.find_spec("redis") is None:
        raise Skipped("needs the package redis")
    with timed(count, children_time, []) as cost:
        for _ in range(count):
            run(sys.executable, "-c", code)
    return cost

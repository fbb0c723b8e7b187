"""The records of the sweep, and logs that are filled with them."""

import contextlib
import functools
from collections import deque
from collections.abc import Callable
from pathlib import Path

from processes import NUMBERS, Node, new_path, node

import waltz
from waltz import Draft, Lock, Match


def json_of_length(length: int) -> bytes:
    item = '{"sku":"A-1042","name":"green tea, 250 g","cents":1250},'
    text = '{"items":[' + (item * ((length - 22) // len(item))).rstrip(",") + '],"note":"'
    return (text.ljust(length - 2, "x") + '"}').encode()


SMALL = json_of_length(100)
LARGE = json_of_length(64 << 10)
PROSE = ("Grüße aus Köln: 注文 17 ist unterwegs.\n" * 430).encode()
LABELS = {"customer": "c-1042", "traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}


def new_log() -> str:
    name = f"log-{next(NUMBERS)}"
    node().command("admin", "log", "create", name, "--partitions", 1)
    length_of(name)
    return name


def length_of(log: str) -> int:
    with node().connect(log) as client:
        return client.end_of(0) + 1


def pipeline(count: int, begin: Callable[[int], waltz.Pending], window=1000) -> None:
    pending = deque()
    for number in range(count):
        pending.append(begin(number))
        if len(pending) >= window:
            pending.popleft().result()
    for one in pending:
        one.result()


def mark_for(number: int) -> int:
    """The newest id that is surely committed when `pipeline` begins the append `number` in a new log."""
    return max(waltz.NOTHING, number - 1000)


def fill(client: waltz.Client, kind: str, count: int) -> None:
    """Appends records of one kind. Each key of `events` and `changes` has 20 records, spread over the log."""
    keys = max(1, count // 20)

    def event(number):
        name = "refunded" if number % 100 == 0 else "ordered"
        return client.append_nowait(0, SMALL, event=name, labels=LABELS, append_locks=[Lock("order", number % keys)])

    def change(key):
        return client.append_nowait(0, "1", event="account", labels={"key.0": key}, append_locks=[Lock("account", key)])

    begin = {
        "plain": lambda _: client.append_nowait(0, SMALL),
        "large": lambda _: client.append_nowait(0, LARGE),
        "prose": lambda _: client.append_nowait(0, PROSE),
        "events": event,
        "write-locks": lambda number: client.append_nowait(
            0, SMALL, write_locks=[Lock("order", number)], at=mark_for(number)
        ),
        "changes": lambda number: change(f"a{number % keys}"),
        "one-account": lambda _: change("a0"),
    }
    pipeline(count, begin[kind], window=64 if kind in ("large", "prose") else 1000)


@functools.cache
def stored(kind: str, count: int) -> str:
    """The name of a log that rows may read, but not change."""
    log = new_log()
    with node().connect(log) as client:
        fill(client, kind, count)
        # The first query builds the index.
        client.history(0, Match(locks=[Lock("order", -1)]))
    return log


def aged_log() -> str:
    """A new log with more locks than a server remembers, so that request names and conditions have to search."""
    log = new_log()
    with node().connect(log) as client:
        fill(client, "write-locks", 70_000)
        client.history(0, Match(locks=[Lock("order", -1)]))
    return log


def lines_file(data: bytes, count: int) -> Path:
    path = new_path()
    path.write_bytes((data + b"\n") * count)
    return path


@contextlib.contextmanager
def filled_node(kind: str, count: int):
    with Node("--partitions", 1) as own:
        with own.connect() as client:
            fill(client, kind, count)
        yield own


def backlog(count: int) -> str:
    log = new_log()
    with node().connect(log) as client:
        for first in range(0, count, 1000):
            drafts = [Draft(SMALL, event="job", labels={"key": str(key)}) for key in range(min(1000, count - first))]
            client.append_group(0, drafts)
    return log

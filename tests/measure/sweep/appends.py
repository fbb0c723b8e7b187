"""Appends through the command, HTTP and Python."""

import asyncio
import contextlib
import functools
import json
import statistics
import subprocess
import time

from http_caller import Http
from logs import LABELS, LARGE, SMALL, aged_log, lines_file, mark_for, new_log, pipeline, stored
from measuring import Cost, children_time, nothing, row, timed
from processes import node, program, start, stop

import waltz
from waltz import Draft, Lock, Match


@row("cli-append", 300_000, "rust-append-1000")
@row("cli-append-64k", 1000, "py-append-64k", data=LARGE)
def cli_append(count, data=SMALL):
    log = new_log()
    with lines_file(data, count).open("rb") as lines, timed(count, children_time) as cost:
        node().command("append", "--log", log, "--partition", 0, "-", stdin=lines)
    return cost


def no_fields(_):
    return {}


def http_name(number):
    return {"request": f"request-{number}"}


def http_lock(number):
    return {"at": number - number % 500, "write": [f"order:{number}"]}


def http_condition(number):
    return {"at": "none", "append": [f"seat:{number}"], "unless": [{"locks": [f"seat:{number}"]}]}


@row("http-append-1", 2000, "rust-append-1")
@row("http-append-1-named", 1000, "http-append-1", fields=http_name, log=aged_log)
@row("http-append-64", 19_200, "rust-append-64", connections=64, bound=4)
@row("http-append-64-named", 6400, "http-append-64", connections=64, fields=http_name, log=aged_log)
@row("http-append-64k", 640, "py-append-64k", connections=16, data=LARGE)
def http_append(count, connections=1, fields=no_fields, data=SMALL, log=new_log):
    log = log()
    bodies = [json.dumps({"data": data.decode(), **fields(number)}).encode() for number in range(count)]
    with contextlib.ExitStack() as stack:
        callers = [stack.enter_context(Http(log)) for _ in range(connections)]
        callers[0].ask("/partitions/0/transactions", b'{"data": ""}')
        with timed(count, nothing) as cost:
            for first in range(0, count, connections):
                for caller, body in zip(callers, bodies[first : first + connections], strict=False):
                    caller.send("/partitions/0/transactions", body)
                for caller in callers[: count - first]:
                    caller.receive()
    return cost


@row("http-batch", 100_000, "rust-append-1000", bound=4)
@row("http-batch-locks", 50_000, "http-batch", fields=http_lock)
@row("http-batch-named", 5000, "http-batch", fields=http_name, log=aged_log, bound=3)
@row("http-batch-unless", 5000, "http-batch", fields=http_condition, log=aged_log, bound=3)
def http_batch(count, fields=no_fields, log=new_log):
    """Each request has 500 transactions."""
    posted = [{"partition": 0, "data": SMALL.decode(), **fields(number)} for number in range(count)]
    bodies = [json.dumps({"transactions": posted[first : first + 500]}).encode() for first in range(0, count, 500)]
    with Http(log()) as caller:
        caller.ask("/partitions/0/transactions", b'{"data": ""}')
        with timed(count, nothing) as cost:
            for body in bodies:
                assert caller.ask("/transactions", body).count(b'"status":201') == min(500, count)
    return cost


def append_plain(client, _):
    return client.append(0, SMALL)


def append_named(client, number):
    return client.append_once(0, f"request-{number}", Draft(SMALL))


def append_unless(client, number):
    locks = [Lock("seat", number)]
    return client.append(0, SMALL, append_locks=locks, unless=Match(locks=locks), at=waltz.NOTHING)


def submit(client, number):
    return client.submit(0, lambda decision: decision.append(SMALL, write_locks=[Lock("order", number)]))


@row("py-append-1", 2000, "redis-append-1", call=append_plain)
@row("py-append-1-named", 1000, "py-append-1", call=append_named, log=aged_log)
@row("py-append-1-unless", 1000, "py-append-1", call=append_unless, log=aged_log)
@row("py-submit-1", 1000, "py-append-1", call=submit)
def py_append(count, call, log=new_log):
    with node().connect(log()) as client, timed(count) as cost:
        for number in range(count):
            call(client, number)
    return cost


def write_locks(count):
    return lambda number: {
        "write_locks": [Lock("order", count * number + one) for one in range(count)],
        "at": mark_for(number),
    }


@row("py-append-1000", 100_000, "rust-append-1000")
@row("py-append-1000-lock", 50_000, "py-append-1000", fields=write_locks(1))
@row("py-append-1000-locks8", 20_000, "py-append-1000", fields=write_locks(8))
@row("py-append-1000-labels", 50_000, "py-append-1000", fields=lambda _: {"event": "ordered", "labels": LABELS})
@row("py-append-1000-draft", 30_000, "py-append-1000", as_draft=True)
@row("py-append-64k", 1000, data=LARGE, window=16)
def py_append_pipelined(count, fields=no_fields, data=SMALL, window=1000, as_draft=False):
    arguments = [fields(number) for number in range(count)]
    with node().connect(new_log()) as client, timed(count) as cost:
        if as_draft:
            pipeline(count, lambda _: client.append_nowait(0, Draft(data)), window)
        else:
            pipeline(count, lambda number: client.append_nowait(0, data, **arguments[number]), window)
    return cost


async def in_tasks(tasks: int, count: int, call) -> None:
    numbers = iter(range(count))

    async def work():
        for number in numbers:
            await call(number)

    await asyncio.gather(*(work() for _ in range(tasks)))


@row("asyncio-append-1", 2000, "py-append-1", tasks=1, call=append_plain)
@row("asyncio-append-64", 30_000, "rust-append-64", tasks=64, call=append_plain)
@row("asyncio-append-64-named", 6400, "asyncio-append-64", tasks=64, call=append_named, log=aged_log)
@row("asyncio-append-64-unless", 6400, "asyncio-append-64", tasks=64, call=append_unless, log=aged_log)
@row("asyncio-submit-64", 6400, "asyncio-append-64", tasks=64, call=submit)
async def asyncio_append(count, tasks, call, log=new_log):
    async with await waltz.connect_async(node().address, log=log()) as client:
        with timed(count) as cost:
            await in_tasks(tasks, count, functools.partial(call, client))
    return cost


@row("http-append-p90", 1500, unit="p90", has_reader=False)
@row("http-append-p90-reader", 1500, "http-append-p90", unit="p90", has_reader=True, bound=2)
def http_append_latency(count, has_reader):
    """The p90 of single appends by the wall clock, while curl reads pages of large records, or does not."""
    pages = f"{node().listeners['http']}/v1/logs/{stored('large', 2000)}/partitions/0/transactions"
    latencies = []
    with Http(new_log()) as caller, contextlib.ExitStack() as stack:
        caller.ask("/partitions/0/transactions", b'{"data": ""}')
        if has_reader:
            urls = f"{pages}?after=[63-1900:64]&limit=64"
            stack.callback(
                stop, start(program("curl"), "-s", "--noproxy", "*", *[urls] * 500, stdout=subprocess.DEVNULL)
            )
        for _ in range(count):
            began = time.monotonic()
            caller.ask("/partitions/0/transactions", b'{"data": "x"}')
            latencies.append(time.monotonic() - began)
    return Cost(1, servers=statistics.quantiles(latencies, n=10)[-1], wall=statistics.fmean(latencies))


@row("py-import", 50_000, "py-append-1000-lock")
@row("py-import-again", 50_000, "py-import", again=True)
def py_import(count, again=False):
    rows = [waltz.Row(key, SMALL, partition=0, event="moved", locks=[Lock("order", key)]) for key in range(count)]
    with node().connect(new_log()) as client:
        if again:
            client.import_rows("orders", rows)
        with timed(count) as cost:
            client.import_rows("orders", rows)
    return cost

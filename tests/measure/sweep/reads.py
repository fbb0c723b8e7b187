"""Feeds, pages, searches and fetches through each interface."""

import contextlib
import json
import time

from http_caller import Http
from logs import SMALL, new_log, stored
from measuring import children_time, nothing, row, timed
from processes import PROGRAM, new_path, node, program, run, start, stop, wait_until

import waltz
from waltz import Lock, Match


@row("cli-feed", 500_000, "rust-feed", kind="plain", flags=["--data"])
@row("cli-feed-json", 500_000, "rust-feed", kind="plain", flags=["--data", "--json"])
@row("cli-feed-events", 200_000, "rust-feed-events", kind="events", flags=["--data"])
@row("cli-feed-64k", 2000, "rust-feed-64k", kind="large", flags=["--data"])
@row("cli-feed-json-64k", 2000, "rust-feed-64k", kind="large", flags=["--data", "--json"])
@row("cli-feed-prose", 5000, "rust-feed-prose", kind="prose", flags=["--data"])
@row("cli-feed-filtered", 200_000, "rust-feed-events", kind="events", flags=["--data", "--event", "refunded"])
@row("cli-feed-last", 200_000, "rust-feed-events", kind="events", flags=["--data", "--header", 1, "--last", 1])
def cli_feed(count, kind, flags):
    """A filtered feed is counted by the records of the whole log."""
    log = stored(kind, count)
    with timed(count, children_time) as cost:
        node().command("feed", "--log", log, "--partition", 0, *flags)
    return cost


@row("http-page-10", 20_000, "redis-page-10", limit=10)
@row("http-page-100", 50_000, "redis-page-100", limit=100, bound=4)
@row("http-page-1000", 200_000, "rust-feed", limit=1000, bound=4)
@row("http-page-64k", 2000, "rust-feed-64k", limit=100, kind="large", bound=6)
@row("http-page-prose", 5000, "rust-feed-prose", limit=100, kind="prose", bound=6)
def http_pages(count, limit, kind="plain"):
    with Http(stored(kind, count)) as caller, timed(count, nothing) as cost:
        mark = "none"
        while mark != str(count - 1):
            page = caller.ask(f"/partitions/0/transactions?after={mark}&limit={limit}")
            mark = json.loads(b"{" + page[page.rindex(b'"mark":') :])["mark"]
    return cost


@row("http-stream", 500_000, "rust-feed", kind="plain", bound=4)
@row("http-stream-events", 200_000, "rust-feed-events", kind="events")
@row("http-stream-64k", 2000, "rust-feed-64k", kind="large", bound=6)
def http_stream(count, kind):
    with Http(stored(kind, count)) as caller, timed(count, nothing) as cost:
        caller.send("/partitions/0/feed", headers="Accept: application/x-ndjson\r\n")
        caller.read_stream_until(count - 1)
    return cost


@row("http-search-text", 200_000, "rust-feed-events", kind="events")
@row("http-search-text-64k", 2000, "rust-feed-64k", kind="large", bound=6)
def http_search(count, kind):
    with Http(stored(kind, count)) as caller, timed(count, nothing) as cost:
        upto = str(count - 1)
        while upto not in (None, "none"):
            upto = json.loads(caller.ask(f"/partitions/0/search?text=coffee&upto={upto}"))["searched"]
    return cost


@row("kcat", 500_000, "rust-feed", kind="plain")
@row("kcat-events", 200_000, "rust-feed-events", kind="events")
@row("kcat-64k", 2000, "rust-feed-64k", kind="large")
def kcat(count, kind):
    """The time of kcat itself is not counted."""
    words = [program("kcat"), "-b", node().listeners["kafka"], "-C", "-t", stored(kind, count), "-c", count, "-q"]
    with timed(count, nothing) as cost:
        run(*words)
    return cost


def data_of(transaction):
    return transaction.data


def fields_of(transaction):
    return transaction.data, transaction.event, transaction.labels, transaction.time


@row("py-feed", 500_000, "rust-feed", kind="plain")
@row("py-feed-fields", 200_000, "rust-feed-events", kind="events", look=fields_of)
@row("py-feed-64k", 2000, "rust-feed-64k", kind="large")
@row("py-feed-filtered", 200_000, "rust-feed-events", kind="events", query=Match(["refunded"]))
@row("py-feed-lazy", 20_000, "py-fetch", kind="plain", lazy=True)
def py_feed(count, kind, look=data_of, **options):
    with node().connect(stored(kind, count)) as client, timed(count) as cost:
        for transaction in client.feed(0, until_now=True, **options):
            look(transaction)
    return cost


@row("asyncio-feed", 500_000, "py-feed")
async def asyncio_feed(count):
    async with await waltz.connect_async(node().address, log=stored("plain", count)) as client:
        with timed(count) as cost:
            async for transaction in await client.feed(0, until_now=True):
                data_of(transaction)
    return cost


class Reader(waltz.Callbacks):
    def position(self, partition):
        return waltz.NOTHING

    def apply(self, transaction):
        data_of(transaction)


class AsyncReader(Reader):
    async def apply(self, transaction):
        data_of(transaction)


class AsyncBatchReader(AsyncReader):
    async def apply_some(self, ready):
        for transaction in ready:
            await self.apply(transaction)
        return len(ready)


@row("py-apply", 200_000, "py-feed")
def py_apply(count):
    log = stored("plain", count)
    with timed(count) as cost, node().connect(log, callbacks=Reader()) as client:
        client.wait_applied(0, count - 1, timeout=120)
    return cost


@row("asyncio-apply", 200_000, "py-apply", reader=AsyncReader, bound=4)
@row("asyncio-apply-some", 200_000, "py-apply", reader=AsyncBatchReader)
async def asyncio_apply(count, reader):
    log = stored("plain", count)
    with timed(count) as cost:
        async with await waltz.connect_async(node().address, log=log, callbacks=reader()) as client:
            await client.wait_applied(0, count - 1, timeout=120)
    return cost


@row("py-history", 2000)
def py_history(keys):
    """Each key has 20 records, and the log grows with the number of keys."""
    with node().connect(stored("events", 100 * keys)) as client, timed(20 * keys) as cost:
        for key in range(keys):
            assert len(client.history(0, Match(locks=[Lock("order", key)])).transactions) == 20
    return cost


@row("http-history", 2000, "py-history")
def http_history(keys):
    """These are other keys than those of `py-history`, so that the node has not cached them."""
    with Http(stored("events", 100 * keys)) as caller, timed(20 * keys, nothing) as cost:
        for key in range(keys, 2 * keys):
            caller.ask(f"/partitions/0/transactions?lock=order:{key}")
    return cost


@row("py-fetch", 2000)
def py_fetch(count):
    with node().connect(stored("events", 100 * count)) as client, timed(count) as cost:
        for number in range(count):
            data_of(client.fetch(0, 100 * number))
    return cost


@row("http-fetch", 2000, "py-fetch")
def http_fetch(count):
    with Http(stored("events", 100 * count)) as caller, timed(count, nothing) as cost:
        for number in range(count):
            caller.ask(f"/partitions/0/transactions/{100 * number + 50}")
    return cost


TAILED = 200


def tail_words(interface: str, log: str) -> list:
    if interface == "native":
        return [PROGRAM, "feed", "--server", node().address, "--log", log, "--partition", 0, "--data", "--follow"]
    if interface == "kafka":
        return [program("kcat"), "-b", node().listeners["kafka"], "-C", "-t", log, "-u", "-q"]
    return [program("curl"), "-sN", "--noproxy", "*", f"{node().listeners['http']}/v1/logs/{log}/partitions/0/feed"]


@row("tail-native", 40, unit="delivery", interface="native")
@row("tail-http", 40, "tail-native", unit="delivery", interface="http")
@row("tail-kcat", 40, "tail-native", unit="delivery", interface="kafka")
def tail(readers, interface):
    """The node's time while that many readers follow 200 appends a second."""
    log, outputs = new_log(), [new_path() for _ in range(readers)]
    with node().connect(log) as client, contextlib.ExitStack() as stack:

        def deliver(text):
            client.append(0, text)
            wait_until(lambda: all(text in output.read_bytes() for output in outputs))

        for output in outputs:
            stack.callback(stop, start(*tail_words(interface, log), stdout=stack.enter_context(output.open("wb"))))
        deliver(b"the-first")
        with timed(readers * TAILED, nothing) as cost:
            for _ in range(TAILED - 1):
                client.append(0, SMALL)
                time.sleep(0.005)
            deliver(b"the-last")
    return cost

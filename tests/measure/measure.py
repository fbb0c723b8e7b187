"""The Python benchmark that compare.py runs. Prints appends or records per second.

Arguments: "threads" or "asyncio", an address, a log, and either "read" or the number of appends in flight and the
duration in seconds.
"""

import asyncio
import sys
import time
from collections import deque

import waltz

DATA = bytes(100)


def append(client: waltz.Client, under_way: int, seconds: int) -> int:
    end, count = time.monotonic() + seconds, 0
    pending = deque(client.append_nowait(0, DATA) for _ in range(under_way))
    while time.monotonic() < end:
        for _ in range(under_way):
            pending.popleft().result()
            pending.append(client.append_nowait(0, DATA))
        count += under_way
    return count


async def append_in_tasks(client: waltz.AsyncClient, under_way: int, seconds: int) -> int:
    end = time.monotonic() + seconds

    async def append_on() -> int:
        count = 0
        while time.monotonic() < end:
            await client.append(0, DATA)
            count += 1
        return count

    return sum(await asyncio.gather(*(append_on() for _ in range(under_way))))


def with_threads(server: str, log: str, load: list[str]) -> float:
    with waltz.connect(server, log=log) as client:
        client.flush()
        began = time.monotonic()
        if load == ["read"]:
            count = sum(len(one.data) for one in client.feed(0, until_now=True)) // len(DATA)
        else:
            count = append(client, *map(int, load))
        return count / (time.monotonic() - began)


async def with_asyncio(server: str, log: str, load: list[str]) -> float:
    async with await waltz.connect_async(server, log=log) as client:
        await client.flush()
        began, size = time.monotonic(), 0
        if load != ["read"]:
            return await append_in_tasks(client, *map(int, load)) / (time.monotonic() - began)
        async for one in await client.feed(0, until_now=True):
            size += len(one.data)
        return size / len(DATA) / (time.monotonic() - began)


if __name__ == "__main__":
    kind, server, log, *load = sys.argv[1:]
    print(with_threads(server, log, load) if kind == "threads" else asyncio.run(with_asyncio(server, log, load)))

"""Registers the rows of the sweep, and measures their processor time."""

import contextlib
import ctypes
import functools
import resource
import time
from collections.abc import Callable
from dataclasses import dataclass

from processes import node

_LIBC = ctypes.CDLL(None)


@dataclass
class Cost:
    """The seconds that `count` units of work took."""

    count: float
    client: float = 0
    servers: float = 0
    wall: float = 0

    @property
    def each(self) -> float:
        return (self.client + self.servers) / self.count


def processor_time(pid: int) -> float:
    """User and system time of a running process, including that of its ended threads."""
    clock = ctypes.c_int()
    if _LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        raise ProcessLookupError(pid)
    return time.clock_gettime(clock.value)


def children_time() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def nothing() -> float:
    return 0


@contextlib.contextmanager
def timed(count, client=time.process_time, servers=None):
    """Measures a block. `client` is the clock of the client, and `servers` are by default the shared node."""
    servers = [node()] if servers is None else servers

    def clocks():
        return client(), sum(processor_time(one.process.pid) for one in servers), time.monotonic()

    cost = Cost(count)
    before = clocks()
    yield cost
    cost.client, cost.servers, cost.wall = (end - start for start, end in zip(before, clocks(), strict=False))


@dataclass
class Row:
    name: str
    size: int
    unit: str
    yardstick: str | None
    bound: float | None
    run: Callable[[int], Cost]


ROWS: dict[str, Row] = {}


def row(name, size, yardstick=None, unit="record", bound=5, **arguments):
    """Registers a function as a row. It is called with a tenth of `size`, and then with `size`.

    `bound` is the highest ratio to the yardstick that passes. It is `None` where the yardstick does less work.
    """

    def register(function):
        ROWS[name] = Row(name, size, unit, yardstick, bound, functools.partial(function, **arguments))
        return function

    return register

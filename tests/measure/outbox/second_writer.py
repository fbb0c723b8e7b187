"""Another program that writes beside the measured service, to accounts of its own."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from instance import ACCOUNTS, Request, Service
from machine import connect
from psycopg_service import transfer_with_outbox

import waltz

_REQUEST = Request(ACCOUNTS + 1, ACCOUNTS + 2)


@contextlib.contextmanager
def writing(client: waltz.Client, service: Service, rate: float) -> Iterator[None]:
    """Makes up to `rate` transfers a second. On Waltz they are plain appends, which the service has to apply."""
    stop = threading.Event()

    def repeat(write: Callable[[], object]) -> None:
        due = time.monotonic()
        while not stop.wait(due - time.monotonic()):
            write()
            due += 1 / rate

    with connect(service.port, service.database) as rows, ThreadPoolExecutor(1) as thread:
        if service.kind == "outbox":
            writer = thread.submit(repeat, lambda: transfer_with_outbox(rows, _REQUEST))
        else:
            writer = thread.submit(repeat, lambda: client.append(service.partition, _REQUEST.encode()))
        try:
            yield
        finally:
            stop.set()
        writer.result()

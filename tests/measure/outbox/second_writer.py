"""Another program that writes beside the measured service, to accounts of its own."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from deployments import Deployment


@contextlib.contextmanager
def writing(deployment: Deployment, rate: float) -> Iterator[None]:
    """Writes up to `rate` times a second."""
    stop = threading.Event()

    def repeat(write: Callable[[], object]) -> None:
        due = time.monotonic()
        while not stop.wait(due - time.monotonic()):
            write()
            due += 1 / rate

    with deployment.other_writer() as write, ThreadPoolExecutor(1) as thread:
        writer = thread.submit(repeat, write)
        try:
            yield
        finally:
            stop.set()
        writer.result()

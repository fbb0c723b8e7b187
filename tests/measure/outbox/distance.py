"""A loopback proxy that adds a millisecond to each round trip to a database."""

import collections
import contextlib
import select
import socket
import threading
import time
from collections.abc import Iterator

DELAY = 0.001


@contextlib.contextmanager
def distant(port: int) -> Iterator[int]:
    """Yields the port of a proxy to `port`."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=_accept, args=(listener, port), daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _accept(listener: socket.socket, port: int) -> None:
    with contextlib.suppress(OSError):
        while True:
            threading.Thread(target=_forward, args=(listener.accept()[0], port), daemon=True).start()


def _forward(client: socket.socket, port: int) -> None:
    """Delays each request from its own arrival, so that pipelined requests share one delay as on a network."""
    delayed = collections.deque[tuple[float, bytes]]()
    with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
        for end in client, server:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            # `poll` would round the timeout up to whole milliseconds.
            timeout = max(0, delayed[0][0] - time.monotonic()) if delayed else None
            for source in select.select([client, server], [], [], timeout)[0]:
                if not (received := source.recv(1 << 16)):
                    return
                if source is client:
                    delayed.append((time.monotonic() + DELAY, received))
                else:
                    client.sendall(received)
            while delayed and delayed[0][0] <= time.monotonic():
                server.sendall(delayed.popleft()[1])

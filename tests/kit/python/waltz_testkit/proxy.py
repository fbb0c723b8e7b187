"""A TCP proxy on loopback, with which tests and measurements inject network faults."""

import collections
import contextlib
import select
import socket
import threading
import time
from collections.abc import Iterator

Address = str | tuple[str, int]
"""The path of a Unix socket, or a host and a port."""


class Connection:
    """The two sockets of a connection through the proxy."""

    def __init__(self, client: socket.socket, address: Address) -> None:
        self.client = client
        self.server = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
        self.silent_until: threading.Event | None = None
        """Once this is assigned, the connection forwards nothing, not even a close. It breaks when the event is set."""

    def drop(self) -> None:
        """Breaks the connection. Its thread then closes both sockets."""
        with contextlib.suppress(OSError):
            self.client.shutdown(socket.SHUT_RDWR)


class Proxy:
    """Forwards each connection to `server` on a thread of its own.

    `delay` holds back each request for that many seconds from its own arrival, so pipelined requests share one delay,
    as they do on a network.

    For faults that depend on the protocol, a subclass overrides `on_accept`, `on_request` or `on_reply`. It must set up
    its own state before it calls this constructor, which starts to accept connections.
    """

    def __init__(self, server: Address, delay: float = 0) -> None:
        self.server = server
        """The address for new connections. Open connections stay where they are, as after a change in DNS."""
        self.closed = threading.Event()
        self._delay = delay
        self._threads: dict[Connection, threading.Thread] = {}
        self._threads_lock = threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        # Closing a listener does not wake a thread that waits for it on every system. A byte on this pair does.
        self._stop_sender, self._stop_receiver = socket.socketpair()
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def on_accept(self, connection: Connection) -> None:
        """Is called for a new connection, before it counts as open and before the server is dialled."""

    def on_request(self, connection: Connection, received: bytes) -> bool:
        """Passes on the bytes that the client has sent. Returning `False` breaks the connection."""
        connection.server.sendall(received)
        return True

    def on_reply(self, connection: Connection, received: bytes) -> None:
        """Passes on the bytes that the server has sent."""
        connection.client.sendall(received)

    def open_connections(self) -> list[Connection]:
        with self._threads_lock:
            return list(self._threads)

    def drop_connections(self) -> int:
        """Breaks all open connections, and returns their number."""
        connections = self.open_connections()
        for connection in connections:
            connection.drop()
        return len(connections)

    def silence_until_closed(self) -> None:
        """The open connections fall silent, as when a firewall forgets them. New connections work."""
        for connection in self.open_connections():
            connection.silent_until = self.closed

    @contextlib.contextmanager
    def silence(self) -> Iterator[None]:
        """The open connections are silent during the block, and break after it. New connections work."""
        connections = self.open_connections()
        assert connections, "there is no connection to silence"
        ended = threading.Event()
        for connection in connections:
            connection.silent_until = ended
        try:
            yield
        finally:
            ended.set()
            for connection in connections:
                connection.drop()

    def close(self) -> None:
        """Breaks all connections, and waits for the proxy's threads. It may be called more than once."""
        with contextlib.suppress(OSError), self._stop_sender:
            self._stop_sender.send(b"\0")
        self._accepting.join()
        self.closed.set()
        with self._threads_lock:
            threads = dict(self._threads)
        for connection, thread in threads.items():
            connection.drop()
            # The thread may be blocked in a send to the server, or in a silence.
            with contextlib.suppress(OSError):
                connection.server.shutdown(socket.SHUT_RDWR)
            if connection.silent_until:
                connection.silent_until.set()
            thread.join()

    def _accept(self) -> None:
        with self._listener, self._stop_receiver:
            while self._stop_receiver not in select.select([self._listener, self._stop_receiver], [], [])[0]:
                client, _ = self._listener.accept()
                address = self.server
                connection = Connection(client, address)
                self.on_accept(connection)
                thread = threading.Thread(target=self._serve, args=(connection, address), daemon=True)
                with self._threads_lock:
                    self._threads[connection] = thread
                thread.start()

    def _serve(self, connection: Connection, address: Address) -> None:
        with contextlib.suppress(OSError), connection.client, connection.server:
            if not connection.silent_until:
                connection.server.connect(address)
                for end in connection.client, connection.server:
                    if end.family == socket.AF_INET:
                        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._forward(connection)
            if connection.silent_until:
                connection.silent_until.wait()
        with self._threads_lock:
            del self._threads[connection]

    def _forward(self, connection: Connection) -> None:
        """Returns when the connection ends or falls silent."""
        # Each request waits here with the time at which it is due.
        requests = collections.deque[tuple[float, bytes]]()
        while True:
            # `poll` would round the timeout up to whole milliseconds.
            timeout = max(0, requests[0][0] - time.monotonic()) if requests else None
            readable = select.select([connection.server, connection.client], [], [], timeout)[0]
            if connection.silent_until:
                return
            if readable:
                source = readable[0]
                if not (received := source.recv(1 << 16)):
                    return
                if source is connection.server:
                    self.on_reply(connection, received)
                else:
                    requests.append((time.monotonic() + self._delay, received))
            while requests and requests[0][0] <= time.monotonic():
                if not self.on_request(connection, requests.popleft()[1]):
                    return

"""A loopback proxy between the consumers and a database server. It injects the network faults."""

import contextlib
import enum
import re
import select
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Protocol

Address = tuple[str, int] | str
"""A TCP address, or the path of a Unix socket."""

_COMMIT = re.compile(rb"\bCOMMIT\b", re.IGNORECASE)


class Cut(enum.Enum):
    BEFORE_COMMIT = "the server never receives the COMMIT"
    AFTER_COMMIT = "the server commits, and the client never receives the reply"


class Decoder(Protocol):
    def statements(self, received: bytes) -> Iterator[bytes]:
        """Consumes the client's next bytes, and yields the statements that they execute."""


class PostgresDecoder:
    """Follows prepared statements, because the JDBC driver prepares its COMMIT once and then sends only the name."""

    def __init__(self) -> None:
        self._buffer = b""
        self._prepared: dict[bytes, bytes] = {}

    def statements(self, received: bytes) -> Iterator[bytes]:
        self._buffer += received
        while len(self._buffer) >= 5:
            # Startup messages have no type byte: they begin with the high byte of their length, which is zero.
            start = 1 if self._buffer[0] else 0
            end = start + int.from_bytes(self._buffer[start : start + 4], "big")
            if len(self._buffer) < end:
                return
            kind, fields = self._buffer[:start], self._buffer[start + 4 : end].split(b"\0", 2)
            self._buffer = self._buffer[end:]
            if kind == b"Q":
                yield fields[0]
            elif kind == b"P":
                self._prepared[fields[0]] = fields[1]
            elif kind == b"B":
                yield self._prepared[fields[1]]


class MySqlDecoder:
    """Sees the text protocol only. No supported driver prepares its COMMIT."""

    _QUERY = b"\x03"

    def __init__(self) -> None:
        self._buffer = b""

    def statements(self, received: bytes) -> Iterator[bytes]:
        self._buffer += received
        while len(self._buffer) >= (end := 4 + int.from_bytes(self._buffer[:3], "little")):
            sequence, payload = self._buffer[3], self._buffer[4:end]
            self._buffer = self._buffer[end:]
            if sequence == 0 and payload.startswith(self._QUERY):
                yield payload[1:]


class Proxy:
    """Forwards each connection on a thread of its own."""

    def __init__(self, server: Address, decoder: Callable[[], Decoder]) -> None:
        self.server = server
        """Where new connections go. Open connections stay where they are, as they do after a change in DNS."""
        self._decoder = decoder
        self._lock = threading.Lock()
        self._clients: set[socket.socket] = set()
        self._next_cut: tuple[Cut, threading.Event] | None = None
        self._awaited_reply: tuple[re.Pattern[bytes], threading.Event] | None = None
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def cut_next_commit(self, cut: Cut) -> threading.Event:
        """Breaks the connection that commits next. The event is set when that has happened."""
        happened = threading.Event()
        with self._lock:
            self._next_cut = cut, happened
        return happened

    def watch_replies(self, pattern: bytes) -> threading.Event:
        """The event is set when a server sends bytes that match, such as the text of an error."""
        seen = threading.Event()
        self._awaited_reply = re.compile(pattern), seen
        return seen

    def drop_connections(self) -> int:
        """Breaks all open connections, and returns their number."""
        with self._lock:
            clients = list(self._clients)
        for client in clients:
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)
        return len(clients)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.drop_connections()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                with self._lock:
                    self._clients.add(client)
                threading.Thread(target=self._serve, args=(client, self.server), daemon=True).start()

    def _serve(self, client: socket.socket, address: Address) -> None:
        family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
        with contextlib.suppress(OSError), client, socket.socket(family) as server:
            server.connect(address)
            for side in (client, server):
                if side.family == socket.AF_INET:
                    side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._forward(client, server)
        with self._lock:
            self._clients.remove(client)

    def _forward(self, client: socket.socket, server: socket.socket) -> None:
        decoder = self._decoder()
        while True:
            source = select.select([server, client], [], [])[0][0]
            if not (received := source.recv(1 << 16)):
                return
            if source is server:
                if (awaited := self._awaited_reply) and awaited[0].search(received):
                    awaited[1].set()
                client.sendall(received)
            elif armed := self._take_cut(list(decoder.statements(received))):
                cut, happened = armed
                if cut is Cut.AFTER_COMMIT:
                    server.sendall(received)
                    server.recv(1)
                happened.set()
                return
            else:
                server.sendall(received)

    def _take_cut(self, statements: list[bytes]) -> tuple[Cut, threading.Event] | None:
        if not any(map(_COMMIT.search, statements)):
            return None
        with self._lock:
            armed, self._next_cut = self._next_cut, None
        return armed

"""A loopback proxy between the consumers and a database server. It injects the network faults."""

import contextlib
import enum
import re
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

import waltz_testkit.proxy
from waltz_testkit.proxy import Connection

_COMMIT = re.compile(rb"\bCOMMIT\b", re.IGNORECASE)
_INSERT = re.compile(rb"INSERT INTO \W?applied", re.IGNORECASE)


class Cut(enum.Enum):
    BEFORE_COMMIT = "the server never receives the COMMIT"
    AFTER_COMMIT = "the server commits, and the client never receives the reply"


class Decoder(Protocol):
    def statements(self, received: bytes) -> Iterator[bytes]:
        """Consumes the client's next bytes, and yields the statements that they execute."""

    def encode(self, query: bytes) -> bytes:
        """The message with which a client would send the query."""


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

    def encode(self, query: bytes) -> bytes:
        return b"Q" + (len(query) + 5).to_bytes(4, "big") + query + b"\0"


class MySqlDecoder:
    """Sees a prepared statement only when it is prepared. No supported driver prepares its COMMIT."""

    _QUERY, _PREPARE = b"\x03", b"\x16"

    def __init__(self) -> None:
        self._buffer = b""

    def statements(self, received: bytes) -> Iterator[bytes]:
        self._buffer += received
        while len(self._buffer) >= (end := 4 + int.from_bytes(self._buffer[:3], "little")):
            sequence, payload = self._buffer[3], self._buffer[4:end]
            self._buffer = self._buffer[end:]
            if sequence == 0 and payload.startswith((self._QUERY, self._PREPARE)):
                yield payload[1:]

    def encode(self, query: bytes) -> bytes:
        return (len(query) + 1).to_bytes(3, "little") + b"\0" + self._QUERY + query


@dataclass
class _Session:
    """What the proxy knows about the database session on one connection."""

    decoder: Decoder
    hides_replies: bool = False
    has_reported: bool = False
    has_inserted: bool = False
    """Whether `apply` has inserted a row since the last commit."""


class Proxy(waltz_testkit.proxy.Proxy):
    """Follows the database's protocol, to inject faults at particular statements."""

    def __init__(self, server: str, decoder: Callable[[], Decoder]) -> None:
        self._decoder = decoder
        self._lock = threading.Lock()
        self._sessions = weakref.WeakKeyDictionary[Connection, _Session]()
        self._next_cut: tuple[Cut, threading.Event] | None = None
        self._awaited_reply: tuple[re.Pattern[bytes], list[str]] | None = None
        self._silence_trigger: tuple[bytes, threading.Event] | None = None
        self._last_message = time.monotonic()
        super().__init__(server)

    def cut_next_commit(self, cut: Cut) -> threading.Event:
        """Breaks the connection that next commits inserted rows. The event is set when that has happened."""
        happened = threading.Event()
        with self._lock:
            self._next_cut = cut, happened
        return happened

    def watch_replies(self, pattern: bytes) -> list[str]:
        """Returns a list that collects the matches in what servers send from now on, such as the text of an error."""
        seen: list[str] = []
        self._awaited_reply = re.compile(pattern), seen
        return seen

    def quiet_for(self) -> float:
        """The seconds since the last message on any connection."""
        return time.monotonic() - self._last_message

    def inject(self, query: str) -> Callable[[], bool]:
        """Sends a query in all open sessions. Drop the connections afterwards.

        The result tells whether each session has sent a watched reply or has ended: a pool may close one at any time.
        """
        connections = set(self.open_connections())
        for connection in connections:
            session = self._sessions[connection]
            session.hides_replies = True
            session.has_reported = False
            with contextlib.suppress(OSError):
                connection.server.sendall(session.decoder.encode(query.encode()))

        def have_all_reported() -> bool:
            still_open = connections.intersection(self.open_connections())
            return all(self._sessions[connection].has_reported for connection in still_open)

        return have_all_reported

    @contextlib.contextmanager
    def silence_after(self, text: str) -> Iterator[None]:
        """The first connection that sends the text falls silent once the server has it, and breaks after the block."""
        ended = threading.Event()
        self._silence_trigger = text.encode(), ended
        try:
            yield
            assert not self._silence_trigger, f"no connection has sent {text!r}"
        finally:
            self._silence_trigger = None
            ended.set()

    def on_accept(self, connection: Connection) -> None:
        self._sessions[connection] = _Session(self._decoder())

    def on_request(self, connection: Connection, received: bytes) -> bool:
        self._last_message = time.monotonic()
        if armed := self._take_cut(self._sessions[connection], received):
            cut, happened = armed
            if cut is Cut.AFTER_COMMIT:
                connection.server.sendall(received)
                connection.server.recv(1)
            happened.set()
            return False
        connection.server.sendall(received)
        if (trigger := self._silence_trigger) and trigger[0] in received:
            connection.silent_until = trigger[1]
            self._silence_trigger = None
        return True

    def on_reply(self, connection: Connection, received: bytes) -> None:
        self._last_message = time.monotonic()
        session = self._sessions[connection]
        if (awaited := self._awaited_reply) and (matches := awaited[0].findall(received)):
            awaited[1].extend(match.decode() for match in matches)
            session.has_reported = True
        if not session.hides_replies:
            connection.client.sendall(received)

    def _take_cut(self, session: _Session, received: bytes) -> tuple[Cut, threading.Event] | None:
        statements = list(session.decoder.statements(received))
        session.has_inserted |= any(map(_INSERT.search, statements))
        if not (session.has_inserted and any(map(_COMMIT.search, statements))):
            return None
        session.has_inserted = False
        with self._lock:
            armed, self._next_cut = self._next_cut, None
        return armed

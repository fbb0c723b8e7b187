"""A TCP relay on loopback whose connections can go silent, as they do when a firewall forgets them."""

import dataclasses
import threading
from typing import Any

from waltz_testkit.proxy import Connection, Proxy


class Relay(Proxy):
    """`store` is the given store, reached through the relay."""

    def __init__(self, store: Any) -> None:
        self.silences_new = False
        self.trigger: bytes | None = None
        """The next connection that sends these bytes goes silent, and the server never receives them."""
        self.triggered = threading.Event()
        self._trigger_lock = threading.Lock()
        super().__init__((store.url.hostname, store.url.port))
        place = f"{store.url.username}@127.0.0.1:{self.port}"
        self.store = dataclasses.replace(store, url=store.url._replace(netloc=place))

    def on_accept(self, connection: Connection) -> None:
        if self.silences_new:
            connection.silent_until = self.closed

    def on_request(self, connection: Connection, received: bytes) -> bool:
        if not self._take_trigger(received):
            return super().on_request(connection, received)
        connection.silent_until = self.closed
        self.triggered.set()
        return True

    def _take_trigger(self, received: bytes) -> bool:
        with self._trigger_lock:
            if self.trigger is None or self.trigger not in received:
                return False
            self.trigger = None
            return True

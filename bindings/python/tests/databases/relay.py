"""A TCP relay on loopback whose connections can go silent, as they do when a firewall forgets them."""

import contextlib
import dataclasses
import select
import socket
import threading
from typing import Any


class Relay:
    """`store` is the given store, reached through the relay."""

    def __init__(self, store: Any) -> None:
        self._server = store.url.hostname, store.url.port
        self._listener = socket.create_server(("127.0.0.1", 0))
        place = f"{store.url.username}@127.0.0.1:{self._listener.getsockname()[1]}"
        self.store = dataclasses.replace(store, url=store.url._replace(netloc=place))
        self.silences_new = False
        self.trigger: bytes | None = None
        """The next connection that sends these bytes goes silent."""
        self.triggered = threading.Event()
        self._peers: dict[socket.socket, socket.socket] = {}
        self._silent: set[socket.socket] = set()
        self._is_open = True
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def silence(self) -> None:
        """Silences the existing connections."""
        self._silent.update(self._peers.copy())

    def close(self) -> None:
        self._is_open = False
        self._thread.join()
        for one in self._listener, *self._peers, *self._silent:
            one.close()

    def _run(self) -> None:
        while self._is_open:
            for ready in select.select([self._listener, *(self._peers.keys() - self._silent)], [], [], 0.05)[0]:
                if ready is self._listener:
                    self._accept()
                elif ready in self._peers and ready not in self._silent:
                    self._forward(ready, self._peers[ready])

    def _accept(self) -> None:
        client, _ = self._listener.accept()
        if self.silences_new:
            self._silent.add(client)
        else:
            server = socket.create_connection(self._server)
            self._peers |= {client: server, server: client}

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            if data := source.recv(65536):
                if self.trigger is not None and self.trigger in data:
                    self.trigger = None
                    self._silent |= {source, target}
                    self.triggered.set()
                else:
                    target.sendall(data)
                return
        for one in source, target:
            self._peers.pop(one).close()

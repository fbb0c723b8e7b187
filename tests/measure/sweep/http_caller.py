"""A minimal HTTP client for the rows that count only the node."""

import socket

from processes import node


class Http:
    """A connection that is kept alive. Its own time is not counted, because any client could take its place."""

    def __init__(self, log: str) -> None:
        self.host = node().listeners["http"]
        self.prefix = f"/v1/logs/{log}"
        host, port = self.host.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb", 1 << 16)

    def send(self, path: str, body: bytes | None = None, headers="") -> None:
        head = f"{'GET' if body is None else 'POST'} {self.prefix}{path} HTTP/1.1\r\nHost: {self.host}\r\n{headers}"
        if body is not None:
            head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        self.socket.sendall(f"{head}\r\n".encode() + (body or b""))

    def receive(self) -> bytes:
        status, length = self.reader.readline(), 0
        while line := self.reader.readline().strip():
            if line.lower().startswith(b"content-length:"):
                length = int(line.split(b":")[1])
        body = self.reader.read(length)
        if not status.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(f"{status.decode().strip()}: {body.decode()}")
        return body

    def ask(self, path: str, body: bytes | None = None) -> bytes:
        self.send(path, body)
        return self.receive()

    def read_stream_until(self, id: int) -> None:
        wanted, tail = f'"id":{id},'.encode(), b""
        while wanted not in tail:
            chunk = self.reader.read1(1 << 20)
            if not chunk:
                raise RuntimeError("the feed has ended early")
            tail = tail[-32:] + chunk

    def __enter__(self) -> Http:
        return self

    def __exit__(self, *_) -> None:
        self.reader.close()
        self.socket.close()

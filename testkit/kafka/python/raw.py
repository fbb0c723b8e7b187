"""Single requests as bytes, for what no client library sends."""

import socket
import struct

from servers import TIMEOUT, Node


def connect(node: Node) -> socket.socket:
    return socket.create_connection(("127.0.0.1", int(node.kafka.split(":")[1])), TIMEOUT)


def framed(key: int, version: int, body: bytes) -> bytes:
    return struct.pack(">ihhih", 10 + len(body), key, version, 1, 0) + body


def exchange(node: Node, frame: bytes) -> bytes:
    """Sends bytes on a new connection, and returns all that comes back."""
    with connect(node) as connection, connection.makefile("rb") as answer:
        connection.sendall(frame)
        connection.shutdown(socket.SHUT_WR)
        return answer.read()


def fetch(connection: socket.socket, topic: str, offsets: list[int]) -> tuple[int, int]:
    """Fetches the first partitions without leader epochs. Returns partition 0's error, and the response's size."""
    head = struct.pack(">iiiibih", -1, 30_000, 1, 1 << 20, 0, 1, len(topic)) + topic.encode()
    partitions = [struct.pack(">iqi", number, offset, 1 << 20) for number, offset in enumerate(offsets)]
    connection.sendall(framed(1, 4, head + struct.pack(">i", len(offsets)) + b"".join(partitions)))
    with connection.makefile("rb") as answer:
        response = answer.read(int.from_bytes(answer.read(4), "big"))
    return struct.unpack_from(">h", response, 22 + len(topic))[0], len(response)

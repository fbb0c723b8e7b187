"""Single requests as bytes, for what no client library sends."""

import socket
import struct

from servers import TIMEOUT, Node


def connect(node: Node, token: str | None = None) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", int(node.kafka.split(":")[1])), TIMEOUT)
    if token:
        assert log_in(connection, token) == bytes(2)
    return connection


def log_in(connection: socket.socket, token: str) -> bytes:
    """Returns the error code, or nothing if the listener closes the connection."""
    call(connection, framed(17, 1, string("PLAIN")))
    return call(connection, framed(36, 0, sized(f"\0user\0{token}".encode())))[:2]


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def framed(key: int, version: int, body: bytes) -> bytes:
    return struct.pack(">ihhih", 10 + len(body), key, version, 1, 0) + body


def exchange(node: Node, frame: bytes) -> bytes:
    """Sends bytes on a new connection, and returns all that comes back."""
    with connect(node) as connection, connection.makefile("rb") as answer:
        connection.sendall(frame)
        connection.shutdown(socket.SHUT_WR)
        return answer.read()


def call(connection: socket.socket, frame: bytes) -> bytes:
    """Sends a request, and returns the response without its header."""
    connection.sendall(frame)
    with connection.makefile("rb") as answer:
        return answer.read(int.from_bytes(answer.read(4), "big"))[4:]


def fetch_request(
    topic: str, offsets: list[int], max_wait: int = 30_000, min_bytes: int = 1, max_bytes: int = 1 << 20
) -> bytes:
    """A fetch of the first partitions, without leader epochs."""
    partitions = [struct.pack(">iqi", number, offset, max_bytes) for number, offset in enumerate(offsets)]
    limits = struct.pack(">iiiib", -1, max_wait, min_bytes, max_bytes, 0)
    return framed(1, 4, limits + array([string(topic) + array(partitions)]))


def fetch(connection: socket.socket, topic: str, offsets: list[int], **limits: int) -> tuple[int, int, int]:
    """Returns partition 0's error, the response's size, and partition 0's high-water mark."""
    response = call(connection, fetch_request(topic, offsets, **limits))
    error, high_water_mark = struct.unpack_from(">hq", response, 18 + len(topic))
    return error, len(response), high_water_mark


def join(connection: socket.socket, group: str, topic: str, padding: int = 0) -> tuple[int, bytes]:
    """Joins with the longest session. Returns the error, and the generation and member id as requests have them."""
    subscription = bytes(2) + array([string(topic)]) + sized(bytes(padding))
    member = string(group) + struct.pack(">i", 1_800_000) + string("") + string("consumer")
    response = call(connection, framed(11, 0, member + array([string("range") + sized(subscription)])))
    error, generation = struct.unpack_from(">hi", response)
    rest = response[6:]
    for _protocol_and_leader in range(2):
        rest = rest[2 + int.from_bytes(rest[:2], "big") :]
    return error, struct.pack(">i", generation) + rest[: 2 + int.from_bytes(rest[:2], "big")]


def sync(connection: socket.socket, group: str, member: bytes) -> int:
    return struct.unpack_from(">h", call(connection, framed(14, 0, string(group) + member + array([]))))[0]


def committed(connection: socket.socket, group: str, topic: str, repeats: int = 1) -> list[tuple[int, int]]:
    """Asks for the offset in partition 0. Returns the listed offset and error, or nothing if no topic is listed."""
    topics = array([string(topic) + array([bytes(4)])] * repeats)
    response = call(connection, framed(9, 2, string(group) + topics))
    if response[:4] == bytes(4):
        return []
    offset, length = struct.unpack_from(">qh", response, 14 + len(topic))
    return [(offset, struct.unpack_from(">h", response, 24 + len(topic) + length)[0])]

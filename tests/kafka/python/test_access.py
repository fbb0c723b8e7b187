"""TLS, tokens, roles, limits and malformed requests."""

import json
import random
import signal
import struct

from clients import commit, consumer, kcat, poll, set_offset
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from raw import connect, exchange, fetch, framed
from servers import TIMEOUT, WALTZ, Node, Site, attempt, cluster, request, run, until


def certificates(site: Site) -> list[str]:
    ca, node = site.path / "ca", site.path / "node"
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    run(*f"{new} -subj /CN=ca -keyout {ca}.key -out {ca}.pem".split())
    leaf = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false"
    run(*f"{new} -subj /CN=127.0.0.1 -keyout {node}.key -out {node}.pem -CA {ca}.pem -CAkey {ca}.key {leaf}".split())
    return [f"--tls-ca={ca}.pem", f"--tls-cert={node}.pem", f"--tls-key={node}.key"]


def test_a_token_gives_its_role_over_tls_until_it_is_revoked(site: Site) -> None:
    roles = ["reader --log=orders", "writer"]
    reader, writer = (json.loads(run(WALTZ, "token", *role.split(), "--json")) for role in roles)
    (site.path / "tokens").write_text(f"{reader['line']}\n{writer['line']}\n")
    tls = certificates(site)
    node = Node(site, 1, *tls, "--partitions=1", "--tls-clients=optional", "--tokens=tokens", "--allow-admin=127.0.0.1")

    def admin(words: str) -> None:
        node.waltz(f"{words} {' '.join(tls)}")

    def login(token: str) -> dict[str, str]:
        sasl = {"sasl.mechanism": "PLAIN", "sasl.username": "waltz", "sasl.password": token}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": f"{site.path}/ca.pem"} | sasl

    def logs(settings: dict[str, str], text: str) -> None:
        with consumer(node.kafka, "refused", settings) as refused:
            refused.subscribe(["orders"])
            until(lambda: text in node.log())

    admin("append --partition=0 --data=secret")
    admin("admin log create orders --partitions=1")
    admin("append --log=orders --partition=0 --data=first")
    limited, full = login(reader["token"]), login(writer["token"])
    logs(login("guess"), "gives no role to this token; ask its operator for another; a Kafka client")
    logs({"security.protocol": "SSL", "ssl.ca.location": f"{site.path}/ca.pem"}, "whose name has a role; a Kafka")
    assert set_offset(node, "mine", "orders", 0, limited) == "OK"
    assert set_offset(node, "mine", "default", 1, limited) == "TOPIC_AUTHORIZATION_FAILED"
    admin("consumer hold --log=orders --group=held")
    assert set_offset(node, "held", "orders", 1, limited) == "GROUP_AUTHORIZATION_FAILED"
    assert set_offset(node, "held", "orders", 1, full) == "OK"
    with consumer(node.kafka, "theirs", full) as theirs, consumer(node.kafka, "theirs", limited) as intruder:
        theirs.subscribe(["default", "orders"])
        assert {poll(theirs).value() for _ in range(2)} == {b"secret", b"first"}
        intruder.subscribe(["orders"])
        assert poll(intruder).error().name() == "GROUP_AUTHORIZATION_FAILED"
        tool = AdminClient({"bootstrap.servers": node.kafka} | limited)
        assert list(tool.list_topics(timeout=TIMEOUT).topics) == ["orders"]
        assert {one.group_id for one in tool.list_consumer_groups().result().valid} == {"mine", "held"}

    errors = []
    with consumer(node.kafka, "mine", limited | {"error_cb": errors.append}) as revoked:
        revoked.assign([TopicPartition("orders", 0)])
        assert poll(revoked).value() == b"first"
        (site.path / "tokens").write_text(writer["line"])
        node.process.send_signal(signal.SIGHUP)
        until(lambda: "its token was revoked" in node.log())
        admin("append --log=orders --partition=0 --data=second")

        def is_refused() -> bool:
            assert all(message.error() for message in revoked.consume(1, 0.1))
            return any("gives no role to this token" in error.str() for error in errors)

        until(is_refused)
    assert reader["token"] not in node.log()


def test_offsets_expire_with_the_certificate_of_the_node(site: Site) -> None:
    admin = json.loads(run(WALTZ, "token", "admin", "--json"))
    (site.path / "tokens").write_text(admin["line"])
    (site.path / "admin").write_text(admin["token"])
    flags = ["--partitions=1", f"--tokens={site.path}/tokens", "--kafka-offsets-retention=1s"]
    refused = attempt(WALTZ, "serve", f"--data={site.path}/data", "--listen=0", "--kafka=0", *flags)
    assert "requires nodes to authenticate" in refused.stderr
    node = Node(site, 1, *flags, *certificates(site), "--tls-clients=optional", "--allow-node=127.0.0.1")
    node.login = f"--tls-ca={site.path}/ca.pem --token-file={site.path}/admin"
    node.append("default", "a")
    node.waltz("consumer set --partition=0 --name=__waltz.kafka.unused --applied=0")
    until(lambda: 'deleted the offsets of Kafka group "unused"' in node.log())


def test_the_listener_is_never_open_by_accident(site: Site) -> None:
    serve = [WALTZ, "serve", f"--data={site.path}/data", "--listen=0"]
    assert "is not on loopback" in attempt(*serve, "--kafka=0.0.0.0:0").stderr
    assert "--tls-clients optional" in attempt(*serve, "--kafka=0", *certificates(site)).stderr


def test_the_groups_of_one_log_cannot_use_up_the_metadata(site: Site) -> None:
    [node] = cluster(site, 1, 50)
    node.waltz("admin log create orders --partitions=50")

    def store(group: int, topic: str) -> str:
        with consumer(node.kafka, str(group)) as reader:
            return commit(reader, [TopicPartition(topic, number, 0, "m" * 2040) for number in range(50)])

    assert [store(group, "default") for group in range(8)] == ["OK"] * 7 + ["INVALID_COMMIT_OFFSET_SIZE"]
    assert "delete groups that are no longer needed" in node.log()
    assert [store(0, "default"), store(0, "orders")] == ["OK"] * 2
    tool = AdminClient({"bootstrap.servers": node.kafka})
    tool.delete_consumer_groups(["1"])["1"].result()
    assert store(7, "default") == "OK"


def test_partitions_that_are_added_one_by_one_do_not_use_up_the_feeds(site: Site) -> None:
    (site.path / "few.toml").write_text("[limits]\nconnections_per_address = 60\n")
    [node] = cluster(site, 1, 50, "--config=few.toml")
    node.post([{"partition": number, "data": "x" * 5000} for number in range(50)])
    with connect(node) as connection:
        assert [count for count in range(50) if fetch(connection, "default", [1] * count + [0])[1] < 5000] == []


def test_the_first_sasl_handshake_takes_bare_credentials(site: Site) -> None:
    made = json.loads(run(WALTZ, "token", "reader", "--json"))
    (site.path / "tokens").write_text(made["line"])
    node = Node(site, 1, "--tokens=tokens")

    def topics(token: str) -> bytes:
        plain = f"\0user\0{token}".encode()
        return exchange(
            node, framed(17, 0, b"\0\5PLAIN") + struct.pack(">i", len(plain)) + plain + framed(3, 0, bytes(4))
        )

    until(lambda: b"default" in topics(made["token"]))
    assert b"default" not in topics("guess")


def test_malformed_requests_close_the_connection_with_a_logged_reason(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    node.append("default", "a")
    for frame, reason in [
        (b"GET / HTTP/1.1\r\n\r\n", "does it use Kafka's protocol"),
        (framed(1, 3, b""), "version 3 of API key 1"),
        (framed(3, 1, b"\x7f\xff\xff\xff"), "more than 65536 items"),
        (framed(3, 1, b"\0\0\0\1\0\7d"), "ends in the middle of a field"),
        (framed(3, 1, b"\0\0\0\1\0\1\xff"), "not UTF-8"),
    ]:
        assert exchange(node, frame) == b""
        assert reason in node.log()
    assert "waltz_kafka_disconnects_total 5" in request(f"{node.health}/metrics")

    # Random fields in every version of every call. Many of these requests reach their handlers.
    chance, answered = random.Random(1), 0
    fields = [b"\0", b"\0\0", b"\0" * 4, b"\xff" * 4, b"\x7f" + b"\xff" * 7, b"\0\1g", b"\0\0\0\1\0\7default\0\0\0\1"]
    for key, oldest, newest in struct.iter_unpack(">hhh", exchange(node, framed(18, 0, b""))[14:]):
        for _ in range(40):
            body = b"".join(chance.choices(fields, k=chance.randrange(8))) + bytes(60)
            answered += bool(exchange(node, framed(key, chance.randint(oldest, newest), body)))
    assert answered > 400
    assert "panicked" not in node.log()
    assert kcat(node.kafka, "-C", "-t", "default", "-e") == ["a"]

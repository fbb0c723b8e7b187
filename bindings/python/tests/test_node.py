"""Settings, access and trims, on a real node. The variable WALTZ_TEST_PROGRAM names the program."""

import socket
import subprocess

import pytest

import waltz


@pytest.fixture
def run(waltz_program):
    def run_command(*arguments):
        return subprocess.run([waltz_program, *arguments], check=True, capture_output=True, text=True).stdout

    return run_command


def test_arguments_win_over_variables_and_these_over_their_file(start_node, run, tmp_path, monkeypatch):
    with start_node() as address:
        run("admin", "log", "create", "orders", "--partitions=2", "--yes", f"--server={address}")
        file = tmp_path / "client.toml"
        file.write_bytes(f'server = "{address}"\r\n\r\nlog = "missing"\r\n'.encode("utf-16"))
        monkeypatch.setenv("WALTZ_CLIENT_CONFIG", str(file))
        monkeypatch.setenv("WALTZ_CLIENT_LOG", "orders")
        with waltz.connect() as orders, waltz.connect(config=file, log="default", mount_timeout=20) as default:
            assert (orders.partitions, default.partitions) == (2, 1)
        with pytest.raises(ValueError, match='there is no setting "sevrer"'):
            waltz.connect(sevrer=address)


def test_a_node_that_does_not_answer_is_named():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{deaf.getsockname()[1]}"
        with pytest.raises(waltz.Unavailable, match=address):
            waltz.connect([address], connect_timeout=0.2)


def test_tls_and_tokens_guard_a_node(start_node, run, tmp_path):
    def openssl(words):
        subprocess.run(["openssl", *words.split()], check=True, capture_output=True, cwd=tmp_path)

    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
    openssl(f"{new} -subj /CN=authority -keyout ca.key -out ca.pem")
    uses = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    openssl(f"{new} -subj /CN=node {uses} -CA ca.pem -CAkey ca.key -keyout node.key -out node.pem")
    token, line = (said.split(": ")[1] for said in run("token", "reader").splitlines())
    tokens = tmp_path / "tokens"
    tokens.write_text(line)
    files = [
        f"--tls-{kind}={tmp_path / name}"
        for kind, name in [("ca", "ca.pem"), ("cert", "node.pem"), ("key", "node.key")]
    ]
    with start_node(*files, "--tls-clients=optional", "--allow-node=node", f"--tokens={tokens}") as address:
        with pytest.raises(waltz.Denied):
            waltz.connect(address, tls_ca=tmp_path / "ca.pem")
        with waltz.connect(address, tls_ca=tmp_path / "ca.pem", token=token) as reader:
            assert reader.end_of(0) == waltz.NOTHING
            with pytest.raises(waltz.Denied):
                reader.append(0, "x")


def test_what_was_trimmed_is_said_to_be(start_node, run):
    with start_node() as address, waltz.connect(address) as client:
        for _ in range(5):
            client.append(0, "x")
        run("admin", "partition", "trim", "--partition=0", "--to=2", "--yes", f"--server={address}")
        with pytest.raises(waltz.Trimmed) as raised:
            list(client.feed(0, until_now=True))
        assert [one.id for one in client.feed(0, raised.value.start, until_now=True)] == [3, 4]

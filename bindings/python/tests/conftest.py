import contextlib
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
from http.client import HTTPConnection

import pytest

import waltz
from waltz.testing import TestCluster, allow_real_cluster
from waltz_testkit.nodes import Node

from .runs import IS_LONG, of_short_run

allow_real_cluster()


def pytest_collection_modifyitems(items):
    if not IS_LONG:
        items[:] = of_short_run(items)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Some tests log lone surrogates, which pytest-xdist can't send to its main process."""
    report = yield
    report.sections = [(title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections]
    return report


@pytest.fixture
def cluster():
    """Most tests make mistakes on purpose, or count the calls of their functions. The others ask for the checks."""
    with TestCluster(partitions=4, checks=False) as started:
        yield started


@pytest.fixture
def client(cluster):
    with waltz.connect(cluster) as connected:
        yield connected


@pytest.fixture
def until():
    def wait(condition):
        deadline = time.monotonic() + 60
        while not condition():
            assert time.monotonic() < deadline, "it did not happen"
            time.sleep(0.005)

    return wait


@pytest.fixture(autouse=True)
def no_thread_is_left(until):
    before = set(threading.enumerate())
    yield
    until(lambda: set(threading.enumerate()) <= before)


@pytest.fixture
def waltz_program():
    return os.environ.get("WALTZ_TEST_PROGRAM") or pytest.skip("WALTZ_TEST_PROGRAM does not name the node's program")


@pytest.fixture
def start_node(waltz_program, tmp_path):
    """`with start_node(*flags) as address` runs a real node."""

    @contextlib.contextmanager
    def start(*flags):
        with Node(waltz_program, tmp_path, *flags) as started:
            yield started.address

    return start


@pytest.fixture
def node(start_node):
    """The address of a real node, which several processes can share."""
    with start_node("--partitions=4") as address:
        yield address


@contextlib.contextmanager
def process_group(command, **options):
    """Runs a command, and finally kills it with all its children."""
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def run_program(tmp_path):
    """Runs source code in a new interpreter, which has to succeed. Returns its standard output and error."""

    def run(source, *arguments):
        (tmp_path / "program.py").write_text(textwrap.dedent(source))
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with process_group([sys.executable, "program.py", *arguments], cwd=tmp_path, **pipes) as process:
            output, errors = process.communicate(timeout=60)
        assert process.returncode == 0, errors
        return output, errors

    return run


WEB_SERVERS = {
    "gunicorn": "gunicorn --preload --workers={workers} --bind=fd://{fd} app:application",
    "gunicorn-gevent": "gunicorn --preload --workers={workers} --bind=fd://{fd} --worker-class=gevent app:application",
    "uwsgi": "uwsgi --master --enable-threads --need-app --processes={workers} --http-socket=fd://{fd} --module=app",
}


@pytest.fixture
def web_server(tmp_path):
    """`with web_server(kind, source) as get` serves the WSGI `application` of a source that is loaded before the fork.

    `get(path)` returns the body of a successful response.
    """

    @contextlib.contextmanager
    def serve(kind, source, workers=2, env=None):
        (tmp_path / "app.py").write_text(textwrap.dedent(source))
        listener = socket.create_server(("127.0.0.1", 0))
        address, fd = listener.getsockname(), listener.fileno()
        program, *arguments = WEB_SERVERS[kind].format(workers=workers, fd=fd).split()
        command = [os.path.join(os.path.dirname(sys.executable), program), *arguments]

        def get(path):
            with contextlib.closing(HTTPConnection(*address, timeout=60)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                body = response.read().decode()
            assert response.status == 200, body
            return body

        # gunicorn puts its control socket into one of these folders.
        variables = {**os.environ, "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path), **(env or {})}
        with listener, process_group(command, cwd=tmp_path, env=variables, pass_fds=[fd], stdin=subprocess.DEVNULL):
            # From now on a request fails at once if the server has died.
            listener.close()
            yield get

    return serve

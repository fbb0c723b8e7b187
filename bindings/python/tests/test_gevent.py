"""Under gevent, every wait lets other greenlets run. Each test has its own interpreter, since patching is global."""

from concurrent.futures import ThreadPoolExecutor

import pytest

PATCH = """
from gevent import monkey
monkey.patch_all()
"""

IMPORTS = """
import gevent, gevent.event, waltz, waltz.testing

cluster = waltz.testing.TestCluster(4, checks=False)
"""


@pytest.mark.parametrize("setup", [PATCH + IMPORTS, IMPORTS + PATCH, IMPORTS], ids=["patched", "late", "unpatched"])
def test_waiting_greenlets_let_others_run(run_program, setup):
    source = """
with waltz.connect(cluster) as client:
    client.flush()
    cluster.suspend_feeds()
    pending, feed = client.append_nowait(1, "x"), client.feed(0)
    waits = [
        gevent.spawn(client.append, 0, "appended"),
        gevent.spawn(lambda: client.submit(2, lambda decision: decision.append("x")).id),
        gevent.spawn(pending.result),
        gevent.spawn(pending.result),
        gevent.spawn(client.flush),
        gevent.spawn(lambda: next(iter(feed)).data),
    ]
    # This greenlet runs again only if none of them blocks the thread.
    gevent.sleep(0)
    assert not any(wait.ready() for wait in waits[:5])
    cluster.resume_feeds()
    print([wait.get() for wait in waits])
"""
    assert run_program(setup + source) == ("[0, 0, 0, 0, None, b'appended']\n", "")


def test_callbacks_run_as_greenlets_and_may_wait(run_program):
    source = """
class Counter(waltz.Callbacks):
    def __init__(self):
        self.values = []

    def position(self, partition):
        return len(self.values) - 1

    def apply(self, transaction):
        gevent.sleep(0)
        self.values.append(int(transaction.data))

def count(decision):
    decision.append(str(len(counter.values)), write_locks=[waltz.Lock("counter", 0)])

counter = Counter()
with waltz.connect(cluster, callbacks=counter, partitions=[0], lazy=True) as client:
    gevent.joinall([gevent.spawn(client.submit, 0, count) for _ in range(30)], raise_error=True)
assert counter.values == list(range(30))
# Nothing of a closed client keeps the hub running.
assert gevent.wait(timeout=30)
"""
    assert run_program(PATCH + IMPORTS + source) == ("", "")


@pytest.mark.parametrize("setup", [PATCH + IMPORTS, IMPORTS + PATCH, IMPORTS], ids=["patched", "late", "unpatched"])
def test_greenlets_open_handles_and_decide_at_once(run_program, setup):
    source = """
class Counter(waltz.Entity):
    kind, total = "counter", 0
    def apply(self, change): self.total += change

def count():
    counters = client.entities(Counter, 1)
    return client.decide([counters["a"], counters["b"]], lambda a, b: ([[1], [1]], a.total + b.total))

with waltz.connect(cluster) as client:
    counting = [gevent.spawn(count) for _ in range(5)]
    assert sorted(it.get() for it in counting) == [0, 2, 4, 6, 8]
assert gevent.wait(timeout=30)
"""
    assert run_program(setup + source) == ("", "")


def test_a_wait_that_is_interrupted_loses_nothing(run_program):
    source = """
client = waltz.connect(cluster)
feed, seen = client.feed(0), []
assert feed.next_batch(0.01) == []
for count in range(1, 100):
    client.append_nowait(0, "x")
    while len(seen) < count:
        with gevent.Timeout(0.0001 * (count % 10), False):
            seen += [one.id for one in feed.next_batch()]
assert seen == list(range(99))
"""
    assert run_program(PATCH + IMPORTS + source) == ("", "")


APPLICATION = """
import gevent.event, os, waltz

class Applied(waltz.Callbacks):
    def position(self, partition):
        return waltz.END

    def apply(self, transaction):
        if transaction.partition == 0:
            with open("applied", "a") as file:
                print(os.getpid(), transaction.id, file=file)

# The worker inherits the greenlets of this client's callbacks. They must not apply anything there.
inherited = waltz.connect(callbacks=Applied())
inherited.flush()
own = None
is_reading = gevent.event.Event()

def application(environ, start_response):
    global own
    if environ["PATH_INFO"] == "/read":
        own = waltz.connect(callbacks=Applied())
        own.flush()
        feed = own.feed(0)
        is_reading.set()
        body = next(iter(feed)).data
    else:
        is_reading.wait()
        own.submit(0, lambda decision: decision.append("written"))
        body = b"%d" % os.getpid()
    start_response("200 OK", [])
    return [body]
"""


def test_one_gevent_worker_of_gunicorn_serves_requests_that_wait_for_each_other(web_server, node, tmp_path):
    server = web_server("gunicorn-gevent", PATCH + APPLICATION, workers=1, env={"WALTZ_CLIENT_SERVER": node})
    with server as get, ThreadPoolExecutor(2) as pool:
        read, worker = pool.map(get, ["/read", "/write"])
    assert read == "written"
    assert (tmp_path / "applied").read_text().splitlines().count(f"{worker} 0") == 1

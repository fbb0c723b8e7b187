"""A forked child never uses what it has inherited, and can connect by itself."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import waltz

# Defines `misuse`, which names the inherited objects that did not refuse, and `release`, which drops them all.
PARENT = """
import gc, os, waltz, waltz.testing

cluster = waltz.testing.TestCluster(checks=False)
client, suspended = waltz.connect(), waltz.connect(cluster)
for _ in range(3):
    client.append(1, "before the fork")
lazy = client.feed(1, lazy=True).next_batch()[0]
feed = client.feed(1)
next(iter(feed))
suspended.flush()
cluster.suspend_feeds()
pending = suspended.append_nowait(0, "in flight")

class Counter(waltz.Entity):
    kind = "counter"
    def apply(self, change): pass

counters = client.entities(Counter, 1)
counters.read("a")

def misuse():
    calls = {
        "entities": lambda: client.entities(Counter, 1),
        "read": lambda: counters.read("a"),
        "decide": lambda: client.decide([counters["a"]], lambda _: ([[1]], None)),
        "append": lambda: client.append(0, "inherited"),
        "append_nowait": lambda: client.append_nowait(0, "inherited"),
        "submit": lambda: client.submit(0, lambda decision: decision.append("inherited")),
        "flush": lambda: client.flush(),
        "iterate": lambda: next(iter(feed)),
        "next_batch": lambda: feed.next_batch(),
        "data": lambda: lazy.data,
        "result": lambda: pending.result(),
        "done": lambda: pending.done(),
        "cluster": lambda: waltz.connect(cluster),
    }
    accepted = []
    for name, call in calls.items():
        try:
            call()
            accepted.append(name)
        except waltz.Closed as error:
            assert "connect after the fork" in str(error)
    return accepted

def release():
    global cluster, client, suspended, lazy, feed, pending, counters
    with cluster, client, suspended, feed:
        pass
    del cluster, client, suspended, lazy, feed, pending, counters
    gc.collect()
"""

APPLICATION = """
@waltz.PerProcess
def own_client():
    assert misuse() == []
    release()
    return waltz.connect()

def application(environ, start_response):
    id = own_client.get().append(0, environ["PATH_INFO"])
    start_response("200 OK", [])
    return [b"%d" % id]
"""


@pytest.mark.parametrize("server", ["gunicorn", "gunicorn-gevent", "uwsgi"])
def test_workers_of_a_web_server_refuse_inherited_objects_and_connect_again(server, web_server, node):
    paths = [f"/{number}" for number in range(40)]
    with web_server(server, PARENT + APPLICATION, env={"WALTZ_CLIENT_SERVER": node}) as get:
        with ThreadPoolExecutor(4) as pool:
            ids = list(map(int, pool.map(get, paths)))
        with waltz.connect(node) as client:
            logged = {one.id: one.data.decode() for one in client.feed(0, until_now=True)}
    assert logged == dict(zip(ids, paths, strict=True))


FORK = """
import multiprocessing, sys

def child():
    assert misuse() == []
    release()
    # The exit of the child has to flush these.
    global own
    own = waltz.connect()
    for _ in range(2000):
        own.append_nowait(0, "child")

if sys.argv[1] == "multiprocessing":
    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join()
    assert process.exitcode == 0
elif pid := os.fork():
    assert os.waitpid(pid, 0)[1] == 0
else:
    child()
    sys.exit()

cluster.resume_feeds()
print(pending.result(), lazy.data, next(iter(feed)).id, client.append(0, "parent"))
"""


@pytest.mark.parametrize("how", ["multiprocessing", "os.fork"])
def test_a_child_refuses_inherited_objects_and_leaves_them_intact(how, run_program, node, monkeypatch):
    monkeypatch.setenv("WALTZ_CLIENT_SERVER", node)
    output, errors = run_program(PARENT + FORK, how)
    assert output == "0 b'before the fork' 1 2000\n"
    assert "Traceback" not in errors


def test_a_loop_over_a_feed_does_not_go_on_in_a_child(run_program):
    source = """
        import os, waltz, waltz.testing

        client = waltz.connect(waltz.testing.TestCluster())
        for _ in range(3):
            client.append(0, "x")
        transactions = iter(client.feed(0))
        next(transactions)
        if os.fork() == 0:
            try:
                print(next(transactions))
            except waltz.Closed:
                print("refused")
        else:
            os.wait()
    """
    assert run_program(source)[0] == "refused\n"


def test_a_value_per_process_is_created_again_and_never_finalized_in_a_child(run_program):
    source = """
        import os
        from waltz import PerProcess

        class Resource:
            def __init__(self):
                self.pid, self.getpid, self.write = os.getpid(), os.getpid, os.write

            def __del__(self):
                self.write(1, b"own " if self.pid == self.getpid() else b"inherited ")

        resource = PerProcess(Resource)
        assert resource.get() is resource.get()
        if pid := os.fork():
            assert os.waitpid(pid, 0)[1] == 0
        else:
            assert resource.peek() is None
            assert resource.get().pid == os.getpid()
        del resource
    """
    assert run_program(source)[0] == "own own "

"""Tests appends, decisions and feeds of the blocking client."""

import gc
import os
import pickle
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path

import pytest

import waltz
from waltz import Lock, Match
from waltz.testing import TestCluster

ACCOUNT = Lock("account", 7)


def test_partitions_and_locks_are_those_of_the_other_languages():
    lines = (Path(__file__).parents[2] / "vectors.tsv").read_text("utf-8").splitlines()[1:]
    assert lines
    for kind, first, second, result in (line.split("\t") for line in lines):
        if kind == "partition":
            assert waltz.partition_of(first, int(second)) == int(result)
            assert waltz.partition_of(first.encode(), int(second)) == int(result)
        else:
            assert Lock(first, int(second) if kind == "number" else second).id == int(result, 16)


def test_a_transaction_comes_back_with_all_its_parts(client):
    user, limit = Lock("user", "ada"), Lock("limit", b"\xff")
    began = datetime.now(UTC)
    client.append(1, bytearray(b"first"))
    locks = {"write_locks": [ACCOUNT], "read_locks": {limit}, "append_locks": (lock for lock in [user])}
    assert client.append(1, "zwölf", event="paid", header=2**32 - 1, labels={"a": "b"}, at=0, **locks) == 1
    read = client.fetch(1, 1)
    assert (read.partition, read.id, read.data, read.event) == (1, 1, "zwölf".encode(), "paid")
    assert (read.header, read.labels, read.computed_at) == (2**32 - 1, {"a": "b"}, 0)
    assert sorted(read.locks) == [("append", user.id), ("read", limit.id), ("write", ACCOUNT.id)]
    assert abs((read.time - began).total_seconds()) < 600
    assert (client.fetch(1, 0).event, client.end_of(1), client.end_of(0)) == (None, 1, waltz.NOTHING)


def test_a_batch_has_its_records(client):
    client.append(0, waltz.batch([(1, "debit"), (2, b"")]))
    assert waltz.records(client.fetch(0, 0).data) == [(1, b"debit"), (2, b"")]
    with pytest.raises(ValueError, match="not a batch"):
        waltz.records(b"{}")


def test_appends_that_do_not_wait_keep_their_order_and_go_on_alone(client):
    for number in range(500):
        client.append_nowait(0, str(number))
    last = client.append_nowait(0, "500")
    assert last.result() == last.result() == 500
    assert last.done()
    assert [int(one.data) for one in client.feed(0, until_now=True)] == list(range(501))


def test_a_conflict_names_its_cause(client):
    client.append(0, "open", append_locks=[ACCOUNT])
    with pytest.raises(waltz.Conflict) as raised:
        client.append(0, "late", write_locks=[ACCOUNT], at=waltz.NOTHING)
    conflict = pickle.loads(pickle.dumps(raised.value))
    assert (conflict.id, conflict.lock, conflict.exact) == (0, ACCOUNT.id, True)


def test_a_condition_refuses_only_what_matches(client):
    sales = Match(["sold"], [ACCOUNT])
    seen = client.history(0, sales)
    assert seen == ([], waltz.NOTHING)
    client.append(0, "30", event="priced", append_locks=[ACCOUNT])
    client.append(0, "Ada", event="sold", append_locks=[ACCOUNT], unless=sales, at=seen.mark)
    with pytest.raises(waltz.Conflict):
        client.append(0, "Bo", event="sold", append_locks=[ACCOUNT], unless=sales, at=seen.mark)
    assert [one.data for one in client.history(0, sales).transactions] == [b"Ada"]
    assert [one.data for one in client.feed(0, query=sales, until_now=True)] == [b"Ada"]


def test_a_record_may_be_as_long_as_the_nodes_allow(start_node):
    with start_node("--max-record=3M") as address, waltz.connect(address) as client:
        client.append(0, bytes(2_000_000))
        with pytest.raises(waltz.Refused, match=r"limit of 3145728; .*`limits\.record` of the nodes"):
            client.append(0, bytes(4_000_000))


@pytest.mark.parametrize(
    ("arguments", "kind", "words"),
    [
        ({"partition": 9}, waltz.NotFound, "not mounted"),
        ({"partition": -1}, ValueError, "a partition can't be -1"),
        ({"data": {"a": 1}}, ValueError, "data has to be bytes or a string"),
        ({"data": 1.5}, TypeError, "float"),
        ({"data": bytes(2 << 20)}, waltz.Refused, "1048576"),
        ({"header": 2**32}, ValueError, "a header can't be"),
        ({"header": 2**64}, ValueError, "more than 64 bits"),
        ({"write_locks": ACCOUNT}, ValueError, "locks come in a list"),
        ({"write_locks": ["account:7"]}, ValueError, "locks come in a list"),
        ({"labels": {"a": 1}}, ValueError, "a label has to be a string"),
        ({"unless": Match(["sold"])}, ValueError, "needs `at`"),
        ({"at": 99, "write_locks": [ACCOUNT]}, waltz.OtherLog, "the log ends"),
    ],
)
def test_what_is_wrong_is_named(client, arguments, kind, words):
    with pytest.raises(kind, match=words):
        client.append(**{"partition": 0, "data": "x", **arguments})
    assert client.append(0, "right") == 0


def test_what_is_in_doubt_is_told_later(cluster, client):
    client.flush()
    cluster.suspend_feeds()
    pending = client.append_nowait(1, "waited for")
    with pytest.raises(TimeoutError):
        pending.result(0.01)
    with pytest.raises(waltz.InDoubt) as raised:
        client.append(0, "x", timeout=0.5)
    cluster.resume_feeds()
    assert (client.outcome_of(raised.value.attempt), pending.result()) == (0, 0)
    cluster.lose_appends(2)
    with pytest.raises(waltz.Unavailable):
        client.append(0, "lost")
    assert client.append(0, "sent again", retries=1) == 1


def test_an_attempt_that_was_stored_is_read(client):
    with pytest.raises(waltz.OtherLog, match="sent to cluster 00000000000000c1"):
        client.outcome_of("c1-c2-3-0-5-6")
    with pytest.raises(ValueError, match="does not name an attempt"):
        client.outcome_of("c1-c2")


def test_a_decision_runs_on_its_callers_thread_until_it_is_committed(cluster, client):
    client.append(0, "open")
    cluster.lose_appends(1)
    cluster.fail_locks(2)
    threads = []

    def decide(decision):
        threads.append(threading.current_thread())
        decision.append("paid", write_locks=[ACCOUNT])
        return len(threads)

    assert client.submit(0, decide) == waltz.Decided(4, 1)
    assert set(threads) == {threading.current_thread()}
    assert client.submit(0, lambda decision: decision.mark) == waltz.Decided(1, None)
    cluster.fail_locks(2)
    with pytest.raises(waltz.Conflict):
        client.submit(0, decide, retries=1)


def test_a_decisions_exception_reaches_its_caller(client):
    with pytest.raises(ZeroDivisionError):
        client.submit(0, lambda _: 1 / 0)
    with pytest.raises(ValueError, match="a header can't be"):
        client.submit(0, lambda decision: decision.append("x", header=-1))
    with pytest.raises(SystemExit):
        client.submit(0, lambda _: sys.exit())
    client.flush()
    assert (client.end_of(0), client.pending) == (waltz.NOTHING, 0)


def test_threads_and_clients_never_decide_on_the_same_state(cluster):
    def count(decision):
        decision.append(str(decision.mark + 1), write_locks=[ACCOUNT])

    with waltz.connect(cluster) as one, waltz.connect(cluster) as other, ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda client: client.submit(0, count), [one, other] * 100))
        assert [int(it.data) for it in one.feed(0, until_now=True)] == list(range(200))


def test_a_feed_begins_where_it_is_told(client):
    for number in range(3):
        client.append(0, "before")
        client.append(number, "before")
    moment = client.fetch(0, 3).time
    at_end, all_at_end = client.feed(0, waltz.END), client.feed(after=waltz.END)
    assert at_end.next_batch(0.01) == []
    client.append(0, "after")
    assert [next(iter(feed)).id for feed in (at_end, all_at_end)] == [4, 4]
    for after, ids in [(2, [3, 4]), (moment, [3, 4]), ({0: 3}, [4]), (waltz.NOTHING, [0, 1, 2, 3, 4])]:
        assert [one.id for one in client.feed(0, after, until_now=True)] == ids
    with pytest.raises(waltz.OtherLog):
        list(client.feed(0, waltz.Position(1, "0123456789abcdef")))
    with pytest.raises(waltz.NotFound):
        list(client.feed(9))


def test_a_consumer_goes_on_where_it_has_stopped(client):
    for number in range(40):
        client.append(number % 4, str(number))
    seen = []
    while len(seen) < 40:
        with client.feed(after=client.consumer_positions("audit"), lazy=True) as feed:
            some = [one for _, one in zip(range(min(7, 40 - len(seen))), feed, strict=False)]
        seen += [int(one.data) for one in some]
        client.advance_consumer("audit", feed.positions)
    assert sorted(seen) == list(range(40))
    client.remove_consumer("audit")
    assert client.consumer_positions("audit") == {}


def test_closing_ends_all_that_waits(cluster, until):
    client = waltz.connect(cluster)
    client.flush()
    cluster.suspend_feeds()
    closed, open_ = client.feed(0), client.feed(0)
    with ThreadPoolExecutor(3) as pool:
        reads = [pool.submit(list, feed) for feed in (closed, open_)]
        append = pool.submit(client.append, 0, "x")
        until(lambda: client.pending == 1)
        closed.close()
        assert reads[0].result() == []
        client.close()
        assert isinstance(reads[1].exception(), waltz.Closed)
        assert isinstance(append.exception(), waltz.InDoubt | waltz.Closed)
    client.close()
    for call in [client.flush, lambda: client.append(0, "x"), lambda: client.submit(0, print)]:
        with pytest.raises(waltz.Closed):
            call()


def test_a_decision_may_close_its_client(client):
    with pytest.raises(waltz.Closed):
        client.submit(0, lambda _: client.close())


def test_a_client_that_is_forgotten_ends(cluster, until):
    waltz.connect(cluster)
    gc.collect()
    until(lambda: threading.active_count() == 1)


@pytest.mark.parametrize("count", [0, 3])
def test_a_signal_ends_a_wait_and_loses_nothing(client, count):
    def interrupt():
        os.kill(os.getpid(), signal.SIGINT)
        for _ in range(count):
            client.append_nowait(0, "x")

    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    feed, seen = client.feed(0), []
    with pytest.raises(KeyboardInterrupt):
        threading.Timer(0.02, interrupt).start()
        seen.extend(feed)
    signal.signal(signal.SIGINT, former)
    assert (seen, feed.positions[0].mark) == ([], waltz.NOTHING)
    assert [one.id for one in islice(feed, count)] == list(range(count))


@pytest.mark.filterwarnings("ignore:.*fork")
def test_a_child_process_is_told_to_connect_anew(client):
    if (child := os.fork()) == 0:
        try:
            client.append(0, "x")
        except waltz.Closed:
            with TestCluster() as own, waltz.connect(own) as anew:
                os._exit(anew.append(0, "x"))
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert client.append(0, "x") == 0


def test_a_program_ends_without_closing_its_client(tmp_path):
    program = "import waltz.testing as t, waltz; c = waltz.connect(t.TestCluster()); print(c.append(0, 'x'))"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60, cwd=tmp_path)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"0\n", b"")

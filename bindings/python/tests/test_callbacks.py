"""Tests custom `Callbacks` that apply transactions to the application's own store."""

import threading

import pytest

import waltz


class Memory(waltz.Callbacks):
    def __init__(self, before=lambda _: None):
        self.before, self.applied, self.logs, self.errors, self.ended = before, {}, {}, [], []

    def position(self, partition):
        return waltz.Position(len(self.applied.get(partition, [])) - 1, self.logs.get(partition))

    def follow(self, partition, log, former):
        self.logs[partition] = log

    def apply(self, transaction):
        self.before(transaction)
        self.applied.setdefault(transaction.partition, []).append(transaction.data)

    def failed(self, transaction, error):
        self.errors.append((transaction.id, type(error)))

    def feed_ended(self, partition, error):
        self.ended.append(type(error))


@pytest.mark.parametrize("lazy", [False, True])
def test_all_is_applied_in_order_through_faults(cluster, client, lazy):
    for number in range(1000):
        client.append_nowait(number % 2, str(number))
    client.flush()
    memory = Memory()
    with waltz.connect(cluster, callbacks=memory, lazy=lazy) as service:
        cluster.drop_connections()
        cluster.restart()
        service.submit(0, lambda decision: decision.append("1000"))
        assert memory.applied[0] == [b"%d" % number for number in range(0, 1001, 2)]
        service.flush()
        assert (len(memory.applied[1]), service.applied(1)) == (500, 499)


def test_a_transaction_that_fails_comes_again(cluster, client):
    failures = [KeyError(), SystemExit()]

    def fail(transaction):
        if transaction.id == 1 and failures:
            raise failures.pop()

    for data in "abc":
        client.append(0, data)
    memory = Memory(fail)
    with waltz.connect(cluster, callbacks=memory) as service:
        service.flush()
    assert (memory.applied[0], memory.errors) == ([b"a", b"b", b"c"], [(1, SystemExit), (1, KeyError)])


def test_what_is_not_known_is_left_to_a_newer_instance(cluster, client, until, caplog):
    def refuse(_):
        raise waltz.NotYetKnown("event refunded")

    client.append(2, "x")
    memory = Memory(refuse)
    with waltz.connect(cluster, callbacks=memory) as service:
        until(lambda: "event refunded" in service.standstills.get(2, "") and "event refunded" in caplog.text)
        with pytest.raises(waltz.TimedOut):
            service.submit(2, lambda decision: decision.append("y"), timeout=0.05)
    assert memory.errors == []


def test_another_log_is_not_applied(cluster, client, until):
    client.append(0, "x")
    memory = Memory()
    memory.logs[0] = "0123456789abcdef"
    with waltz.connect(cluster, callbacks=memory):
        until(lambda: memory.ended == [waltz.OtherLog])
    assert memory.applied == {}


def test_only_chosen_partitions_are_mounted(cluster, client):
    client.append(0, "x")
    client.append(1, "y")
    memory = Memory()
    with waltz.connect(cluster, callbacks=memory, partitions=[1]) as service:
        service.flush()
        assert memory.applied == {1: [b"y"]}
        service.set_partitions(None)
        service.flush()
        assert (memory.applied[0], service.partitions) == ([b"x"], 4)


def test_closing_waits_for_a_callback_unless_that_closes(cluster, client):
    entered, left = threading.Event(), threading.Event()

    def close(_):
        entered.set()
        service.close()
        left.set()

    service = waltz.connect(cluster, callbacks=Memory(close))
    client.append(0, "x")
    assert entered.wait(60)
    service.close()
    assert left.is_set()

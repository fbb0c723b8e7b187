"""A coroutine or generator that is given as a callback or decision is awaited or refused, never ignored."""

import asyncio
import gc

import pytest

import waltz

CALLBACKS = ["position", "follow", "apply", "apply_some", "failed", "feed_ended"]


class Recorder(waltz.Callbacks):
    def __init__(self):
        self.errors = []

    def position(self, partition):
        return waltz.NOTHING

    def apply(self, transaction):
        pass

    def failed(self, transaction, error):
        self.errors.append(error)


async def coroutine(*_):
    pass


def generator(*_):
    yield


async def async_generator(*_):
    yield


@pytest.mark.parametrize("name", CALLBACKS)
@pytest.mark.parametrize("function", [coroutine, generator, async_generator])
def test_connect_refuses_callbacks_that_it_cannot_run(cluster, name, function):
    callbacks = type("Wrong", (Recorder,), {name: function})()
    with pytest.raises(TypeError, match=f"`{name}`"):
        waltz.connect(cluster, callbacks=callbacks).close()


@pytest.mark.parametrize("function", [generator, async_generator])
def test_connect_async_refuses_generators(cluster, function):
    async def main():
        await (await waltz.connect_async(cluster, callbacks=type("Wrong", (Recorder,), {"apply": function})())).close()

    with pytest.raises(TypeError, match="generator"):
        asyncio.run(main())


@pytest.mark.parametrize("callbacks", [Recorder, print])
def test_callbacks_have_to_be_an_instance(cluster, callbacks):
    with pytest.raises(TypeError, match="instance"):
        waltz.connect(cluster, callbacks=callbacks).close()


def test_callbacks_that_are_an_empty_container_are_used(cluster):
    class Store(dict, waltz.Callbacks):
        def position(self, partition):
            return waltz.NOTHING

        def apply(self, transaction):
            self[transaction.id] = transaction.data

    store = Store()
    with waltz.connect(cluster, callbacks=store) as client:
        client.append(0, "x", timeout=20)
    assert store == {0: b"x"}


@pytest.mark.parametrize("function", [coroutine, generator, async_generator])
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_an_apply_that_hides_such_a_function_applies_nothing(cluster, function):
    recorder = Recorder()
    recorder.apply = lambda transaction: function()
    with waltz.connect(cluster, callbacks=recorder) as client:
        client.append(0, "x")
        assert client.applied(0) == waltz.NOTHING
    assert {type(error) for error in recorder.errors} == {TypeError}
    # The tracebacks keep the coroutine, which would otherwise warn in a later test.
    recorder.errors.clear()
    gc.collect()


def test_every_callback_may_be_a_coroutine(cluster, client):
    class Asynchronous(waltz.Callbacks):
        def __init__(self):
            self.calls, self.has_ended = [], asyncio.Event()

        async def position(self, partition):
            return waltz.Position(waltz.NOTHING, "0123456789abcdef" if partition else None)

        async def follow(self, partition, log, former):
            self.calls.append("follow")

        async def apply(self, transaction):
            return self.forgotten_await()

        async def forgotten_await(self):
            if "failed" not in self.calls:
                raise KeyError
            self.calls.append("apply")

        async def failed(self, transaction, error):
            self.calls.append("failed")

        async def feed_ended(self, partition, error):
            self.has_ended.set()

    async def main():
        callbacks = Asynchronous()
        async with await waltz.connect_async(cluster, callbacks=callbacks, partitions=[0, 1]) as service:
            await asyncio.wait_for(callbacks.has_ended.wait(), 30)
            await service.set_partitions([0])
            await service.flush()
        return callbacks.calls

    client.append(0, "x")
    assert asyncio.run(main()) == ["follow", "failed", "apply"]


@pytest.mark.parametrize("function", [coroutine, generator, async_generator])
def test_submit_refuses_a_decision_that_has_not_run(client, function):
    with pytest.raises(TypeError, match="`decide`"):
        client.submit(0, function)


@pytest.mark.parametrize("function", [generator, async_generator])
def test_async_submit_refuses_a_generator(cluster, function):
    async def main():
        async with await waltz.connect_async(cluster) as client:
            await client.submit(0, function)

    with pytest.raises(TypeError, match="generator"):
        asyncio.run(main())


def test_a_generator_expression_is_an_ordinary_value(client):
    assert list(client.submit(0, lambda _: (number for number in range(2))).value) == [0, 1]

"""Makes sure that an application's function has really run.

Calling a coroutine function or a generator function executes none of its body. Taking such a call for a success
would move a mark past a transaction that nobody has applied.
"""

import inspect
from collections.abc import Coroutine
from typing import Any


def require_function(function: object, name: str) -> None:
    """Raises `TypeError` unless `function` is callable and is not a generator function."""
    if not callable(function):
        raise TypeError(f"`{name}` has to be a function, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise _generator_error(name)


def require_synchronous(function: object, name: str) -> None:
    """As `require_function`, and also refuses a coroutine function."""
    require_function(function, name)
    if inspect.iscoroutinefunction(function):
        raise _awaitable_error(name)


def finished[T](result: T, name: str) -> T:
    """Returns what the function `name` returned. Raises `TypeError` if that is an awaitable or a generator."""
    if result is not None:
        if inspect.isawaitable(result):
            discard(result)
            raise _awaitable_error(name)
        refuse_generator(result, name)
    return result


async def awaited(result: object, name: str) -> Any:
    """Awaits what the function `name` returned, if it is awaitable. Raises `TypeError` for a generator."""
    result = await resolved(result)
    refuse_generator(result, name)
    return result


async def resolved(result: object) -> Any:
    """Awaits a result if it is awaitable."""
    if inspect.isawaitable(result):
        result = await result
        # An `async def` that returns a call without `await` has not done its work yet.
        while inspect.iscoroutine(result):
            result = await result
    return result


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs code that serves both kinds of client, given a blocking client. It needs no loop, as it never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError(f"{coroutine!r} has suspended without an event loop")


def discard(result: object) -> None:
    """Closes a coroutine that will never run. The caller reports that, so Python's own warning is not needed."""
    if inspect.iscoroutine(result):
        result.close()


def refuse_generator(result: object, name: str) -> None:
    if inspect.isasyncgen(result) or inspect.isgenerator(result):
        raise _generator_error(name)


def _generator_error(name: str) -> TypeError:
    return TypeError(f"`{name}` is or returns a generator, whose body would never run: remove the `yield`")


def _awaitable_error(name: str) -> TypeError:
    return TypeError(
        f"`{name}` is asynchronous, but nothing can await it here: use a plain `def`, "
        "or `waltz.connect_async` with callbacks that support coroutines"
    )

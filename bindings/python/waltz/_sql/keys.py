"""A key store in a SQL database. The native library has its SQL and its rules, and this module performs the steps."""

import time
import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from .._errors import Closed, DatabaseError, TimedOut
from .._execution.caller import current_caller
from .._native import Object, library
from .._support.process import PerProcess
from .drivers import SQLITE_FILES, describe, is_usable_here, sqlite_file_of
from .key_connection import KeyConnection
from .pool import Limits, Pool, Pooled
from .watchdog import bounded, connecting


class _Result(NamedTuple):
    changed: int
    rows: Sequence[Sequence[str]]


class _Connector:
    """Calls the application's `connect`: on a helper thread, which bounds the wait, once that is known to work."""

    def __init__(self, connect: Callable[[], Any], dialect: str | None, *, is_watched: bool) -> None:
        self._open: Callable[[], KeyConnection] = lambda: KeyConnection(connect(), dialect)
        self._is_watched = is_watched
        self._may_switch_threads = False

    def __call__(self) -> KeyConnection:
        if self._may_switch_threads:
            return connecting(self._open, lambda opened: opened.driver)
        opened = self._open()
        self._may_switch_threads = not self._is_watched and not opened.is_tied_to_thread
        return opened


class _Operation:
    """The driver loop for one operation."""

    def __init__(self, pool: Pool[KeyConnection], clear: Callable[[], None], *, keeps_all_but_proxies: bool) -> None:
        self._pool = pool
        self._clear = clear
        self._keeps_all_but_proxies = keeps_all_but_proxies
        self._pooled: Pooled[KeyConnection] | None = None
        self._timeout = 0.0

    def run(self, steps: Object) -> _Result:
        errors: list[Exception] = []
        try:
            while (step := steps.ask("next"))[0] != "done":
                try:
                    reply = self._perform(step)
                except TimedOut, Closed:
                    raise
                except Exception as error:
                    errors.append(error)
                    steps.ask("fail", len(errors) - 1, *describe(error, from_driver=True))
                else:
                    steps.ask("answer", *reply)
        finally:
            self._release(discard=True)
        kind, *details = step[1]
        if kind == "rows":
            return _Result(*details)
        raise errors[details[0]] if kind == "failed" else DatabaseError(details[0])

    def _perform(self, step: list[Any]) -> tuple[object, ...]:
        match step:
            case ["connect", microseconds]:
                self._timeout = microseconds / 1e6
                with bounded(self._timeout) as watch:
                    self._pooled = self._pool.take(for_snapshot=False)
                    watch.connection = self._pooled.connection.driver
                    self._pooled.connection.prepare()
                return (self._pooled.connection.dialect,)
            case ["execute", sql, parameters, in_transaction]:
                assert self._pooled is not None
                connection = self._pooled.connection
                if connection.dialect == "sqlite" and not sql.startswith("SELECT"):
                    _leave_trial_on_same_file(connection)
                return self._wait(connection, lambda: connection.execute(sql, parameters, bool(in_transaction)))
            case ["release", discard]:
                if discard and self._pooled is None:
                    self._clear()
                self._release(discard=bool(discard))
            case ["sleep", microseconds]:
                time.sleep(microseconds / 1e6)
            case _:
                raise AssertionError(f"the native library asks for an unknown step: {step[0]}")
        return ()

    def _wait[T](self, connection: KeyConnection, call: Callable[[], T]) -> T:
        if connection.dialect == "sqlite":
            return call()
        with bounded(self._timeout) as watch:
            watch.connection = connection.driver
            return call()

    def _release(self, *, discard: bool) -> None:
        pooled = self._pooled
        self._pooled = None
        if pooled is None:
            return
        connection = pooled.connection
        is_borrowed = connection.is_proxy if self._keeps_all_but_proxies else connection.may_be_borrowed
        if discard:
            connection.invalidate()
            # The other connections lead to the same server.
            self._clear()
        if discard or is_borrowed:
            self._wait(connection, lambda: self._pool.give_back(pooled, reusable=False))
        else:
            self._pool.give_back(pooled, reusable=True)


def _leave_trial_on_same_file(connection: KeyConnection) -> None:
    """SQLite has one writer, and a key has to be durable before the trial appends data that needs it."""
    caller = current_caller()
    if caller is not None and caller.loan is not None and caller.loan.sqlite_file is not None:
        _, files = connection.execute(SQLITE_FILES, (), in_transaction=True)
        if sqlite_file_of(files[0]) == caller.loan.sqlite_file:
            caller.loan.leave()


def _clear(pools: PerProcess[Pool[KeyConnection]]) -> None:
    if (pool := pools.peek()) is not None:
        pool.clear()


class SqlKeyStore:
    """Stores a vault's keys in the table `waltz_keys`, which it creates on first use.

    The log can't rebuild this table, so give it a database of its own, and back that up. `connect` returns a DB-API
    connection to the primary, and any thread may call it. `dialect` and the pool's settings are as for `Database`.

    The store keeps only a driver's plain connections. One that may belong to another pool, such as a proxy or a
    subclass with its own `close`, is closed after each operation, which returns it. With an explicit `pool_idle`, the
    store keeps all connections except proxies for that time.
    """

    _is_connect_watched = False

    def __init__(
        self,
        connect: Callable[[], Any],
        *,
        dialect: str | None = None,
        pool_size: int = 10,
        pool_lifetime: float = 1800,
        pool_idle: float | None = None,
    ) -> None:
        limits = Limits(pool_size, wait=0, lifetime=pool_lifetime, idle=Limits.idle if pool_idle is None else pool_idle)
        connector = _Connector(connect, dialect, is_watched=self._is_connect_watched)

        def new_pool() -> Pool[KeyConnection]:
            return Pool(
                connector,
                limits,
                has_one_writer=False,
                is_usable_here=lambda connection: is_usable_here(connection.outer, connection.dialect),
            )

        self._pools, self._has_table, self._keeps_all_but_proxies = PerProcess(new_pool), False, bool(pool_idle)
        self._rules: PerProcess[Object] = PerProcess(lambda: library.ask("key_rules"))
        weakref.finalize(self, _clear, self._pools)

    def get(self, name: str) -> str | None:
        return next((value for _, value in self._read([name])), None)

    def insert(self, name: str, value: str) -> None:
        self._perform("insert", name, value)

    def update(self, name: str, value: str) -> None:
        self._perform("update", name, value)

    def get_entries(self, names: Sequence[str]) -> dict[str, str]:
        return {row[0]: row[1] for row in self._read(names)}

    def insert_entries(self, entries: Sequence[Sequence[str]]) -> int:
        return self._perform("insert_entries", entries).changed

    def close(self) -> None:
        """Closes this process's connections. The store stays usable, and connects again when it is used."""
        self._close_connections()

    def _close_connections(self) -> None:
        _clear(self._pools)

    def _read(self, names: Sequence[str]) -> Sequence[Sequence[str]]:
        if not self._has_table:
            self._perform("create")
            self._has_table = True
        return self._perform("get", names).rows

    def _perform(self, name: str, *arguments: object) -> _Result:
        pool = self._pools.get()
        steps = self._rules.get().ask(name, *arguments)
        return _Operation(pool, self._close_connections, keeps_all_but_proxies=self._keeps_all_but_proxies).run(steps)


class PooledKeyStore(SqlKeyStore):
    """A key store on a framework's pool, whose waits obey the current watch.

    `clear` closes that pool's connections, and leaves it usable.
    """

    _is_connect_watched = True

    def __init__(self, borrow: Callable[[], Any], clear: Callable[[], None], *, dialect: str | None = None) -> None:
        super().__init__(borrow, dialect=dialect, pool_idle=0)
        self._clear = clear

    def _close_connections(self) -> None:
        self._clear()

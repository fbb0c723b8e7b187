"""The driver loop, which performs the steps of one operation of the Rust state machine."""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._errors import DatabaseError, DatabaseWentBack, NotYetKnown, StaleSnapshot, TimedOut
from .._execution.callbacks import logger
from .._native import Object, ProcessLocal, Transaction
from .._support.tracing import applying
from .drivers import describe, shut_down
from .guard import Guard
from .lease import Lease
from .runtime import Runtime
from .watchdog import Interruption, Watch

_SECONDS_BEFORE_PROBE = 2
_APPLICATION_STEPS = ("apply", "apply_together", "apply_tried", "apply_all", "load")
_ERRORS: dict[str, type[Exception]] = {
    "went_back": DatabaseWentBack,
    "not_yet_known": NotYetKnown,
    "stale": StaleSnapshot,
    "check": AssertionError,
}


class Options(NamedTuple):
    new_runtime: Callable[[], Runtime]
    is_watched: bool
    is_sqlite: bool
    applies_together: bool


class Operation[L: Lease]:
    """Call `run`, and finally `close`."""

    lease: L

    def __init__(
        self, native: Object, new_lease: Callable[[], L], options: Options, interruption: Interruption | None
    ) -> None:
        self._native = native
        self._new_lease = new_lease
        self._options = options
        self._held: ProcessLocal[L] | None = None
        """Set until `lease` is released. It keeps a forked child from finalizing the connection."""
        self._is_usable = self._is_auxiliary = False
        self._is_aborted = False
        """Whether the connection was taken from a decision, which casts no doubt on the pool's other connections."""
        self._cleanup: str | None = None
        """The statement that restores the session's settings after the transaction."""
        on_slow = self._start_probe if options.is_watched else None
        self.watch = Watch(options.new_runtime(), interruption, _SECONDS_BEFORE_PROBE, on_slow)

    def run(self, ready: Sequence[Transaction] = (), first: str = "next") -> Any:
        """Performs steps until the state machine has a result. `first` is the native call that gives the first step."""
        errors: list[Exception] = []
        if self.watch.is_interrupted:
            self.watch.raise_if_interrupted()
        step = self._native.ask(first)
        self.watch.require_time_left()
        while (name := step[0]) not in ("done", "failed"):
            step = self._execute(step[1], errors) if name == "execute" else self._advance(step, ready, errors)
        if name == "done":
            return step[1]
        _, kind, message, number = step
        cause = None if number is None else errors[number]
        if cause is not None and kind in ("application", "database"):
            if kind == "database":
                cause.add_note(f"Waltz: {message}")
            raise cause
        raise _ERRORS.get(kind, DatabaseError)(message) from cause

    def report_reads_to(self, asker: Object) -> None:
        """Lets the client refuse a decision that reads through this snapshot and then names no lock."""
        asker.ask("reads_through", self._native)

    def close(self) -> None:
        try:
            self._release(discard=False)
        finally:
            self.watch.close()

    def _execute(self, sql: str, errors: list[Exception]) -> Any:
        """Like `_advance`, for the most frequent step."""
        try:
            with self.watch:
                count, row = self.lease.execute(sql)
        except Exception as error:
            return self._fail("execute", error, errors)
        except BaseException:
            self.watch.is_unwinding = True
            raise
        return self._native.ask("next", count, row)

    def _advance(self, step: list[Any], ready: Sequence[Transaction], errors: list[Exception]) -> Any:
        """Performs one step, and returns the next."""
        if step[0] == "apply_together" and not self._options.applies_together:
            return self._native.ask("decline")
        try:
            reply = self._perform(step, ready)
        except Exception as error:
            return self._fail(step[0], error, errors)
        except BaseException:
            self.watch.is_unwinding = True
            raise
        return self._native.ask("next", *reply)

    def _fail(self, name: str, error: Exception, errors: list[Exception]) -> Any:
        """Reports the error of a step, and returns the next. The state machine knows the `errors` by their indexes."""
        if self.watch.is_interrupted:
            self.watch.raise_if_interrupted()
        if name == "begin" and isinstance(error, TimedOut):
            raise error
        # The driver's error says only that its socket was closed.
        errors.append(self.watch.error or error)
        failure = describe(errors[-1], from_driver=name not in _APPLICATION_STEPS)
        return self._native.ask("fail", len(errors) - 1, *failure)

    def _perform(self, step: list[Any], ready: Sequence[Transaction]) -> tuple[object, ...]:
        """Performs one step, and returns the reply to it."""
        match step:
            case ["apply", index, group_continues]:
                with applying(ready[index]):
                    self.lease.apply(ready[index]._with_group_continues(bool(group_continues)))
            case ["begin", mode, statements, cleanup]:
                self.watch.require_time_left()
                self.lease = self._new_lease()
                self.lease.guard, self._held = Guard(self._native, self.watch), ProcessLocal(self.lease)
                with self.watch:
                    self.lease.begin(mode)
                    self._is_usable = True
                    self._cleanup = cleanup
                    self.watch.require_time_left()
                    self.lease.start(statements)
            case ["apply_together", indexes, flags]:
                pairs = zip(indexes, flags, strict=True)
                self.lease.apply([ready[index]._with_group_continues(bool(flag)) for index, flag in pairs])
            case ["commit"]:
                with self.watch:
                    self.lease.commit()
                    if self._cleanup is not None:
                        self._restore_session(roll_back=False)
                self.lease.run_hooks(is_broken=not self._is_usable)
            case ["release", discard]:
                self._release(bool(discard))
            case ["load", indexes]:
                some = [ready[index] for index in indexes]
                # Loading the data of a lazy transaction blocks its thread.
                sizes = self.watch.runtime.blocking(lambda: [len(transaction.data) for transaction in some])
                return sizes, [transaction.group_continues for transaction in some]
            case ["sleep", microseconds]:
                self.watch.sleep(microseconds / 1e6)
            case ["warn", text]:
                logger.warning("%s", text)
            case _:
                raise AssertionError(f"the native library asks for an unknown step: {step}")
        return ()

    def _restore_session(self, roll_back: bool) -> None:
        """Leaves the connection as it was before `begin`, or else makes it unusable."""
        cleanup = self._cleanup
        self._cleanup = None
        self._is_usable = False
        try:
            if roll_back:
                self.lease.roll_back()
            if cleanup is not None:
                self.lease.execute(cleanup)
            self._is_usable = True
        except Exception:
            logger.debug("resetting a database connection failed", exc_info=True)
        finally:
            if not self._is_usable:
                # Closing it might only return it to the application's pool.
                shut_down(self.watch.connection)

    def _release(self, discard: bool) -> None:
        """Releases the connection, if one is held. A forked child leaves its parent's connection alone."""
        if self._held is None or self._native.inherited:
            return
        self._held = None
        self.lease.guard.is_over = True
        watch = self.watch
        if watch.is_interrupted and watch.connection is not None and not self._is_auxiliary:
            self._start_cancel()
        try:
            if self._is_usable:
                with watch:
                    self._restore_session(roll_back=True)
        finally:
            # The pool's other connections lead to the same server.
            discard = discard or (watch.error is not None and watch.connection is not None)
            clear_pool = discard and not self._is_aborted
            try:
                with watch:
                    self.lease.release(reusable=self._is_usable and not discard, clear_pool=clear_pool)
            except Exception:
                logger.debug("releasing a database connection failed", exc_info=True)
            self._is_usable = self._is_aborted = False
            watch.forget_connection()

    def _start_probe(self, wait: int) -> None:
        self.watch.runtime.start_independently(partial(self._probe, self._native.ask("watch"), wait))

    def _probe(self, native: Object, wait: int) -> None:
        """Asks the server on another connection whether a slow wait is still being worked on, until that wait ends."""

        def has_ended() -> Exception | None:
            return None if self.watch.wait == wait else DatabaseError("the probed wait has ended")

        probe = self._auxiliary(native, has_ended)
        try:
            self.watch.abandon(wait, probe.run())
        except Exception:
            if not has_ended():
                logger.exception("checking a slow database connection failed")
        finally:
            probe.close()

    def _start_cancel(self) -> None:
        with contextlib.suppress(RuntimeError):
            self.watch.runtime.start_independently(partial(self._cancel, self._native.ask("cancel")))

    def _cancel(self, native: Object) -> None:
        """The server would keep the session of an interrupted statement for as long as that waits for a lock."""
        with contextlib.closing(self._auxiliary(native, None)) as operation:
            operation.run()

    def _auxiliary(self, native: Object, interruption: Interruption | None) -> Operation[L]:
        operation = Operation(native, self._new_unpooled_lease, self._options, interruption)
        operation._is_auxiliary = True
        return operation

    def _new_unpooled_lease(self) -> L:
        lease = self._new_lease()
        lease.bypass_pool()
        return lease

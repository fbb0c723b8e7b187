"""`manage.py waltz_consume`: applies the log to the database."""

import contextlib
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._client import connect
from ...._errors import WaltzError
from ...._native import Transaction
from ..._database import Database
from ..._settings import client_arguments, configured_database


class _Consumer(Database):
    """Tells the command when to stop."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.is_done = threading.Event()
        self.problem = ""

    def feed_ended(self, partition: int, error: Exception) -> None:
        self.give_up(f"partition {partition} can't be applied any more: {error}")

    def give_up(self, problem: str) -> None:
        self.problem = problem
        self.is_done.set()


class _OneTimeConsumer(_Consumer):
    def failed(self, transaction: Transaction, error: BaseException) -> None:
        super().failed(transaction, error)
        self.give_up(f"{transaction!r} failed to apply: {error!r}")


class Command(BaseCommand):
    help = "Applies the Waltz log to the database until SIGTERM or SIGINT arrives."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--until-now", action="store_true", help="exit once all that is committed now is applied")

    def handle(self, *_: object, **options: Any) -> None:
        try:
            with _sigterm_as_interrupt():
                _consume(options["until_now"])
        except KeyboardInterrupt:
            if options["until_now"]:
                raise CommandError("interrupted before the database had caught up") from None
        except WaltzError as error:
            raise CommandError(str(error)) from error


def _consume(until_now: bool) -> None:
    consumer = configured_database(_OneTimeConsumer if until_now else _Consumer)
    # The client closes first, which ends a flush that is still waiting.
    with (
        ThreadPoolExecutor(1) as background,
        contextlib.closing(consumer),
        connect(callbacks=consumer, **client_arguments()) as client,
    ):
        flush = background.submit(client.flush) if until_now else None
        if flush is not None:
            flush.add_done_callback(lambda _: consumer.is_done.set())
        consumer.is_done.wait()
        if consumer.problem:
            raise CommandError(consumer.problem)
        if flush is not None:
            flush.result()


@contextlib.contextmanager
def _sigterm_as_interrupt() -> Iterator[None]:
    with contextlib.ExitStack() as restore:
        # Only the main thread can handle signals.
        if threading.current_thread() is threading.main_thread():
            former = signal.signal(signal.SIGTERM, signal.default_int_handler)
            restore.callback(signal.signal, signal.SIGTERM, former)
        yield

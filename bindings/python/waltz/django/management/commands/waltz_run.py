"""`manage.py waltz_run`: applies the log to the database, and runs the declared workers."""

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._clients.progress import progress_of
from ...._errors import WaltzError
from ... import _service
from .._signals import first_sigterm_as_interrupt


class Command(BaseCommand):
    help = "Applies the Waltz log and runs the workers. After SIGTERM or SIGINT it finishes the running jobs and exits."
    runs_workers = True

    def add_arguments(self, parser: CommandParser) -> None:
        choice = parser.add_mutually_exclusive_group()
        choice.add_argument(
            "--until-now", action="store_true", help="run no workers, and exit once all that is committed is applied"
        )
        if self.runs_workers:
            choice.add_argument(
                "workers", nargs="*", default=[], help="the workers and schedules to run; by default all"
            )

    def handle(self, *_: object, **options: Any) -> None:
        # A program that calls this command to catch up goes on using its client.
        keeps_client = options["until_now"] and _service.process.client.peek() is not None
        try:
            with first_sigterm_as_interrupt(), contextlib.ExitStack() as at_end:
                if not keeps_client:
                    at_end.callback(_service.close)
                if options["until_now"]:
                    _catch_up(self._say if options["verbosity"] else lambda _: None)
                else:
                    self._run(options.get("workers") or None)
        except KeyboardInterrupt:
            unfinished = "the database had caught up" if options["until_now"] else "the running jobs had finished"
            raise CommandError(f"interrupted before {unfinished}") from None
        except WaltzError as error:
            raise CommandError(str(error)) from error

    def _say(self, line: str) -> None:
        self.stdout.write(line)
        self.stdout.flush()

    def _run(self, workers: list[str] | None) -> None:
        with contextlib.suppress(KeyboardInterrupt):
            if self.runs_workers:
                _service.start_workers(workers)
            else:
                _service.client()
            database = _service.process.database.get()
            while not database.ended:
                database.changed.wait()
                database.changed.clear()
            raise CommandError(database.ended)


def _catch_up(say: Callable[[str], None]) -> None:
    database = _service.process.database.get()
    flushed = Future[None]()
    database.failure = ""
    client = _service.client()

    def flush() -> None:
        try:
            client.flush()
            flushed.set_result(None)
        except Exception as error:
            flushed.set_exception(error)
        database.changed.set()

    # The flush waits for as long as `apply` fails, or until the client closes.
    threading.Thread(target=flush, name="waltz-flush", daemon=True).start()
    reports = client._native.ask("catch_up")
    while True:
        progress = progress_of(reports.ask("next"))
        say(str(progress))
        if progress.caught_up or database.failure or flushed.done():
            break
    while not (database.ended or database.failure or flushed.done()):
        database.changed.wait()
        database.changed.clear()
    if problem := database.ended or database.failure:
        raise CommandError(problem)
    flushed.result()

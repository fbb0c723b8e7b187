"""`manage.py waltz_import`: appends existing rows to the log, each exactly once."""

import argparse
import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.utils.module_loading import import_string

from ...._clients.blocking import connect
from ...._clients.imports import ImportProgress, OnProgress, Row, import_options, run_import
from ...._clients.rehearsal import rehearse_import
from ...._errors import WaltzError
from ...._native import Object
from ... import _service
from ..._copy import copy_database, without_serving_client
from ..._database import Database
from ..._settings import configured_database, database_arguments

_SECONDS_BETWEEN_LINES = 2


class Command(BaseCommand):
    help = "Appends existing rows to the Waltz log. If it is interrupted, run it again: no row is appended twice."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("id", help='names the import, as WALTZ["SKIP_IMPORTS"] does')
        parser.add_argument("rows", help="the dotted path of a function that returns an iterable of waltz.Row")
        parser.add_argument("--jobs", action="store_true", help="let workers treat the imported events as jobs")
        parser.add_argument(
            "--since",
            type=_marks,
            metavar="PARTITION=MARK,...",
            help="for a trimmed log: where its partitions ended before the first run of this import",
        )
        parser.add_argument(
            "--no-strict",
            dest="strict",
            action="store_false",
            help='accept likely mistakes, such as an id that WALTZ["SKIP_IMPORTS"] lacks',
        )
        parser.add_argument(
            "--rehearse",
            metavar="ALIAS",
            help="append nothing: apply the log and the rows to this empty database, and compare the tables",
        )
        parser.add_argument("--table", action="append", default=[], help="compare only these; repeatable")
        parser.add_argument(
            "--ignore", action="append", default=[], metavar="TABLE[.COLUMN]", help="don't compare these; repeatable"
        )

    def handle(self, *_: object, **options: Any) -> None:
        if (options["table"] or options["ignore"]) and options["rehearse"] is None:
            raise CommandError("--table and --ignore need --rehearse")
        try:
            source = import_string(options["rows"])
        except ImportError as error:
            raise CommandError(f"can't find the function {options['rows']}: {error}") from error
        try:
            if options["rehearse"] is None:
                self._import(source, options)
            else:
                self._rehearse(source, options)
        except (WaltzError, ImproperlyConfigured, ValueError) as error:
            raise CommandError(str(error)) from error

    def _import(self, source: Callable[[], Iterable[Row]], options: dict[str, Any]) -> None:
        began = time.monotonic()
        choices = {name: options[name] for name in ("id", "jobs", "since", "strict")}
        try:
            with contextlib.ExitStack() as at_end:
                # The rows may need the process's own client, for the vault.
                if _service.process.client.peek() is None:
                    at_end.callback(_service.close)
                # A client with callbacks would import only as fast as it applies.
                client = at_end.enter_context(connect(**_service.process.arguments()))
                serving = at_end.enter_context(_serving_client()) if database_arguments().get("skip_imports") else None
                show = self._progress_lines(lambda progress: _describe(progress, began))
                total = run_import(client._native, import_options(**choices), source(), show, serving=serving)
        except KeyboardInterrupt:
            raise CommandError("interrupted; run the same command again to continue") from None
        self.stdout.write(f"Finished: {_describe(total, began)}")

    def _rehearse(self, source: Callable[[], Iterable[Row]], options: dict[str, Any]) -> None:
        arguments = {name: options[name] for name in ("ignore", "jobs", "strict")} | _service.process.arguments()
        show = self._progress_lines(lambda progress: f"{progress.read:,} rows rehearsed")
        arguments |= {"tables": options["table"], "progress": show}
        with (
            contextlib.closing(copy_database(options["rehearse"], None, None, None, adopt=False)) as copy,
            contextlib.closing(configured_database(Database)) as original,
            without_serving_client(),
        ):
            comparison = rehearse_import(options["id"], source(), original, copy, **arguments)
        self.stdout.write(f"Rehearsed, and nothing was appended: {comparison}")

    def _progress_lines(self, describe: Callable[[ImportProgress], str]) -> OnProgress:
        shown_at = time.monotonic()

        def show(progress: ImportProgress) -> None:
            nonlocal shown_at
            if time.monotonic() - shown_at >= _SECONDS_BETWEEN_LINES:
                shown_at = time.monotonic()
                self.stdout.write(describe(progress))
                self.stdout.flush()

        return show


@contextlib.contextmanager
def _serving_client() -> Iterator[Object]:
    """Opens a client that has the serving database, and applies nothing to it."""
    unmounted: dict[str, Any] = {**_service.process.arguments(), "partitions": []}
    with (
        contextlib.closing(configured_database(Database)) as database,
        connect(callbacks=database, **unmounted) as client,
    ):
        yield client._native


def _describe(progress: ImportProgress, began: float) -> str:
    rate = progress.read / (time.monotonic() - began)
    counts = f"{progress.read:,} rows read, {progress.appended:,} appended, {progress.stored:,} in the log"
    return f"{counts} ({rate:,.0f} a second)"


def _marks(text: str) -> dict[int, int]:
    try:
        return {int(partition): int(mark) for partition, mark in (pair.split("=") for pair in text.split(","))}
    except ValueError:
        raise argparse.ArgumentTypeError(f"write marks as in 0=120,1=95, not {text!r}") from None

"""`manage.py waltz_import`: appends existing rows to the log, each exactly once."""

import argparse
import contextlib
import time
from collections.abc import Callable
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.utils.module_loading import import_string

from ...._client import connect
from ...._errors import WaltzError
from ...._imports import ImportProgress
from ... import _service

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

    def handle(self, *_: object, **options: Any) -> None:
        try:
            source = import_string(options["rows"])
        except ImportError as error:
            raise CommandError(f"can't find the function {options['rows']}: {error}") from error
        began = time.monotonic()
        try:
            with contextlib.ExitStack() as at_end:
                # The rows may need the process's own client, for the vault.
                if _service.process.client.peek() is None:
                    at_end.callback(_service.close)
                # A client with callbacks would import only as fast as it applies.
                client = at_end.enter_context(connect(**_service.process.arguments()))
                show = self._progress_lines(began)
                total = client.import_rows(
                    options["id"], source(), jobs=options["jobs"], since=options["since"], progress=show
                )
        except KeyboardInterrupt:
            raise CommandError("interrupted; run the same command again to continue") from None
        except (WaltzError, ValueError) as error:
            raise CommandError(str(error)) from error
        self.stdout.write(f"Finished: {_describe(total, began)}")

    def _progress_lines(self, began: float) -> Callable[[ImportProgress], None]:
        shown_at = began

        def show(progress: ImportProgress) -> None:
            nonlocal shown_at
            if time.monotonic() - shown_at >= _SECONDS_BETWEEN_LINES:
                shown_at = time.monotonic()
                self.stdout.write(_describe(progress, began))
                self.stdout.flush()

        return show


def _describe(progress: ImportProgress, began: float) -> str:
    rate = progress.read / (time.monotonic() - began)
    counts = f"{progress.read:,} rows read, {progress.appended:,} appended, {progress.stored:,} in the log"
    return f"{counts} ({rate:,.0f} a second)"


def _marks(text: str) -> dict[int, int]:
    try:
        return {int(partition): int(mark) for partition, mark in (pair.split("=") for pair in text.split(","))}
    except ValueError:
        raise argparse.ArgumentTypeError(f"write marks as in 0=120,1=95, not {text!r}") from None

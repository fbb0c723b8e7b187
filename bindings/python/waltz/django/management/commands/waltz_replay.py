"""`manage.py waltz_replay`: applies the whole log to a new database, without `on_commit` hooks."""

import contextlib
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._clients.replay import replay, replay_arguments
from ...._errors import WaltzError
from ... import _service
from ..._copy import copy_database, without_serving_client
from .._signals import first_sigterm_as_interrupt


class Command(BaseCommand):
    help = (
        "Applies all that the Waltz log has now to a new database, and fails if `apply` keeps failing. It runs no "
        "on_commit hooks and no workers, and changes nothing in the cluster."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--database", metavar="ALIAS", help='the database to fill; by default WALTZ["DATABASE"]')
        parser.add_argument("--adopt", action="store_true", help="continue a restored backup or an interrupted replay")

    def handle(self, *_: object, **options: Any) -> None:
        try:
            with first_sigterm_as_interrupt():
                self._replay(options)
        except KeyboardInterrupt:
            raise CommandError("interrupted before the database had caught up; continue with --adopt") from None
        except (WaltzError, ImproperlyConfigured, ValueError) as error:
            raise CommandError(str(error)) from error

    def _replay(self, options: dict[str, Any]) -> None:
        # The replay itself refuses a used database, so the marks table of the setting is always acceptable here.
        database = copy_database(options["database"], marks=None, apply=None, apply_together=None, adopt=True)
        settings = replay_arguments(_service.process.arguments())
        with contextlib.closing(database), without_serving_client():
            replay(database, adopt=options["adopt"], progress=self._say if options["verbosity"] else None, **settings)

    def _say(self, line: object) -> None:
        self.stdout.write(str(line))
        self.stdout.flush()

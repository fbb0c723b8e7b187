"""`manage.py waltz_rebuild`: builds a second copy of the read model, and keeps it current."""

import contextlib
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._clients.rebuild import Rebuild, rebuild
from ...._errors import WaltzError
from ...._sql.comparison import Comparison
from ... import _service
from ..._copy import copy_database, without_serving_client
from ..._database import Database
from ..._settings import configured_database
from .._signals import first_sigterm_as_interrupt


class Command(BaseCommand):
    help = (
        "Applies the Waltz log to a second copy of the read model until SIGTERM or SIGINT arrives. The consumer "
        "rebuild.NAME holds back retention until you remove it."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("name", help="the copy's name; use the same in each run, and for no other copy")
        parser.add_argument("--database", metavar="ALIAS", help='the copy\'s database; by default WALTZ["DATABASE"]')
        parser.add_argument("--marks", metavar="TABLE", help='its marks table; by default WALTZ["MARKS"]')
        parser.add_argument(
            "--apply", metavar="PATH", help='the dotted path of its function or mapping; by default WALTZ["APPLY"]'
        )
        parser.add_argument(
            "--event", action="append", default=[], help="its events; by default a mapping's or WALTZ's; repeatable"
        )
        parser.add_argument(
            "--apply-together", metavar="PATH", help='its batch handler; without --apply, WALTZ["APPLY_TOGETHER"]'
        )
        parser.add_argument(
            "--adopt", action="store_true", help="continue an existing copy, such as the old one after a switch"
        )
        parser.add_argument(
            "--until-caught-up", action="store_true", help="exit once the copy has caught up, or if `apply` fails"
        )
        parser.add_argument(
            "--compare", action="store_true", help="catch up, compare with the serving tables, and fail if they differ"
        )
        parser.add_argument(
            "--table", action="append", default=[], metavar="TABLE[=COPY]", help="compare only these; repeatable"
        )
        parser.add_argument(
            "--ignore", action="append", default=[], metavar="TABLE[.COLUMN]", help="don't compare these; repeatable"
        )

    def handle(self, *_: object, **options: Any) -> None:
        if (options["table"] or options["ignore"]) and not options["compare"]:
            raise CommandError("--table and --ignore need --compare")
        options["until_caught_up"] = options["until_caught_up"] or options["compare"]
        try:
            with first_sigterm_as_interrupt():
                self._rebuild(options)
        except KeyboardInterrupt:
            if options["until_caught_up"]:
                goal = "was compared" if options["compare"] else "had caught up"
                raise CommandError(f"interrupted before the copy {goal}; run the command again") from None
        except (WaltzError, ImproperlyConfigured, ValueError) as error:
            raise CommandError(str(error)) from error

    def _rebuild(self, options: dict[str, Any]) -> None:
        def say(line: object) -> None:
            if options["verbosity"]:
                self.stdout.write(str(line))
                self.stdout.flush()

        names = "database", "marks", "apply", "apply_together", "adopt", "event"
        database = copy_database(*(options[name] for name in names))
        settings = {key: value for key, value in _service.process.arguments().items() if key != "close_timeout"}
        with (
            contextlib.closing(database),
            without_serving_client(),
            rebuild(options["name"], database, adopt=options["adopt"], **settings) as reports,
        ):
            say(f"the consumer {reports.consumer!r} holds back retention until you remove it")
            was_caught_up = False
            for progress in reports:
                if not (progress.caught_up and was_caught_up):
                    say(progress)
                was_caught_up = progress.caught_up
                if options["compare"] and progress.caught_up:
                    say(_require_equal(reports, options))
                if options["until_caught_up"] and progress.caught_up:
                    return
                if options["until_caught_up"] and database.failure:
                    raise CommandError(database.failure)


def _require_equal(copy: Rebuild, options: dict[str, Any]) -> Comparison:
    with contextlib.closing(configured_database(Database)) as serving:
        comparison = copy.compare(serving, tables=options["table"], ignore=options["ignore"])
    if not comparison.equal:
        raise CommandError(str(comparison))
    return comparison

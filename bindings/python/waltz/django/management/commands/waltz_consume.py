"""`manage.py waltz_consume`: `waltz_run` without the workers."""

from . import waltz_run


class Command(waltz_run.Command):
    help = "Applies the Waltz log to the database until SIGTERM or SIGINT arrives. It runs no workers."
    runs_workers = False

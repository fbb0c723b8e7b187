"""One transfer service with its instances and its stored data, and the check of what it has stored."""

import abc
import contextlib
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from instance import Request, Service
from lag import with_lags
from machine import CENTS, Postgres, connect
from psycopg_service import Account, transfer_with_outbox
from stacks import Instance, Result, close_service, open_service, run

import waltz

Posting = tuple[int, int]
"""An account, and the cents that it gets."""


class Deployment(abc.ABC):
    def __init__(self, service: Service, postgres: Postgres, nodes: str) -> None:
        self.service = service
        self.postgres = postgres
        self.instances: list[Instance] = []
        self._nodes = nodes
        self._acknowledged = 0
        self._other_request = Request(service.accounts + 1, service.accounts + 2)
        self._create()

    def add(self, instances: Sequence[Instance]) -> None:
        open_service(instances, self.service)
        self.instances += instances

    def close(self) -> None:
        """Closes the service in all of its instances. It can be opened again with `add`."""
        close_service(self.instances, self.service)
        self.instances = []

    def reopen(self) -> None:
        """Gives each instance a new client, with an empty cache."""
        close_service(self.instances, self.service)
        open_service(self.instances, self.service)

    def run(self, callers: int, seconds: float, *, has_one_payer: bool = False) -> Result:
        result = run(self.instances, self.service, callers, 1 if has_one_payer else self.service.accounts, seconds)
        self._acknowledged += len(result.micros)
        return result

    def check(self) -> None:
        """Exits unless each acknowledged transfer is stored once, and the rows are the sum of the stored transfers."""
        # These transfers also wait until the last writes of the second writer are applied.
        self.run(callers=1, seconds=0.1)
        rows = dict(self.postgres.accounts(self.service.database))
        expected = dict.fromkeys(rows, self._opening_rows())
        stored = 0
        for account, cents in self._postings():
            expected[account] += cents
            stored += cents < 0 and account <= self.service.accounts
        if sum(rows.values()) != CENTS * len(rows):
            sys.exit(f"{self.service.name}: the money has changed by {sum(rows.values()) - CENTS * len(rows)} cents")
        if rows != expected:
            sys.exit(f"{self.service.name}: the balances differ from the stored transfers")
        if stored != self._acknowledged:
            sys.exit(f"{self.service.name}: {self._acknowledged} transfers were acknowledged, but {stored} are stored")

    @abc.abstractmethod
    def other_writer(self) -> contextlib.AbstractContextManager[Callable[[], object]]:
        """Yields a function that writes once as another program, to the two accounts that the service does not use."""

    @abc.abstractmethod
    def _postings(self) -> Iterator[Posting]:
        """Reads the outbox or the log."""

    def _opening_rows(self) -> int:
        """The cents in each row of the new database."""
        return CENTS

    def _create(self) -> None:
        self.postgres.create(self.service.database, self.service.accounts, self._opening_rows())


class WithOutbox(Deployment):
    @contextlib.contextmanager
    def other_writer(self) -> Iterator[Callable[[], object]]:
        with connect(self.service.port, self.service.database) as rows:
            yield lambda: transfer_with_outbox(rows, self._other_request)

    def _postings(self) -> Iterator[Posting]:
        with connect(self.postgres.port, self.service.database) as rows:
            for [event] in rows.execute("SELECT event FROM outbox"):
                yield from _postings_of(event.encode())


class DecidingInSql(Deployment):
    @contextlib.contextmanager
    def other_writer(self) -> Iterator[Callable[[], object]]:
        with waltz.connect(self._nodes) as client:
            yield lambda: client.append(self.service.partition, self._other_request.encode())

    def _postings(self) -> Iterator[Posting]:
        with waltz.connect(self._nodes) as client, client.feed(self.service.partition, until_now=True) as feed:
            for transaction in feed:
                yield from _postings_of(transaction.data)


class OnEntities(Deployment):
    """Its log has the name of its database, and has to exist. `applier` is the process that keeps the read model."""

    def __init__(self, service: Service, postgres: Postgres, nodes: str, applier: Instance) -> None:
        super().__init__(service, postgres, nodes)
        self._applier = applier
        self._read_model = replace(service, kind="read-model")

    def add(self, instances: Sequence[Instance]) -> None:
        if not self.instances:
            open_service([self._applier], self._read_model)
        super().add(instances)

    def close(self) -> None:
        super().close()
        close_service([self._applier], self._read_model)

    def run(self, callers: int, seconds: float, *, has_one_payer: bool = False) -> Result:
        transfers = super().run
        with self._connect() as client:
            result, lags = with_lags(
                client,
                self.postgres.port,
                self.service.database,
                lambda: transfers(callers, seconds, has_one_payer=has_one_payer),
            )
        return replace(result, lags=lags)

    @contextlib.contextmanager
    def other_writer(self) -> Iterator[Callable[[], object]]:
        with self._connect() as client:
            yield lambda: _deposit(client, self._other_request.payer, 0).result()

    def _postings(self) -> Iterator[Posting]:
        with self._connect() as client, client.feed(0, until_now=True) as feed:
            accounts = client.entities(Account, 1)
            for transaction in feed:
                yield from ((int(key), cents) for key, cents in accounts.changes(transaction))

    def _opening_rows(self) -> int:
        return 0

    def _create(self) -> None:
        super()._create()
        # With this deposit, the first read of an account has a history to fetch.
        with self._connect() as client:
            for deposit in [_deposit(client, account, CENTS) for account in range(self.service.accounts + 3)]:
                deposit.result()

    def _connect(self) -> waltz.Client:
        return waltz.connect(self._nodes, log=self.service.database)


def _deposit(client: waltz.Client, account: int, cents: int) -> waltz.Pending:
    key = str(account)
    return client.append_nowait(
        0, str(cents), event=Account.kind, append_locks=[waltz.Lock(Account.kind, key)], labels={"key.0": key}
    )


def _postings_of(transfer: bytes) -> list[Posting]:
    request = Request.decode(transfer)
    return [(request.payer, -1), (request.payee, 1)]

"""A bank on entities keeps its invariants through kills of instances and nodes, and its read model equals the log."""

import collections
import contextlib
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import waltz
from waltz_testkit.nodes import addresses_of, three_nodes
from waltz_testkit.waiting import until

from . import entity_bank
from .entity_bank import ACCOUNTS, OPENING_CENTS, Account

pytestmark = pytest.mark.long

KILLS = 12
TRANSFERS_BETWEEN_KILLS = 40


class Instance:
    """A process of `entity_bank.py`. Its file of acknowledged transfers survives its restarts."""

    def __init__(self, nodes: str, conninfo: str, output: Path) -> None:
        self._command = [sys.executable, entity_bank.__file__, nodes, conninfo]
        self._output = output
        self.start()

    def start(self) -> None:
        with self._output.open("a") as output:
            self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=output)

    def kill(self) -> None:
        with self._process:
            self._process.kill()

    def acknowledged(self) -> list[str]:
        return self._output.read_text().split()

    def await_progress(self) -> None:
        goal = len(self.acknowledged()) + TRANSFERS_BETWEEN_KILLS
        until(lambda: self._process.poll() is not None or len(self.acknowledged()) >= goal, "more transfers")
        assert self._process.poll() is None, "an instance has ended by itself"


def test_the_bank_survives_kills_of_instances_and_nodes(waltz_program, tmp_path, postgres) -> None:
    postgres.execute("CREATE TABLE entries (number SERIAL, account TEXT, transfer TEXT, cents INT)")
    with three_nodes(waltz_program, tmp_path, "--partitions=1") as nodes:
        addresses = addresses_of(nodes)
        with contextlib.ExitStack() as running:
            instances = []
            for number in range(2):
                instances.append(Instance(addresses, postgres.conninfo, tmp_path / f"acknowledged-{number}"))
                running.callback(instances[-1].kill)
            for turn in range(KILLS):
                victim, survivor = instances[turn % 2], instances[1 - turn % 2]
                victim.await_progress()
                nodes[turn % 3].kill()
                victim.await_progress()
                victim.kill()
                nodes[turn % 3].kill_and_restart()
                victim.start()
                survivor.await_progress()

        database = entity_bank.database(postgres.conninfo)
        with contextlib.closing(database), waltz.connect(addresses, callbacks=database) as client:
            accounts = client.entities(Account, 1)
            # An append of a killed instance may still be in flight. After this one, it conflicts.
            accounts.decide_together(ACCOUNTS, lambda *all: ([[entity_bank.change(it, "end", 0)] for it in all], None))
            client.flush()
            transactions = client.history(0, waltz.Match(["account"])).transactions
            changes = [change for transaction in transactions for change in accounts.changes(transaction)]
            assert {key: accounts.read(key).cents for key in ACCOUNTS} == audited_balances(changes)

    logged = {change["transfer"] for _, change in changes}
    assert logged >= {transfer for instance in instances for transfer in instance.acknowledged()}
    rows = postgres.execute("SELECT account, transfer, cents FROM entries ORDER BY number")
    assert rows == [(key, change["transfer"], change["cents"]) for key, change in changes]


def audited_balances(changes: list[tuple[str, Any]]) -> dict[str, int]:
    balances = dict.fromkeys(ACCOUNTS, OPENING_CENTS)
    transfers = collections.defaultdict(list)
    for key, change in changes:
        assert change["saw"] == balances[key], f"{change} was decided on a state that {key} never had"
        balances[key] += change["cents"]
        assert balances[key] >= 0
        transfers[change["transfer"]].append(change["cents"])
    del transfers["end"]
    assert all(len(halves) == 2 and sum(halves) == 0 for halves in transfers.values())
    return balances

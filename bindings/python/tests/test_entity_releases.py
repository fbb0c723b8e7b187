"""Releases of an application whose changes or whose `apply` differ."""

import contextlib
import sqlite3
import subprocess
import sys
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Literal

import pytest

import waltz

RECORDING = Path(__file__).resolve().parents[3] / "client/tests/client/wallets.jsonl"

OldDeposited = make_dataclass("Deposited", [("amount", int)])
OldPaid = make_dataclass("Paid", [("cents", int)])
OldRated = make_dataclass("Rated", [("score", float)])


@dataclass
class OldWallet(waltz.Entity[OldDeposited | OldPaid | OldRated]):
    kind = "wallet"
    cents: int = 0

    def apply(self, change):
        self.cents += getattr(change, "amount", 0) - getattr(change, "cents", 0)


@waltz.stored(version=2)
@dataclass(frozen=True)
class Deposited:
    cents: int


@waltz.stored(name="Deposited")
@dataclass(frozen=True)
class DepositedV1:
    amount: int


@dataclass(frozen=True)
class Paid:
    cents: int
    tip: int | None = None


@waltz.stored(retired=["score"])
@dataclass(frozen=True)
class Rated:
    pass


@dataclass(frozen=True)
class UntypedPayment:
    type: Literal["paid"]
    cents: int


Change = Deposited | Paid | Rated


@dataclass
class Wallet(waltz.Entity[Change]):
    kind = "wallet"
    cents: int = 0

    def apply(self, change: Change) -> None:
        match change:
            case Deposited(cents):
                self.cents += cents
            case Paid(cents, tip):
                self.cents -= cents + (tip or 0)

    @staticmethod
    def upcasts() -> list[waltz.Upcast[Change]]:
        return [
            waltz.upcast(DepositedV1, lambda old: Deposited(cents=old.amount)),
            waltz.upcast_untyped(UntypedPayment, lambda old: Paid(old.cents)),
        ]


class UntypedWallet(waltz.Entity):
    kind = "wallet"
    last = None

    def apply(self, change):
        self.last = change


def change(entities, key, *changes):
    entities.decide(key, lambda _: (list(changes), None))


def append(client, key, data):
    return client.append(0, data, event="wallet", append_locks=[waltz.Lock("wallet", key)], labels={"key.0": key})


def test_an_old_release_stops_at_a_new_field_once_it_is_set(client):
    old, new = client.entities(OldWallet, 1), client.entities(Wallet, 1)
    change(new, "ada", Paid(5))
    assert old.read("ada").cents == -5
    change(new, "ada", Paid(5, tip=1))
    with pytest.raises(waltz.Unreadable, match=r"`Paid\.tip`"):
        old.read("ada")


def test_a_new_release_reads_old_versions_and_an_old_one_stops_at_new_versions(client):
    old, new = client.entities(OldWallet, 1), client.entities(Wallet, 1)
    change(old, "ada", OldDeposited(7), OldRated(0.5))
    change(client.entities(UntypedWallet, 1), "ada", {"type": "paid", "cents": 1})
    change(new, "ada", Deposited(3))
    change(new, "bob", Deposited(3))
    assert new.read("ada").cents == 9
    with pytest.raises(waltz.Unreadable, match=r"`Deposited\.v2`"):
        old.read("bob")


def test_only_changes_after_the_layout_record_have_to_be_understood_completely(client):
    tipped, rounded = '{"Paid":{"cents":1,"tip":1}}', "1234567890123456.78"
    old, untyped = client.entities(OldWallet, 1), client.entities(UntypedWallet, 1)
    append(client, "ada", '{"Deposited":{"amount":7}}')
    early = append(client, "ada", tipped)
    append(client, "bob", rounded)
    change(old, "eve", OldDeposited(1))
    assert (old.read("ada").cents, untyped.read("bob").last) == (6, float(rounded))

    late = append(client, "ada", tipped)
    append(client, "bob", rounded)
    with pytest.raises(waltz.Unreadable, match=r"`Paid\.tip`"):
        old.read("ada")
    with pytest.raises(waltz.Unreadable, match="exact value"):
        untyped.read("bob")

    transactions = {it.id: it for it in client.feed(0, until_now=True)}
    assert old.changes(transactions[early]) == [("ada", OldPaid(1))]
    with pytest.raises(waltz.Unreadable, match=r"`Paid\.tip`") as raised:
        old.changes(transactions[late])
    assert raised.value.id == late


def test_an_old_read_model_leaves_a_new_field_to_a_newer_instance(cluster, client, tmp_path, caplog, until):
    seen = []

    @contextlib.contextmanager
    def serving(entity_type):
        read_model = waltz.ReadModel(entity_type, lambda key, change, rows: seen.append(change))
        database = waltz.Database(lambda: sqlite3.connect(tmp_path / "rows.db", check_same_thread=False), read_model)
        with contextlib.closing(database), waltz.connect(cluster, callbacks=database) as service:
            yield service

    wallets = client.entities(Wallet, 1)
    with serving(OldWallet) as old:
        change(wallets, "ada", Paid(5))
        old.entities(OldWallet, 1).wait_applied("ada")
        change(wallets, "ada", Paid(5, tip=1))
        until(lambda: "`Paid.tip`" in caplog.text)
    with serving(Wallet) as new:
        new.entities(Wallet, 1).wait_applied("ada")
    assert seen == [OldPaid(5), Paid(5, tip=1)]


def test_new_code_is_checked_against_recorded_changes():
    wallets = waltz.testing.replay_recorded(Wallet, RECORDING.read_text())
    assert wallets["ada"].cents == 94

    with pytest.raises(ValueError, match=r"line 4.*`Paid\.tip`"):
        waltz.testing.replay_recorded(OldWallet, RECORDING.read_text())
    with pytest.raises(ValueError, match="unusable"):
        waltz.testing.replay_recorded(Wallet, "")


RELEASE = """
import dataclasses, sys
import waltz

applied = 0

@dataclasses.dataclass
class Booked:
    cents: int
    note: str

@dataclasses.dataclass
class Account(waltz.Entity[Booked]):
    kind = "account"
    balance: int = 0

    def apply(self, change):
        global applied
        from rules import signs
        applied += 1
        self.balance += signs.SIGN * change.cents

with waltz.connect(sys.argv[1]) as client:
    accounts = client.entities(Account, 1, snapshots=True)
    if sys.argv[2] == "book":
        accounts.decide("ada", lambda _: ([Booked(40, "x" * 300_000)], None))
        client.flush()
    print(accounts.read("ada").balance, applied)
"""


def test_a_snapshot_serves_only_the_code_that_wrote_it(start_node, tmp_path_factory):
    releases = tmp_path_factory.mktemp("releases")
    for name, sign in ("first", 1), ("copy", 1), ("corrected", -1):
        (releases / name / "rules").mkdir(parents=True)
        (releases / name / "rules/signs.py").write_text(f"SIGN = {sign}")
        (releases / name / "service.py").write_text(RELEASE)

    def run(name, action):
        command = [sys.executable, releases / name / "service.py", address, action]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout.split()

    with start_node("--partitions=1") as address:
        assert run("first", "book")[0] == "40"
        assert run("copy", "read") == ["40", "0"]
        assert run("corrected", "read") == ["-40", "1"]


def test_code_that_its_files_may_not_show_has_an_identity_of_its_own(tmp_path, monkeypatch):
    from waltz._support.code_identity import code_identity

    (tmp_path / "deployed_meanwhile.py").write_text("class Account: pass")
    monkeypatch.syspath_prepend(tmp_path)
    identities = set()
    for _ in range(2):
        account = __import__("deployed_meanwhile").Account
        identities |= {code_identity(account), code_identity(account)}
        del sys.modules["deployed_meanwhile"]
    assert len(identities) == 2

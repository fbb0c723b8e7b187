"""Plants mistakes in copies of the Django and SQLAlchemy examples. Their ordinary tests have to name each mistake."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from .runs import IS_LONG

EXAMPLES = Path(__file__).parents[3] / "examples"
COMMANDS = {"billing": "manage.py test --noinput", "wallet": "-m pytest -q --tb=short -p anyio.pytest_plugin"}

Edit = tuple[str, str, str]
"""The name of a file, a text that occurs once in it, and its replacement."""


class Mistake(NamedTuple):
    test: str
    """A part of the name of a test that finds it."""
    edits: list[Edit]


MESSAGES = {
    "generated-id": r"or a framework generate \w+\.id",
    "clock": "Replay check:.*reads the clock",
    "row-of-another-partition": "Replay check:.*another partition",
    "omitted-person": "Replay check:.*erased",
    "missing-lock": "names no read or write lock|Lock check:.*lock is missing",
    "misspelt-lock": "Lock check:.*misspelt",
    "wrong-kind": "Lock check:.*wrong kind",
    "wrong-key": r"Lock check:.*with decide\w* \(\w+\.py:\d+\).*wrong key",
    "lock-in-another-partition": "Lock check:.*another partition",
}


def add(file: str, after: str, text: str) -> Edit:
    return file, after, after + text


# The middleware would turn a refused decision into a response, whose text the tests don't show.
RAISE_REFUSALS: Edit = "errors.py", "waltz.WaltzError | ", ""


def payment_with(locks: str, *others: Edit) -> Mistake:
    return Mistake("pays_at_most", [("rules.py", 'write_locks=[waltz.Lock("account", item.account)]', locks), *others])


def payment_in_partition_1(reference: str) -> list[Edit]:
    choice = f'submit_or_find(int(getattr(arguments[0], "reference", "") == "{reference}")'
    two_partitions = add("tests.py", "class BillingTests(WaltzTestCase):\n", "    partitions = 2\n")
    return [two_partitions, ("views.py", "submit_or_find(rules.PARTITION", choice)]


BILLING = {
    "generated-id": Mistake(
        "repeated", [("models.py", "BigIntegerField(primary_key=True)", "BigIntegerField()"), RAISE_REFUSALS]
    ),
    "clock": Mistake(
        "repeated", [add("models.py", "(blank=True)\n", "    at = models.DateTimeField(auto_now_add=True)\n")]
    ),
    "row-of-another-partition": Mistake(
        "pays_at_most",
        [
            # Transaction ids are unique only within a partition.
            ("rules.py", "transaction_id=transaction.id", "transaction_id=4 * transaction.id + transaction.partition"),
            *payment_in_partition_1("m1"),
            add(
                "rules.py",
                "    item = Item(**fields)\n",
                '    if event == "paid" and (first := Entry.objects.filter(event="subscribed").first()):\n'
                '        fields["subscriber"] = first.subscriber\n',
            ),
        ],
    ),
    "omitted-person": Mistake(
        "erased", [add("rules.py", "Item(**fields)\n", '    if event == "subscribed" and not email:\n        return\n')]
    ),
    "missing-lock": payment_with("write_locks=[]", RAISE_REFUSALS),
    "misspelt-lock": payment_with(
        'write_locks=[waltz.Lock("account" if item.reference == "m1" else "acount", item.account)]'
    ),
    "wrong-kind": payment_with('read_locks=[waltz.Lock("account", item.account)]'),
    "wrong-key": payment_with('write_locks=[waltz.Lock("account", item.reference)]'),
    "lock-in-another-partition": Mistake("pays_at_most", payment_in_partition_1("m2")),
}


def debit_with(statement: str, *others: Edit) -> Mistake:
    edit = "ledger.py", 'write_locks.append(waltz.Lock("account", payment.home))', statement
    return Mistake("overdrawn", [edit, *others])


def payment_column(column: str) -> Edit:
    return add("models.py", "    payee: Mapped[str]\n", f"    {column}\n")


def payment_copies(value: str) -> list[Edit]:
    return [
        payment_column("copied: Mapped[str | None]"),
        add("ledger.py", "import Account, ", "Customer, "),
        add("ledger.py", "session.add(Payment(", f"copied={value}, "),
    ]


WALLET = {
    "generated-id": Mistake(
        "repeated",
        [
            ("models.py", '["reference", "event"]', '["id"]'),
            payment_column("id: Mapped[int] = mapped_column(primary_key=True)"),
        ],
    ),
    "clock": Mistake("repeated", [payment_column("at: Mapped[datetime] = mapped_column(default=datetime.now)")]),
    "row-of-another-partition": Mistake(
        "one_customer", payment_copies("await session.scalar(select(Customer.email).filter_by(id=payment.payee))")
    ),
    "omitted-person": Mistake("erased", [("customers.py", "await session.merge(", "email and await session.merge(")]),
    "missing-lock": debit_with("pass"),
    "misspelt-lock": debit_with(
        'write_locks.append(waltz.Lock("acount" if event == "reserved" else "account", payment.home))'
    ),
    "wrong-kind": debit_with(
        "pass", add("ledger.py", "write_locks=write_locks", ', read_locks=[waltz.Lock("account", payment.home)]')
    ),
    "wrong-key": debit_with('write_locks.append(waltz.Lock("account", payment.key))'),
    "lock-in-another-partition": Mistake(
        "overdrawn", [("api.py", "(payment.home)", '(payment.target if event == "reserved" else payment.home)')]
    ),
}

MISTAKES = {"billing": BILLING, "wallet": WALLET}


def run_tests(example: str, folder: Path, edits: list[Edit], *arguments: str) -> subprocess.CompletedProcess[str]:
    # Without migrations, Django creates the tables from the edited models.
    skipped = shutil.ignore_patterns("migrations", "__pycache__", "*.sqlite3*")
    copy = shutil.copytree(EXAMPLES / example, folder / example, ignore=skipped)
    for name, text, replacement in edits:
        (file,) = copy.rglob(name)
        before, after = file.read_text().split(text)
        file.write_text(before + replacement + after)
    command = [sys.executable, *COMMANDS[example].split(), *arguments]
    env = os.environ | {"BILLING_POSTGRES": "", "PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    ran = subprocess.run(
        command, cwd=copy, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300
    )
    print(ran.stdout)
    return ran


def test_the_tests_of_the_wallet_pass(tmp_path: Path) -> None:
    assert run_tests("wallet", tmp_path, [], "-k", "" if IS_LONG else "overdrawn or erased").returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("name", MESSAGES)
@pytest.mark.parametrize("example", MISTAKES)
def test_a_planted_mistake_is_named(example: str, name: str, tmp_path: Path) -> None:
    test, edits = MISTAKES[example][name]
    ran = run_tests(example, tmp_path, edits, "-k", test)
    assert ran.returncode == 1
    # The summary at the end repeats the test's name, which could match.
    report = ran.stdout.partition("short test summary")[0]
    assert re.search(MESSAGES[name], report, re.DOTALL)

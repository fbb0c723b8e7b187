"""Each entrance of the Python client reaches the gate. The Rust tests cover the rules themselves."""

import asyncio
import contextlib
import json
from dataclasses import dataclass

import pytest

import waltz
from waltz.testing import MemoryKeyStore

DRAFT = waltz.Draft("1", event="paid")


@dataclass(frozen=True)
class Paid:
    cents: int


@dataclass(frozen=True)
class Moved:
    address: str


@dataclass
class Wallet(waltz.Entity[Paid]):
    kind = "wallet"
    cents: int = 0

    def apply(self, change: Paid) -> None:
        self.cents += change.cents


def apply(transaction, rows):
    rows.execute("INSERT INTO payments VALUES (?)", [transaction.data.decode()])


@pytest.fixture
def database(sqlite):
    sqlite.execute("CREATE TABLE payments (data TEXT)")
    with contextlib.closing(waltz.Database(sqlite.connect, {"paid": apply})) as opened:
        yield opened


@pytest.fixture
def service(cluster, database):
    with waltz.connect(cluster, callbacks=database) as connected:
        yield connected


@pytest.fixture
def run_job(client, service):
    """Runs one job with the given handler, and returns the failed jobs."""

    def run(handler, **options):
        client.append(0, "", event="ordered")
        service.worker("charge", events=["ordered"], start="beginning", **options)(handler)
        return service.wait_for_jobs(timeout=60, failures="return")

    return run


def assert_parked_at_once(failed, reason):
    (job,) = failed
    assert (job.parked, job.attempts) == (True, 1)
    assert reason in job.error


def attach_misspelt(wallet, attachments):
    attachments.followed_by(waltz.Draft("1", event="piad"))
    return [Paid(1)], None


@pytest.mark.parametrize(
    "write",
    [
        lambda service: service.append(0, "1", event="piad"),
        lambda service: service.append_nowait(0, "1", event="piad").result(),
        lambda service: service.append_once(0, "name", waltz.Draft("1", event="piad")),
        lambda service: service.import_rows("old", [waltz.Row(1, "1", partition=0, event="piad")]),
        lambda service: service.submit(0, lambda decision: decision.append("1", event="piad")),
        lambda service: service.entities(Wallet, 1).decide_with("ada", attach_misspelt),
    ],
)
def test_a_misspelt_event_is_refused(client, service, write):
    with pytest.raises((waltz.Refused, ValueError), match="piad:ignored"):
        write(service)
    assert client.history(0, waltz.Match(events=["piad", "wallet"])).transactions == []


@pytest.mark.parametrize("is_final", [False, True])
@pytest.mark.parametrize(("event", "reason"), [("piad", "piad:ignored"), ("paid", "no read or write lock")])
def test_a_result_that_breaks_a_rule_parks_its_job(database, run_job, is_final, event, reason):
    exhausted = []

    def withdraw(decision):
        with database.snapshot(decision) as rows:
            rows.execute("SELECT count(*) FROM payments").fetchone()
        decision.append("1", event=event)

    handler = (lambda job: job.finish_with(withdraw)) if is_final else withdraw
    assert_parked_at_once(run_job(handler, on_exhausted=lambda *given: exhausted.append(given)), reason)
    assert exhausted == []


@pytest.mark.parametrize(
    "write",
    [
        lambda service: service.append(0, DRAFT),
        lambda service: service.append_nowait(0, DRAFT).result(),
        lambda service: service.submit(0, lambda decision: decision.append("1", event="paid")),
        lambda service: service.entities(Wallet, 1).decide("ada", lambda wallet: ([Paid(1)], None)),
    ],
)
def test_a_write_in_a_handler_needs_a_name(service, run_job, write):
    assert_parked_at_once(run_job(lambda job: write(service)), "within(job)")


def test_a_write_in_a_coroutine_handler_needs_a_name(cluster):
    async def main():
        async with await waltz.connect_async(cluster) as service:

            async def charge(job):
                await service.append(0, DRAFT)

            await service.append(0, "", event="ordered")
            await service.worker("charge", events=["ordered"], start="beginning")(charge)
            return await service.wait_for_jobs(timeout=60, failures="return")

    assert_parked_at_once(asyncio.run(main()), "within(job)")


def test_a_handler_may_make_named_writes_and_its_final_decision_may_use_entities(service, run_job):
    wallets = service.entities(Wallet, 1)

    def charge(job):
        service.append_once(0, f"{job.id} fee", DRAFT)
        wallets.decide("ada", lambda wallet: ([Paid(10)], None), request=f"{job.id} bonus")
        job.finish_with(lambda decision: wallets.within(job).decide("bo", lambda wallet: ([Paid(1)], None)))

    assert run_job(charge) == []
    assert [wallets.read(key).cents for key in ("ada", "bo")] == [10, 1]


def test_an_entity_may_not_decrypt_a_new_change_but_is_not_blocked_by_a_stored_one(client):
    vault = waltz.Vault(client, MemoryKeyStore())
    secret = vault.encrypt("ada", "1 Main Street")

    @dataclass
    class Customer(waltz.Entity[Moved]):
        kind = "customer"
        address: bytes | None = None

        def apply(self, change: Moved) -> None:
            self.address = vault.decrypt(change.address)

    customers = client.entities(Customer, 1)
    with pytest.raises(ValueError, match="must not decrypt"):
        customers.decide("ada", lambda customer: ([Moved(secret)], None))
    lock = waltz.Lock("customer", "ada")
    client.append(
        0, json.dumps({"Moved": {"address": secret}}), event="customer", append_locks=[lock], labels={"key.0": "ada"}
    )
    assert customers.read("ada").address == b"1 Main Street"


def test_a_database_may_not_decrypt_through_the_vault_of_another_client(cluster, client, sqlite):
    vault = waltz.Vault(client, MemoryKeyStore())
    secret = vault.encrypt("ada", "1 Main Street")
    decrypting = {"moved": lambda transaction, rows: vault.decrypt(transaction.data.decode())}
    with (
        contextlib.closing(waltz.Database(sqlite.connect, decrypting)) as database,
        waltz.connect(cluster, callbacks=database) as service,
        pytest.raises(ValueError, match="waltz-erased"),
    ):
        service.submit(0, lambda decision: decision.append(secret, event="moved"))

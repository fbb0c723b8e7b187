"""Connects the decisions, the database and the workers to Waltz."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from sqlalchemy.ext.asyncio import AsyncSession

import waltz
from waltz.sqlalchemy import AsyncDatabase

from . import customers, jobs, ledger
from .models import Base, engine, key_engine


async def apply_registration(transaction: waltz.Transaction, session: AsyncSession) -> None:
    await customers.apply_registration(transaction, session, vault)


APPLY = {
    **dict.fromkeys(ledger.EFFECTS, ledger.apply),
    "registered": apply_registration,
    waltz.ERASED: customers.apply_erasure,
}

# Plumbing

database = AsyncDatabase(engine, APPLY, owned_tables=Base.metadata.tables)
client: waltz.AsyncClient
vault: waltz.AsyncVault


@asynccontextmanager
async def lifespan(_app: object, log: str | None = "wallet", **more: Any) -> AsyncIterator[None]:
    """Runs in each process, after the fork. The timeout is long because gunicorn exits if a process fails to boot."""
    global client, vault
    async with await waltz.connect_async(log=log, callbacks=database, connect_timeout="1h", **more) as client:
        vault = waltz.AsyncVault(client, waltz.SqlKeyStore(key_engine.raw_connection))
        await client.worker("charge", events=["ordered"], key="payee", backoff=0.1, attempts=20)(jobs.charge)
        await client.worker("credit")(jobs.credit)
        await client.worker("expire")(jobs.expire)
        yield
    await database.close()


async def submit(partition: int, rule: Callable[..., Awaitable[int]], *arguments: object) -> dict[str, int]:
    """Returns the id of the new transaction, or of the one that an earlier attempt has committed."""

    async def in_snapshot(decision: waltz.Decision) -> int:
        async with database.snapshot(decision) as session:
            return await rule(decision, session, *arguments)

    decided = await client.submit(partition, in_snapshot, timeout=10)
    transaction_id = decided.value if decided.id is None else decided.id
    # A deposit can be committed while the database is down, and the caller's next transfer has to find the funds.
    await client.wait_applied(partition, transaction_id)
    return {"transaction": transaction_id}

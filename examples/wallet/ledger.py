"""Decides about payments, and applies those that the log has committed."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from fastapi import HTTPException
from pydantic import BaseModel
from sqlalchemy import select
from sqlalchemy.ext.asyncio import AsyncSession

import waltz
from waltz.sqlalchemy import AsyncDatabase

from .models import Account, Payment, engine


class Instruction(BaseModel):
    """The data of a transaction: a transfer, or a deposit if it has no payer. `key` is the idempotency key."""

    currency: str
    key: str
    payer: str | None = None
    payee: str
    cents: int


async def decide(decision: waltz.Decision, instruction: Instruction) -> int:
    """Returns the id of the transaction that has the payment already, or appends it and returns `NOTHING`."""
    currency, key, payer = instruction.currency, instruction.key, instruction.payer
    async with database.snapshot(decision) as session:
        earlier = await session.scalar(select(Payment).filter_by(currency=currency, key=key))
        funds = await session.scalar(select(Account.cents).filter_by(currency=currency, owner=payer))
    if earlier:
        if Instruction.model_validate(earlier, from_attributes=True) != instruction:
            raise HTTPException(422, "The idempotency key belongs to another payment")
        return earlier.transaction_id

    # The decision runs again if one of its write locks was changed after the snapshot.
    write_locks = [waltz.Lock("payment", f"{currency}/{key}")]
    if payer:
        if (funds or 0) < instruction.cents:
            raise HTTPException(409, "Insufficient funds")
        write_locks.append(waltz.Lock("account", f"{currency}/{payer}"))
    decision.append(
        instruction.model_dump_json(),
        event="transferred" if payer else "deposited",
        write_locks=write_locks,
        # The payment changes the payee's balance, but does not depend on it.
        append_locks=[waltz.Lock("account", f"{currency}/{instruction.payee}")],
    )
    return waltz.NOTHING


async def apply(transaction: waltz.Transaction, session: AsyncSession) -> None:
    """The session's database transaction also moves the mark, so these writes commit once."""
    if transaction.event not in ("deposited", "transferred"):
        raise waltz.NotYetKnown(f"event {transaction.event}")
    payment = Payment(transaction_id=transaction.id, **Instruction.model_validate_json(transaction.data).model_dump())
    session.add(payment)
    for owner, cents in (payment.payer, -payment.cents), (payment.payee, payment.cents):
        if owner:
            account = await session.get(Account, (payment.currency, owner))
            account = account or Account(currency=payment.currency, owner=owner, cents=0)
            account.cents += cents
            account.transaction_id = transaction.id
            session.add(account)


# Plumbing

database = AsyncDatabase(engine, apply)
client: waltz.AsyncClient
# The count is a constant, so that a currency stays in its partition when the log gets more partitions.
partition_of = partial(waltz.partition_of, partitions=4)


@asynccontextmanager
async def lifespan(_app: object) -> AsyncIterator[None]:
    """Runs in each worker, after the fork. The timeout is long because gunicorn exits if a worker fails to boot."""
    global client
    async with await waltz.connect_async(log="wallet", callbacks=database, connect_timeout="1h") as client:
        yield
    await database.close()


async def submit(payment: Instruction) -> int:
    """Returns the id of the new transaction, or of the one that an earlier attempt has committed."""
    decided = await client.submit(partition_of(payment.currency), partial(decide, instruction=payment), timeout=10)
    transaction_id = decided.value if decided.id is None else decided.id
    # A deposit can be committed while the database is down, and the caller's next transfer has to find the funds.
    await client.wait_applied(partition_of(payment.currency), transaction_id)
    return transaction_id

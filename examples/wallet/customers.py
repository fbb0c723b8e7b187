"""Customers' e-mail addresses. They are unique, encrypted in the log, and can be erased."""

import json
from datetime import UTC, datetime

from fastapi import HTTPException
from sqlalchemy import select, update
from sqlalchemy.ext.asyncio import AsyncSession

import waltz

from .models import Customer

# Locks apply within a partition, so all addresses have to be in the same one.
PARTITION = 0


async def decide(decision: waltz.Decision, session: AsyncSession, vault: waltz.AsyncVault, id: str, email: str) -> int:
    if await session.scalar(select(Customer.id).filter_by(email=email)) not in (None, id):
        raise HTTPException(409, "The address belongs to another customer")
    # The time goes into the event, because `apply` has to write the same row whenever it runs.
    data = json.dumps({"id": id, "email": await vault.encrypt(id, email), "at": datetime.now(UTC).isoformat()})
    decision.append(data, event="registered", write_locks=[waltz.Lock("email", await vault.blind(email))])
    return waltz.NOTHING


async def apply_registration(transaction: waltz.Transaction, session: AsyncSession, vault: waltz.AsyncVault) -> None:
    customer = json.loads(transaction.data)
    # In a rebuild, an erased customer's address is `None` already. Later events may still need the row.
    email, at = await vault.decrypt(customer["email"]), datetime.fromisoformat(customer["at"])
    await session.merge(Customer(id=customer["id"], email=email and email.decode(), registered_at=at))


async def apply_erasure(transaction: waltz.Transaction, session: AsyncSession) -> None:
    await session.execute(update(Customer).filter_by(id=transaction.data.decode()).values(email=None))

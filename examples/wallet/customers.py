"""Customers' e-mail addresses. They are unique, encrypted in the log, and can be erased."""

import json

from fastapi import HTTPException
from sqlalchemy import delete, select
from sqlalchemy.ext.asyncio import AsyncSession

import waltz

from .models import Customer

# Locks apply within a partition, so all addresses have to be in the same one.
PARTITION = 0


async def decide(decision: waltz.Decision, session: AsyncSession, vault: waltz.AsyncVault, id: str, email: str) -> int:
    if await session.scalar(select(Customer.id).filter_by(email=email)) not in (None, id):
        raise HTTPException(409, "The address belongs to another customer")
    data = json.dumps({"id": id, "email": await vault.encrypt(id, email)})
    decision.append(data, event="registered", write_locks=[waltz.Lock("email", await vault.blind(email))])
    return waltz.NOTHING


async def apply(transaction: waltz.Transaction, session: AsyncSession, vault: waltz.AsyncVault) -> None:
    if transaction.event == waltz.ERASED:
        await session.execute(delete(Customer).filter_by(id=transaction.data.decode()))
    else:
        customer = json.loads(transaction.data)
        if email := await vault.decrypt(customer["email"]):
            await session.merge(Customer(id=customer["id"], email=email.decode()))

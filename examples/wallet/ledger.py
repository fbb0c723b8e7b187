"""Decides about payments, and applies those that the log has committed."""

from functools import partial

from fastapi import HTTPException
from pydantic import BaseModel
from sqlalchemy import select
from sqlalchemy.ext.asyncio import AsyncSession

import waltz

from .models import Account, Payment

# What each event adds to the payer's balance and to the payee's, in units of the amount.
EFFECTS = {
    "deposited": (0, 1),
    "transferred": (-1, 1),
    "sent": (-1, 0),
    "received": (0, 1),
    "ordered": (0, 0),
    "charged": (0, 1),
    "reserved": (-1, 0),
    "captured": (0, 0),
    "expired": (1, 0),
}
# The count is a constant, so that an account stays in its partition when the log gets more partitions.
partition_of = partial(waltz.partition_of, partitions=4)


class Instruction(BaseModel):
    """The data of every event of a payment. Money from outside has no payer. `key` is the idempotency key."""

    currency: str
    key: str
    payer: str | None = None
    payee: str
    cents: int

    @property
    def home(self) -> str:
        """The account in whose partition the payment begins."""
        return f"{self.currency}/{self.payer or self.payee}"

    @property
    def target(self) -> str:
        return f"{self.currency}/{self.payee}"

    @property
    def reference(self) -> str:
        return f"{self.home}/{self.key}"


def credit(payment: Instruction) -> waltz.Draft:
    """The message that takes the money to the payee's partition."""
    return waltz.message("credit", partition_of(payment.target), payment.target, payment.model_dump_json())


async def history(session: AsyncSession, reference: str) -> dict[str, Payment]:
    return {row.event: row for row in await session.scalars(select(Payment).filter_by(reference=reference))}


async def decide(decision: waltz.Decision, session: AsyncSession, event: str, payment: Instruction, ttl: float) -> int:
    """Returns the id of the transaction that has the payment already, or appends it and returns `NOTHING`."""
    if event == "transferred" and partition_of(payment.target) != decision.partition:
        event = "sent"
    earlier = await history(session, payment.reference)
    # A database can have the payee's side of a payment before it has the payer's.
    earlier.pop("received", None)
    if earlier:
        if event not in earlier or Instruction.model_validate(earlier[event], from_attributes=True) != payment:
            raise HTTPException(422, "The idempotency key belongs to another payment")
        return earlier[event].transaction_id

    # The decision runs again if one of its write locks was changed after the snapshot.
    write_locks = [waltz.Lock("payment", payment.reference)]
    if payment.payer:
        account = await session.get(Account, (payment.currency, payment.payer))
        if account is None or account.cents < payment.cents:
            raise HTTPException(409, "Insufficient funds")
        write_locks.append(waltz.Lock("account", payment.home))
    # A credit needs no lock, because it can't make a concurrent debit overdraw the account.
    data = payment.model_dump_json()
    entry = waltz.Draft(data, event=event, write_locks=write_locks)
    if event == "reserved":
        decision.append_group([waltz.Timer("expire", payment.reference).after(ttl, data), entry])
    else:
        decision.append_group([credit(payment), entry] if event == "sent" else [entry])
    return waltz.NOTHING


async def decide_capture(decision: waltz.Decision, session: AsyncSession, reference: str) -> int:
    """Pays a reservation. If it expires meanwhile, the cancellation conflicts and this runs again."""
    earlier = await history(session, reference)
    if "captured" in earlier:
        return earlier["captured"].transaction_id
    if "reserved" not in earlier or "expired" in earlier:
        raise HTTPException(409, "The reservation has expired, or does not exist")
    payment = Instruction.model_validate(earlier["reserved"], from_attributes=True)
    entry = waltz.Draft(payment.model_dump_json(), event="captured")
    decision.append_group([waltz.Timer("expire", reference).cancel(), credit(payment), entry])
    return waltz.NOTHING


async def apply(transaction: waltz.Transaction, session: AsyncSession) -> None:
    """The session's database transaction also moves the mark, so these writes commit once."""
    event = transaction.event or ""
    id = transaction.id
    payment = Instruction.model_validate_json(transaction.data)
    session.add(Payment(transaction_id=id, event=event, reference=payment.reference, **payment.model_dump()))
    for owner, sign in zip((payment.payer, payment.payee), EFFECTS[event], strict=True):
        if sign:
            account = await session.get(Account, (payment.currency, owner))
            account = account or Account(currency=payment.currency, owner=owner, cents=0)
            account.cents += sign * payment.cents
            account.transaction_id = id
            session.add(account)

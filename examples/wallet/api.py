"""The HTTP interface. Every request is idempotent, so a caller repeats it after a 503 or a broken connection."""

from typing import Annotated

from fastapi import FastAPI, Header, HTTPException, Path, Query, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, ConfigDict, Field
from sqlalchemy.exc import OperationalError
from sqlalchemy.ext.asyncio import AsyncSession

import waltz

from . import customers, ledger, service
from .models import Account, Customer, create_tables, engine

# A trial would refuse a value that the database rejects, but validation gives the caller a better message.
NAME = r"^[\w-]{1,64}$"
Currency = Annotated[str, Path(pattern="^[A-Z]{3}$")]
Name = Annotated[str, Path(pattern=NAME)]
IdempotencyKey = Annotated[str, Header(pattern=NAME)]


class Deposit(BaseModel):
    # A transfer that is sent to the wrong path must not become a deposit.
    model_config = ConfigDict(extra="forbid")

    payee: str = Field(pattern=NAME)
    cents: int = Field(gt=0, le=10**9)


class Transfer(Deposit):
    payer: str = Field(pattern=NAME)


class Registration(BaseModel):
    email: str = Field(pattern=r"^[!-~]{1,64}@[!-~]{1,255}$")


# With `gunicorn --preload` this runs once, before the workers are forked.
create_tables()
app = FastAPI(title="Wallet", lifespan=service.lifespan)


async def pay(event: str, currency: str, key: str, body: Deposit, ttl: float = 0) -> dict[str, int]:
    payment = ledger.Instruction(currency=currency, key=key, **body.model_dump())
    return await service.submit(ledger.partition_of(payment.home), ledger.decide, event, payment, ttl)


@app.post("/{currency}/deposits")
async def deposit(currency: Currency, idempotency_key: IdempotencyKey, body: Deposit) -> dict[str, int]:
    return await pay("deposited", currency, idempotency_key, body)


@app.post("/{currency}/charges")
async def charge(currency: Currency, idempotency_key: IdempotencyKey, body: Deposit) -> dict[str, int]:
    """Orders a deposit from the payee's card. The money arrives once the provider has charged it."""
    return await pay("ordered", currency, idempotency_key, body)


@app.post("/{currency}/transfers")
async def transfer(currency: Currency, idempotency_key: IdempotencyKey, body: Transfer) -> dict[str, int]:
    return await pay("transferred", currency, idempotency_key, body)


@app.post("/{currency}/reservations")
async def reserve(
    currency: Currency,
    idempotency_key: IdempotencyKey,
    body: Transfer,
    seconds: Annotated[float, Query(gt=0, le=86400)] = 900,
) -> dict[str, int]:
    """Sets money aside. It returns to the payer unless it is captured in time."""
    return await pay("reserved", currency, idempotency_key, body, seconds)


@app.post("/{currency}/reservations/{payer}/{key}/capture")
async def capture(currency: Currency, payer: Name, key: Name) -> dict[str, int]:
    account = f"{currency}/{payer}"
    return await service.submit(ledger.partition_of(account), ledger.decide_capture, f"{account}/{key}")


@app.put("/customers/{id}")
async def register(id: Name, body: Registration) -> dict[str, int]:
    try:
        return await service.submit(customers.PARTITION, customers.decide, service.vault, id, body.email)
    except waltz.Refused as error:
        raise HTTPException(410, str(error)) from error


@app.get("/customers/{id}")
async def customer(id: Name) -> Registration:
    async with AsyncSession(engine) as session:
        if (found := await session.get(Customer, id)) and found.email:
            return Registration(email=found.email)
    raise HTTPException(404, "There is no such customer")


@app.delete("/customers/{id}", status_code=204)
async def erase(id: Name) -> None:
    await service.vault.erase(id)


@app.get("/{currency}/accounts/{owner}")
async def balance(
    currency: Currency,
    owner: Name,
    after: Annotated[int, Query(ge=-1, lt=2**63)] = -1,
) -> dict[str, int]:
    """Reads the balance once this instance's database contains the transaction `after` of its partition."""
    await service.client.wait_applied(ledger.partition_of(f"{currency}/{owner}"), after)
    async with AsyncSession(engine) as session:
        account = await session.get(Account, (currency, owner))
    if account is None:
        raise HTTPException(404, "There is no such account")
    return {"cents": account.cents, "transaction": account.transaction_id}


@app.get("/health")
async def health() -> dict[str, str]:
    if problem := service.client.health.problem:
        raise HTTPException(503, problem)
    return {"status": "up"}


# Plumbing


async def unavailable(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


app.exception_handlers |= dict.fromkeys([waltz.Unavailable, waltz.InDoubt, OperationalError], unavailable)

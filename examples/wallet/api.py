"""The HTTP interface. Every request is idempotent, so a caller repeats it after a 503 or a broken connection."""

from typing import Annotated

from fastapi import FastAPI, Header, HTTPException, Path, Query, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, ConfigDict, Field
from sqlalchemy.exc import OperationalError
from sqlalchemy.ext.asyncio import AsyncSession

import waltz

from . import ledger
from .models import Account, create_tables, engine

# Only values that the database accepts may reach the log: `apply` can't reject a committed transaction.
NAME = r"^[\w-]{1,64}$"
Currency = Annotated[str, Path(pattern="^[A-Z]{3}$")]
IdempotencyKey = Annotated[str, Header(pattern=NAME)]


class Deposit(BaseModel):
    # A transfer that is sent to the wrong path must not become a deposit.
    model_config = ConfigDict(extra="forbid")

    payee: str = Field(pattern=NAME)
    cents: int = Field(gt=0, le=10**9)


class Transfer(Deposit):
    payer: str = Field(pattern=NAME)


# With `gunicorn --preload` this runs once, before the workers are forked.
create_tables()
app = FastAPI(title="Wallet", lifespan=ledger.lifespan)


@app.post("/{currency}/deposits")
async def deposit(currency: Currency, idempotency_key: IdempotencyKey, body: Deposit) -> dict[str, int]:
    instruction = ledger.Instruction(currency=currency, key=idempotency_key, **body.model_dump())
    return {"transaction": await ledger.submit(instruction)}


@app.post("/{currency}/transfers")
async def transfer(currency: Currency, idempotency_key: IdempotencyKey, body: Transfer) -> dict[str, int]:
    instruction = ledger.Instruction(currency=currency, key=idempotency_key, **body.model_dump())
    return {"transaction": await ledger.submit(instruction)}


@app.get("/{currency}/accounts/{owner}")
async def balance(
    currency: Currency,
    owner: Annotated[str, Path(pattern=NAME)],
    after: Annotated[int, Query(ge=-1, lt=2**63)] = -1,
) -> dict[str, int]:
    """Reads the balance once this instance's database contains the transaction `after`."""
    await ledger.client.wait_applied(ledger.partition_of(currency), after)
    async with AsyncSession(engine) as session:
        account = await session.get(Account, (currency, owner))
    if account is None:
        raise HTTPException(404, "There is no such account")
    return {"cents": account.cents, "transaction": account.transaction_id}


@app.get("/health")
async def health() -> dict[str, str]:
    if problem := ledger.client.health.problem:
        raise HTTPException(503, problem)
    return {"status": "up"}


# Plumbing


async def unavailable(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


app.exception_handlers |= dict.fromkeys([waltz.Unavailable, waltz.InDoubt, OperationalError], unavailable)

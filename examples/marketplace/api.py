"""The HTTP interface. Every request is idempotent, so a caller repeats it after a 503 or a broken connection."""

import os
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Annotated

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import AfterValidator, BaseModel, Field
from sqlalchemy import select
from sqlalchemy.orm import Session

import waltz

from . import jobs  # noqa: F401 (declares the workers)
from .entities import ZERO, Confirmed, Credited, Debited, Listed, Listing, Order, Placed, Taken, Wallet
from .service import OrderRow, engine, listings, orders, service, wallets

SECONDS_TO_CONFIRM = float(os.environ.get("SECONDS_TO_CONFIRM", 900))

# What gets into the log has to fit the read model's columns.
Name = Annotated[str, Field(pattern=r"^[\w-]{1,64}$")]
Units = Annotated[int, Field(gt=0, le=10**6)]
Money = Annotated[Decimal, Field(gt=0, lt=10**9, decimal_places=2), AfterValidator(lambda it: it.quantize(ZERO))]


class Offer(BaseModel):
    seller: Name
    price: Money
    units: Units


class Deposit(BaseModel):
    amount: Money


class Cart(BaseModel):
    buyer: Name
    item: Name
    units: Units


class Payment(BaseModel):
    card: Name
    address: str = Field(pattern=r"^[^\x00]{1,500}$")


class OrderSummary(BaseModel, from_attributes=True):
    id: str
    item: str
    units: int
    total: Decimal
    placed_at: datetime
    status: str
    address: str | None


app = FastAPI(title="Marketplace", lifespan=service.lifespan)


@app.put("/listings/{item}")
def list_item(item: Name, offer: Offer) -> Listing:
    listed = Listed(offer.seller, offer.price, offer.units)
    with suppress(waltz.Repeated):
        fingerprint = f"{offer.seller} {offer.price} {offer.units}"
        listings().decide(item, lambda _: ([listed], None), request=f"list/{item}", fingerprint=fingerprint)
    return listings().read(item)


@app.get("/listings/{item}")
def get_listing(item: Name) -> Listing:
    return listings().read(item)


@app.put("/wallets/{owner}/deposits/{id}")
def deposit(owner: Name, id: Name, body: Deposit) -> Wallet:
    with suppress(waltz.Repeated):
        name, fingerprint = f"deposit/{owner}/{id}", str(body.amount)
        wallets().decide(owner, lambda _: ([Credited(body.amount)], None), request=name, fingerprint=fingerprint)
    return wallets().read(owner)


@app.get("/wallets/{owner}")
def get_wallet(owner: Name) -> Wallet:
    return wallets().read(owner)


@app.put("/orders/{id}")
def checkout(id: Name, cart: Cart) -> Order:
    """Takes the stock, spends what the buyer's wallet has, places the order and starts its timer, all atomically."""

    def decide(
        listing: Listing, wallet: Wallet, _: Order, attachments: waltz.Attachments
    ) -> tuple[tuple[list[Taken], list[Debited], list[Placed]], None]:
        if listing.stock < cart.units:
            raise HTTPException(409, "not in stock")
        total = listing.price * cart.units
        prepaid = min(total, wallet.balance)
        placed = Placed(cart.buyer, listing.seller, cart.item, cart.units, prepaid, due=total - prepaid)
        attachments.followed_by(waltz.Timer("expire", id).after(SECONDS_TO_CONFIRM))
        return ([Taken(cart.units)], [Debited(prepaid)], [placed]), None

    entities = listings()[cart.item], wallets()[cart.buyer], orders()[id]
    with suppress(waltz.Repeated):
        fingerprint = f"{cart.buyer} {cart.item} {cart.units}"
        service.client.decide_with(entities, decide, request=f"checkout/{id}", fingerprint=fingerprint)
    return orders().read(id)


@app.put("/orders/{id}/payment")
def pay(id: Name, payment: Payment) -> Order:
    """Confirms an unpaid order, and waits until a worker has charged the card or refunded the order."""
    order = orders().read(id)
    if order.status == "unknown":
        raise HTTPException(404, "no such order")
    if order.status == "unpaid":
        confirmed = Confirmed(payment.card, service.vault.encrypt(order.buyer, payment.address))
        orders().decide(id, lambda it: ([confirmed] if it.status == "unpaid" else [], None))
    return orders().wait_until(id, lambda it: it.status != "paying", timeout=20)


@app.get("/buyers/{buyer}/orders")
def orders_page(buyer: Name) -> list[OrderSummary]:
    """The newest orders, from the read model. It is a moment behind the entities."""
    with Session(engine) as session:
        newest = select(OrderRow).filter_by(buyer=buyer).order_by(OrderRow.placed_at.desc(), OrderRow.id)
        return [OrderSummary.model_validate(row) for row in session.scalars(newest.limit(50))]


@app.delete("/buyers/{buyer}", status_code=204)
def erase(buyer: Name) -> None:
    """Makes the buyer's addresses unreadable in the log, and waits until the read model has blanked them."""
    service.vault.erase(buyer)
    service.client.flush()


@app.exception_handler(waltz.WaltzError)
def refused_or_unavailable(_: Request, error: waltz.WaltzError) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 409 if isinstance(error, waltz.Refused) else 503)

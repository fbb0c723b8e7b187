"""The account of `compare.py` as a virtual object of Restate."""

import restate

account = restate.VirtualObject("account")


@account.handler()
async def deposit(context: restate.ObjectContext, cents: int) -> int:
    balance: int = (await context.get("balance", type_hint=int) or 0) + cents
    context.set("balance", balance)
    return balance


app = restate.app([account])
